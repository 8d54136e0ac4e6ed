package watch

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The types of ICMP messages (RFC 792), and the length of their header.
const (
	echoReply   = 0
	echoRequest = 8
	icmpHeader  = 8
)

// icmpFilter is the option ICMP_FILTER of raw sockets (linux/icmp.h). Its value is a set of the types
// of messages that the socket does not receive.
const icmpFilter = 1

// mark is the data of each request. It distinguishes the requests from other pings.
var mark = []byte("watching")

// Node is another node of the cluster.
type Node struct {
	ID   string
	Addr netip.Addr // on the overlay
}

// Status describes a watched node that has answered at least once.
type Status struct {
	ID     string
	Silent bool // the node does not answer any more
}

// Watcher watches other nodes. Its methods are safe for concurrent use.
type Watcher struct {
	// socket is not in Go's poller. Otherwise, each answer would wake this process, although it is
	// enough to read the answers before the next requests are sent.
	socket  int
	id      uint16
	changed func()

	mu       sync.Mutex
	nodes    map[Node]*window
	statuses []Status
}

// Open returns a Watcher that sends from one of this machine's addresses, in the network namespace of
// the calling thread. It calls `changed` when the result of Statuses has changed, and when Run ends.
// This function must not block. The caller must call Close when Run has returned.
func Open(from netip.Addr, changed func()) (*Watcher, error) {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP)
	if err != nil {
		return nil, fmt.Errorf("watch other nodes: open a socket: %w", err)
	}
	err = errors.Join(
		unix.SetsockoptInt(socket, unix.SOL_RAW, icmpFilter, ^(1<<echoReply)),
		unix.Bind(socket, &unix.SockaddrInet4{Addr: from.As4()}),
	)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("watch other nodes from %s: %w", from, err), unix.Close(socket))
	}
	return &Watcher{socket: socket, id: uint16(rand.Uint32()), changed: changed, nodes: map[Node]*window{}}, nil
}

// Close closes the socket. It does nothing if w is nil.
func (w *Watcher) Close() error {
	if w == nil {
		return nil
	}
	return unix.Close(w.socket)
}

// Watch replaces the list of watched nodes.
func (w *Watcher) Watch(nodes []Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.nodes
	w.nodes = make(map[Node]*window, len(nodes))
	for _, n := range nodes {
		if w.nodes[n] = before[n]; w.nodes[n] == nil {
			w.nodes[n] = &window{pause: slowInterval}
		}
	}
}

// Statuses returns the watched nodes that have answered at least once, sorted by id. The caller must
// not change the result.
func (w *Watcher) Statuses() []Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.statuses
}

// Unanswered returns the nodes that have not answered for many seconds, by id, and for how long. It
// includes nodes that have never answered.
func (w *Watcher) Unanswered() map[string]time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	nodes := map[string]time.Duration{}
	for node, window := range w.nodes {
		if window.unanswered() {
			nodes[node.ID] = window.waited
		}
	}
	return nodes
}

// Run watches the nodes until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for last := time.Now(); ; {
		select {
		case <-timer.C:
		case <-ctx.Done():
			w.changed()
			return nil
		}
		now := time.Now()
		next, changed := w.step(now.Sub(last))
		last = now
		if changed {
			w.changed()
		}
		timer.Reset(next)
	}
}

// step reads the answers, updates the statuses and sends the requests that are due. It returns the
// time until the next step, and whether the statuses have changed.
func (w *Watcher) step(elapsed time.Duration) (next time.Duration, changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.receive()
	next = slowInterval
	var statuses []Status
	for node, window := range w.nodes {
		if window.advance(elapsed) && w.send(node.Addr) == nil {
			window.sent()
		}
		next = min(next, window.next())
		if window.answered {
			statuses = append(statuses, Status{node.ID, window.silent})
		}
	}
	slices.SortFunc(statuses, func(a, b Status) int { return strings.Compare(a.ID, b.ID) })
	changed = !slices.Equal(statuses, w.statuses)
	w.statuses = statuses
	return next, changed
}

// receive records all answers that have arrived.
func (w *Watcher) receive() {
	var packet [128]byte
	for {
		n, from, err := unix.Recvfrom(w.socket, packet[:], unix.MSG_DONTWAIT)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		sender, isIPv4 := from.(*unix.SockaddrInet4)
		if err != nil || !isIPv4 {
			return
		}
		// A raw socket receives packets with their IP header, whose length is in the first byte.
		message := packet[:n]
		if message = message[min(n, int(packet[0]&0xf)*4):]; len(message) < icmpHeader+len(mark) ||
			binary.BigEndian.Uint16(message[4:]) != w.id || !bytes.HasPrefix(message[icmpHeader:], mark) {
			continue
		}
		addr := netip.AddrFrom4(sender.Addr)
		for node, window := range w.nodes {
			if node.Addr == addr {
				window.answer()
			}
		}
	}
}

// send sends an echo request.
func (w *Watcher) send(to netip.Addr) error {
	packet := make([]byte, icmpHeader, icmpHeader+len(mark))
	packet[0] = echoRequest
	binary.BigEndian.PutUint16(packet[4:], w.id)
	packet = append(packet, mark...)
	binary.BigEndian.PutUint16(packet[2:], checksum(packet))
	return unix.Sendto(w.socket, packet, unix.MSG_DONTWAIT, &unix.SockaddrInet4{Addr: to.As4()})
}

// checksum returns the checksum of an ICMP message of even length whose checksum field is 0 (RFC
// 1071).
func checksum(message []byte) uint16 {
	sum := uint32(0)
	for i := 0; i < len(message); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(message[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
