package queue

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/overlay/rules/netfilter"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/times"
)

const (
	// Number identifies the queue in the rules.
	Number = 7421
	// maxPackets limits the waiting packets. A client repeats its packet up to four times while it waits.
	maxPackets = 8192
	// headerBytes is enough for the longest IPv4 header and the ports.
	headerBytes = 64
	// recheck is the time between two decisions about packets that wait for a program. The kernel does
	// not report when a program begins to listen.
	recheck = 5 * time.Millisecond
)

// Connection describes a packet in the queue.
type Connection struct {
	From netip.Addr
	To   netip.AddrPort
	// AtTask is set if To is a task of this node. Otherwise it is a VIP or a published port, for which
	// the rules have not chosen a task yet.
	AtTask bool
}

// Judge reports whether a connection must wait.
type Judge func(Connection) bool

type packet struct {
	Connection
	id    uint32
	until time.Time
}

// Queue is the kernel's queue of a network namespace.
type Queue struct {
	kernel   *nfqueue.Nfqueue
	stop     context.CancelFunc
	received chan packet
	failed   chan error
	waiting  []packet // the oldest first
}

// Open starts to read the queue. The caller must call Run.
//
// Open tries several times, for two reasons. If a packet arrives during the setup, the library reads it as
// the kernel's answer, and fails. Also, the queue can stay in use for a moment after it was closed.
func Open(ctx context.Context, ns netfilter.Namespace) (*Queue, error) {
	for pause := time.Millisecond; ; pause *= 2 {
		q, err := open(ctx, ns)
		if err == nil || pause > traffic.HoldTime || !times.Wait(ctx, pause) {
			return q, err
		}
	}
}

func open(ctx context.Context, ns netfilter.Namespace) (*Queue, error) {
	kernel, err := nfqueue.Open(&nfqueue.Config{
		NetNS: ns.FD(), NfQueue: Number, MaxQueueLen: maxPackets, MaxPacketLen: headerBytes, Copymode: nfqueue.NfQnlCopyPacket,
		Flags: nfqueue.NfQaCfgFlagFailOpen | nfqueue.NfQaCfgFlagGSO,
	})
	if err != nil {
		return nil, fmt.Errorf("open the kernel's packet queue: %w", err)
	}
	q := &Queue{kernel: kernel, received: make(chan packet), failed: make(chan error, 1)}
	ctx, q.stop = context.WithCancel(ctx)
	// A packet that does not fit into the socket passes, so this is no error.
	if err = kernel.SetOption(netlink.NoENOBUFS, true); err == nil {
		err = kernel.RegisterWithErrorFunc(ctx, func(a nfqueue.Attribute) int { q.receive(ctx, a); return 0 }, q.onError)
	}
	if err != nil {
		q.stop()
		return nil, fmt.Errorf("read the kernel's packet queue %d: %w", Number, errors.Join(err, kernel.Close()))
	}
	return q, nil
}

// onError returns 1 if the library must stop reading.
func (q *Queue) onError(err error) int {
	// ENOENT answers a verdict about a packet that the kernel has dropped, for example with its link.
	if errors.Is(err, unix.ENOENT) {
		return 0
	}
	q.failed <- err
	return 1
}

func (q *Queue) receive(ctx context.Context, a nfqueue.Attribute) {
	if a.PacketID == nil || a.Payload == nil {
		return
	}
	p := packet{id: *a.PacketID}
	if c, ok := parse(*a.Payload); ok { // otherwise its time is over at once
		p.Connection, p.until = c, time.Now().Add(traffic.HoldTime)
		p.AtTask = *a.Hook == unix.NF_INET_POST_ROUTING
	}
	select {
	case q.received <- p:
	case <-ctx.Done():
	}
}

// parse reads the addresses of a TCP packet. It does not follow extension headers of IPv6.
func parse(data []byte) (Connection, bool) {
	var from, to netip.Addr
	var tcp int // the offset of its header
	switch {
	case len(data) >= 20 && data[0]>>4 == 4:
		from, to, tcp = netip.AddrFrom4([4]byte(data[12:])), netip.AddrFrom4([4]byte(data[16:])), int(data[0]&0xf)*4
	case len(data) >= 40 && data[0]>>4 == 6 && data[6] == unix.IPPROTO_TCP:
		from, to, tcp = netip.AddrFrom16([16]byte(data[8:])), netip.AddrFrom16([16]byte(data[24:])), 40
	}
	if !to.IsValid() || len(data) < tcp+4 {
		return Connection{}, false
	}
	return Connection{From: from, To: netip.AddrPortFrom(to, binary.BigEndian.Uint16(data[tcp+2:]))}, true
}

// Run holds packets until ctx ends, and closes the queue. It asks about each new packet, and again
// about all packets when `changed` is readable. For each such round, it calls newJudge once, so a
// judge may remember its answers. No packet waits for longer than traffic.HoldTime.
func (q *Queue) Run(ctx context.Context, changed <-chan struct{}, newJudge func() Judge) error {
	defer func() {
		for _, p := range q.waiting { // the kernel would drop them
			_ = q.kernel.SetVerdict(p.id, nfqueue.NfAccept)
		}
		q.stop()
		_ = q.kernel.Close() // it was only read
	}()
	for last := time.Now(); ; {
		select {
		case p := <-q.received:
			if !q.release(p, newJudge()) {
				q.waiting = append(q.waiting, p)
			}
			continue
		case <-changed:
		case <-q.nextRound(last):
		case err := <-q.failed:
			// The library ends its read with a timeout when ctx ends.
			return cmp.Or(ctx.Err(), fmt.Errorf("read the kernel's packet queue: %w", err))
		case <-ctx.Done():
			return ctx.Err()
		}
		judge := newJudge()
		q.waiting = slices.DeleteFunc(q.waiting, func(p packet) bool { return q.release(p, judge) })
		last = time.Now()
	}
}

// nextRound returns when the waiting packets need a new decision, although the rules have not changed.
func (q *Queue) nextRound(last time.Time) <-chan time.Time {
	switch {
	case len(q.waiting) == 0:
		return nil
	case slices.ContainsFunc(q.waiting, func(p packet) bool { return p.AtTask }):
		return time.After(time.Until(last.Add(recheck)))
	}
	return time.After(time.Until(q.waiting[0].until))
}

// release lets a packet continue, unless it must wait. It reports whether the packet has left the queue.
func (q *Queue) release(p packet, waits Judge) bool {
	verdict := nfqueue.NfAccept
	switch {
	case !time.Now().Before(p.until): // without a task, it is refused
	case waits(p.Connection):
		return false
	case !p.AtTask:
		verdict = nfqueue.NfRepeat // the NAT chains choose a task now
	}
	_ = q.kernel.SetVerdict(p.id, verdict) // after an error, the client repeats its packet
	return true
}
