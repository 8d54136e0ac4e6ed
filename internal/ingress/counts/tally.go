package counts

import (
	"cmp"
	"hash/crc32"
	"math/bits"
	"net/netip"
	"slices"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxClients limits the clients whose failures a tally counts separately.
	maxClients = 16
	// historyMinutes is for how many minutes a history keeps tallies, with the current minute.
	historyMinutes = 5
	// latestRequests is the number of bits in history.latest.
	latestRequests = 32
)

// tally is a warrenv1.RequestTally.
type tally struct {
	requests, failed, young, excused uint64
	clients                          []clientFailures
}

type clientFailures struct {
	client uint32
	failed uint64
}

// clientKey returns a hash of 16 bits for a client. It is the same on all nodes. All addresses of an
// IPv6 network count as one client, because a machine can choose any of them.
func clientKey(address netip.Addr) uint32 {
	if address.Is6() {
		address = netip.PrefixFrom(address, 64).Masked().Addr()
	}
	return crc32.ChecksumIEEE(address.AsSlice()) & 0xffff
}

// blame adds failures of a client. If there are too many clients, it replaces the client with the
// fewest failures.
func (t *tally) blame(c clientFailures) {
	switch i := slices.IndexFunc(t.clients, func(known clientFailures) bool { return known.client == c.client }); {
	case i >= 0:
		t.clients[i].failed += c.failed
	case len(t.clients) < maxClients:
		t.clients = append(t.clients, c)
	default:
		slices.SortStableFunc(t.clients, func(a, b clientFailures) int { return cmp.Compare(b.failed, a.failed) })
		t.clients[maxClients-1] = c
	}
}

func (t *tally) count(failed bool, client netip.Addr) {
	t.requests++
	if failed {
		t.failed++
		t.blame(clientFailures{clientKey(client), 1})
	}
}

func (t *tally) message() *warrenv1.RequestTally {
	m := &warrenv1.RequestTally{Requests: t.requests, Failed: t.failed, Young: t.young, Excused: t.excused}
	if len(t.clients) > 0 {
		m.Clients = make(map[uint32]uint64, len(t.clients))
	}
	for _, c := range t.clients {
		m.Clients[c.client] = c.failed
	}
	return m
}

// history contains the requests of a revision in the last minutes in which it had any.
type history struct {
	minutes [historyMinutes]tally // the current minute is the first
	began   time.Time             // the start of the current minute
	latest  uint32                // a bit for each of the last requests, which is set if it failed
}

func (h *history) count(now time.Time, failed bool, client netip.Addr) {
	if passed := now.Sub(h.began); passed >= time.Minute {
		shift := min(passed/time.Minute, historyMinutes)
		copy(h.minutes[shift:], h.minutes[:])
		clear(h.minutes[:shift])
		h.began = now
	}
	h.minutes[0].count(failed, client)
	h.latest <<= 1
	if failed {
		h.latest |= 1
	}
}

// messages returns all requests of the history, and the last few of them.
func (h *history) messages() (all, latest *warrenv1.RequestTally) {
	var sum tally
	for _, minute := range h.minutes {
		sum.requests, sum.failed = sum.requests+minute.requests, sum.failed+minute.failed
		for _, c := range minute.clients {
			sum.blame(c)
		}
	}
	n := min(sum.requests, latestRequests)
	return sum.message(), &warrenv1.RequestTally{Requests: n, Failed: uint64(bits.OnesCount64(uint64(h.latest) & (1<<n - 1)))}
}
