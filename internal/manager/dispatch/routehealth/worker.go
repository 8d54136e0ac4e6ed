package routehealth

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// reportTime is the period of a node's report. A report counts for freshTime after its arrival.
	reportTime = 15 * time.Second
	freshTime  = 2 * reportTime
	// decideInterval is the time between two decisions while a route fails.
	decideInterval = 5 * time.Second
	// An outage needs at least minFailures unanswered requests, during at least outageTime.
	outageTime  = time.Minute
	minFailures = 5
	// An outage ends after reportTime with answers, or after quietTime without requests.
	quietTime = 90 * time.Second
)

// Worker judges routes. It is safe for concurrent use.
type Worker struct {
	store    *state.Store
	proposer state.Proposer
	due      chan struct{}

	mu      sync.Mutex
	reports map[string]report // the latest one of each node
	failing map[route]*streak
}

type report struct {
	*warrenv1.LoadReport
	at time.Time
}

type route struct{ service, address string }

// streak is a period in which most requests of a route have failed.
type streak struct {
	first, last time.Time // the start of its first report with failures, and the arrival of the last one
	seen        time.Time // when most requests were last found to fail
	failures    uint64
	// onlyClient is set while all failures come from one client on one path, which says nothing about the route.
	onlyClient *uint32
}

func (s *streak) isOutage() bool {
	return s.onlyClient == nil && s.failures >= minFailures && s.last.Sub(s.first).Round(decideInterval) >= outageTime
}

// New returns a worker without reports.
func New(store *state.Store, proposer state.Proposer) *Worker {
	return &Worker{store: store, proposer: proposer, due: make(chan struct{}, 1), reports: map[string]report{}, failing: map[route]*streak{}}
}

// Receive stores the report of a node, which may be nil. It does not wait for writes.
func (w *Worker) Receive(node string, load *warrenv1.LoadReport) {
	if load == nil {
		return
	}
	s, now := w.store.Snapshot(), time.Now()
	load.Routes = slices.DeleteFunc(load.GetRoutes(), func(r *warrenv1.RouteRequests) bool { return !exists(s, routeOf(r)) })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reports[node] = report{load, now}
	for _, r := range load.GetRoutes() {
		if r.GetFailedClients() == 0 {
			continue
		}
		found := cmp.Or(w.failing[routeOf(r)], &streak{first: now.Add(-reportTime), onlyClient: r.OnlyClient})
		if found.onlyClient != nil && (r.OnlyClient == nil || r.GetOnlyClient() != *found.onlyClient) {
			found.onlyClient = nil
		}
		found.last, found.failures = now, found.failures+r.GetUnanswered()
		w.failing[routeOf(r)] = found
		w.wake()
	}
}

func routeOf(r *warrenv1.RouteRequests) route { return route{r.GetServiceId(), r.GetRoute()} }

func exists(s state.Snapshot, r route) bool {
	return slices.ContainsFunc(s.Service(r.service).GetSpec().GetRoutes(), func(spec *warrenv1.Route) bool {
		return strings.ToLower(spec.GetHost())+strings.TrimRight(spec.GetPath(), "/") == r.address
	})
}

func (w *Worker) wake() {
	select {
	case w.due <- struct{}{}:
	default:
	}
}

// Run writes outages until ctx ends. It does nothing while all routes work.
func (w *Worker) Run(ctx context.Context) error {
	w.resume(w.store.Snapshot(), time.Now())
	for {
		select {
		case <-w.due:
		case <-ctx.Done():
			return ctx.Err()
		}
		if writes := w.decide(w.store.Snapshot(), time.Now()); len(writes) > 0 {
			if _, err := w.proposer.Propose(ctx, writes...); err != nil {
				return err
			}
		}
		times.Wait(ctx, decideInterval)
	}
}

// resume continues the outages that the previous leader has found.
func (w *Worker) resume(s state.Snapshot, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.failing)
	for service := range s.Services() {
		if o := service.GetOutage(); o != nil {
			w.failing[route{service.GetMeta().GetId(), o.GetRoute()}] = &streak{o.GetSince().AsTime(), now, now, minFailures, nil}
			w.wake()
		}
	}
}

// tally is the sum of RouteRequests.
type tally struct{ requests, unanswered, clients, failedClients uint64 }

func (t tally) fails() bool { return 2*t.unanswered > t.requests && 2*t.failedClients > t.clients }

// sums adds up the fresh reports, and deletes the others. A key without an address has all routes of a service.
func (w *Worker) sums(now time.Time) map[route]tally {
	maps.DeleteFunc(w.reports, func(_ string, r report) bool { return now.Sub(r.at) > freshTime })
	sums := map[route]tally{}
	for _, load := range w.reports {
		for _, r := range load.GetRoutes() {
			for _, key := range []route{routeOf(r), {service: r.GetServiceId()}} {
				t := sums[key]
				sums[key] = tally{
					t.requests + r.GetRequests(), t.unanswered + r.GetUnanswered(), t.clients + r.GetClients(), t.failedClients + r.GetFailedClients(),
				}
			}
		}
	}
	return sums
}

func (w *Worker) decide(s state.Snapshot, now time.Time) (writes []*state.Transaction) {
	w.mu.Lock()
	defer w.mu.Unlock()
	sums, outages := w.sums(now), map[string]*warrenv1.RouteOutage{}
	for r, found := range w.failing {
		stored := s.Service(r.service).GetOutage()
		if sums[r].fails() {
			found.seen = now
		}
		answers := sums[r].requests > 0 && !sums[r].fails() && (stored == nil || now.Sub(found.seen) >= reportTime)
		switch other := outages[r.service]; {
		case answers, now.Sub(found.last) > quietTime, !exists(s, r), len(servingNodes(s, r.service)) == 0:
			delete(w.failing, r)
		case found.isOutage() && (other == nil || r.address < other.GetRoute()):
			// An outage stays total, and keeps its cause, so that figures near a threshold cause no series of alerts.
			o, all := cmp.Or(proto.CloneOf(stored), &warrenv1.RouteOutage{Since: timestamppb.New(found.first)}), sums[route{service: r.service}]
			o.Route, o.Total = r.address, o.GetTotal() || 10*all.unanswered > 9*all.requests
			w.findBottleneck(s, r.service, o)
			outages[r.service] = o
		}
	}
	for service := range s.Services() {
		if o := outages[service.GetMeta().GetId()]; !proto.Equal(o, service.GetOutage()) {
			t := state.New(now)
			state.Update(t, service, func(after *warrenv1.Service) { after.Outage = o })
			writes = append(writes, t)
		}
	}
	if len(w.failing)+len(writes) > 0 {
		w.wake() // this also repeats writes that conflict with others
	}
	return writes
}
