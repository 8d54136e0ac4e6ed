package ingresslink

import (
	"slices"
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestWhichRequestsCountAsUnanswered(t *testing.T) {
	type request struct {
		client, path, status uint32
		wait                 time.Duration
	}
	const s = time.Second
	for name, c := range map[string]struct {
		requests      []request
		failedClients uint64
	}{
		"front page":            {[]request{{1, 0, 499, 2 * s}}, 1},
		"timeout":               {[]request{{1, 0, 504, 60 * s}}, 1},
		"after a redirect":      {[]request{{1, 0, 308, 0}, {1, 0, 499, 2 * s}}, 1},
		"two proven paths":      {[]request{{1, 1, 499, 2 * s}, {1, 3, 499, 2 * s}}, 1},
		"one path, two clients": {[]request{{1, 1, 499, 2 * s}, {2, 1, 499, 2 * s}}, 2},
		"one path, one client":  {slices.Repeat([]request{{1, 1, 499, 2 * s}}, 100), 0},
		"scanner":               {[]request{{1, 0, 499, s / 10}, {1, 5, 499, 2 * s}, {1, 7, 504, 60 * s}}, 0},
		"long poll":             {[]request{{3, 1, 200, 25 * s}, {1, 1, 499, 20 * s}, {2, 1, 499, 20 * s}}, 0},
		"among errors":          {[]request{{1, 0, 502, 0}, {1, 0, 502, 0}, {1, 0, 499, 2 * s}}, 1},
		"server error":          {[]request{{1, 0, 500, 0}}, 0},
	} {
		h := &Hub{outcomes: map[string]*outcomes{}}
		send := func(requests []request) (failed uint64) {
			for _, r := range requests {
				o := &warrenv1.RequestOutcome{Route: "shop.test", Client: r.client, Path: r.path, Status: r.status, WaitMicros: uint64(r.wait.Microseconds())}
				h.countOutcomes([]*warrenv1.AccessLine{{ServiceId: "web", Outcome: o}})
			}
			for _, r := range h.TakeRoutes() {
				if r.OnlyClient == nil {
					failed += r.GetFailedClients()
				}
			}
			return failed
		}
		send(slices.Repeat([]request{{1, 1, 200, 0}, {1, 3, 200, 0}}, proof))
		if got := send(c.requests); got != c.failedClients {
			t.Errorf("%s: %d clients have failed, want %d", name, got, c.failedClients)
		}
	}
}

func TestOutcomesNeedLimitedMemory(t *testing.T) {
	s := &outcomes{routes: map[string]*routeOutcomes{}}
	for i := range uint32(50_000) {
		s.count(&warrenv1.RequestOutcome{Client: i, Path: i / 2, Status: 200})
	}
	if r := s.routes[""]; len(r.clients) > maxClients+1 || len(r.successes) > maxPaths {
		t.Errorf("the route has %d clients and %d paths", len(r.clients), len(r.successes))
	}
}
