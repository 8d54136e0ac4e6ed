package rules

import (
	"net/netip"
	"testing"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

func TestEndpointsReceiveEqualShares(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		s := service("one", vip1, aAddr, bAddr, dAddr)
		s.Published = published(8080, 80, traffic.TCP)
		w.replace(s)
		for _, to := range []string{vip1 + ":80", nodeAddr + ":8080"} {
			const n = 240
			got := w.node.tally("tcp4", to, n)
			for _, who := range []string{"a", "b", "d"} {
				if got[who] < n/3-45 || got[who] > n/3+45 { // six standard deviations
					t.Errorf("%s: %v of %d, want a third each", to, got, n)
				}
			}
		}
	})
}

// With a canary of 10 percent, on average 200 of 2,000 connections go to the canary. The standard
// deviation is 13, and the test allows six standard deviations. The endpoints of a share receive
// equal parts.
func TestEndpointsReceiveWeightedShares(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		s := traffic.Service{
			ID: "one", VIP: netip.MustParseAddr(vip1), Published: published(8080, 80, traffic.TCP),
			Shares: []traffic.Share{{Weight: 90, Endpoints: addrs(aAddr, bAddr)}, {Weight: 10, Endpoints: addrs(dAddr)}},
		}
		w.replace(s)
		for _, to := range []string{vip1 + ":80", nodeAddr + ":8080"} {
			n, expected := 2000, map[string][2]int{"a": {900 - 134, 900 + 134}, "b": {900 - 134, 900 + 134}, "d": {200 - 80, 200 + 80}}
			if testing.Short() { // still fails if the weights are ignored, or if the canary gets nothing
				n, expected = 250, map[string][2]int{"a": {112 - 47, 112 + 47}, "b": {112 - 47, 112 + 47}, "d": {1, 25 + 31}}
			}
			got := w.node.tally("tcp4", to, n)
			for who, bounds := range expected {
				if got[who] < bounds[0] || got[who] > bounds[1] {
					t.Errorf("%s: %v of %d, want %s from %d to %d", to, got, n, who, bounds[0], bounds[1])
				}
			}
		}
		// A blue-green rollout redirects all connections with one change.
		s.Shares = []traffic.Share{{Weight: 100, Endpoints: addrs(dAddr)}, {Weight: 0, Endpoints: addrs(aAddr, bAddr)}}
		w.apply(traffic.Change{Services: []traffic.Service{s}})
		if got := w.node.tally("tcp4", vip1+":80", 50); got["d"] != 50 {
			t.Errorf("all weight on d: got %v, want 50 for d", got)
		}
		s.Shares, s.Endpoints = nil, addrs(aAddr)
		w.apply(traffic.Change{Services: []traffic.Service{s}})
		if got := w.node.tally("tcp4", vip1+":80", 20); got["a"] != 20 {
			t.Errorf("a as only endpoint: got %v, want 20 for a", got)
		}
	})
}
