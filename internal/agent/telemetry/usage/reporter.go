package usage

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/figures"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// sampleInterval is the resolution of peaks.
	sampleInterval = 5 * time.Second
	// samplesPerLoad is the number of samples in one LoadReport.
	samplesPerLoad = 3
	// keptMinutes is for how long a node can be without a leader before its figures have a gap.
	keptMinutes = 15
)

// Web counts the web requests of this node. Both methods return the requests since their last call.
type Web interface {
	TakeFigures() map[string]figures.Point
	TakeRoutes() []*warrenv1.RouteRequests
}

// Reporter measures what the node sends with its heartbeats: the figures of each minute, and its load.
type Reporter struct {
	Meter *Meter
	Web   Web

	mu      sync.Mutex
	minutes []measured
	load    *warrenv1.LoadReport // nil after it was sent
}

type measured struct {
	number   uint64
	end      time.Time
	node     []byte
	services map[string][]byte
}

// Fill adds the load to a heartbeat, and the first minute whose number is above `sent`. It returns the
// next value of `sent`. Each session begins with 0, because the last leader may have lost some minutes.
func (r *Reporter) Fill(h *warrenv1.Heartbeat, sent uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	h.Load, r.load = r.load, nil
	for _, m := range r.minutes {
		if m.number > sent {
			h.Minute = &warrenv1.MinuteFigures{Age: durationpb.New(time.Since(m.end)), Node: m.node, Services: m.services}
			return m.number
		}
	}
	return sent
}

// Run measures until ctx ends.
func (r *Reporter) Run(ctx context.Context) {
	var before, loadStart *sample
	sums := map[string]*figures.Point{}
	// The samples follow the wall clock, so that all nodes have the same minutes.
	for n := uint64(1); times.Wait(ctx, time.Until(time.Now().Add(time.Second).Truncate(sampleInterval).Add(sampleInterval))); n++ {
		now, err := r.Meter.sample(&warrenv1.UsagePurpose{ByService: true})
		if err != nil {
			continue // people who watch the usage see the error
		}
		if before == nil {
			before, loadStart = now, now
			continue
		}
		for id, p := range r.pointsBetween(before, now) {
			pointOf(sums, id).Extend(p)
		}
		if n%samplesPerLoad == 0 {
			r.setLoad(loadBetween(loadStart, now))
			loadStart = now
		}
		if end := now.at.Round(time.Second).Truncate(time.Minute); !end.Equal(before.at.Round(time.Second).Truncate(time.Minute)) {
			r.endMinute(n, now.at.Add(end.Sub(now.at)), sums) // unlike `end`, this time has a monotonic reading
			clear(sums)
		}
		before = now
	}
}

// wholeNode is the key of the node among the ids of services.
const wholeNode = ""

func pointOf(points map[string]*figures.Point, id string) *figures.Point {
	if points[id] == nil {
		points[id] = &figures.Point{}
	}
	return points[id]
}

// pointsBetween returns the figures between two samples as if they had lasted for a minute.
func (r *Reporter) pointsBetween(before, now *sample) map[string]*figures.Point {
	elapsed, was, is := now.at.Sub(before.at), before.machine, now.machine
	node := &figures.Point{
		figures.Minutes: 1,
		figures.CPU:     uint64(busyNanoCPUs(was, is) / 1e6), figures.CPUTotal: uint64(is.CPUs) * 1000,
		figures.Memory: is.Memory >> 10, figures.MemoryTotal: is.TotalMemory >> 10,
		figures.Disk: now.disk >> 10, figures.DiskTotal: now.totalDisk >> 10,
	}
	if is.Received >= was.Received && is.Sent >= was.Sent { // the sums shrink if a link is removed
		node[figures.Network] = rate(was.Received+was.Sent, is.Received+is.Sent, elapsed) >> 10
	}
	points := map[string]*figures.Point{wholeNode: node}
	for container, t := range now.tasks {
		pointOf(points, t.ServiceID).Add(taskBetween(before, now, container))
	}
	for id, p := range r.Web.TakeFigures() {
		p[figures.WebMinutes] = 1
		pointOf(points, id).Add(&p)
		node.Add(&p)
	}
	for _, t := range r.Meter.sources.Tasks() {
		// Samples miss a short peak. But a task that was killed for its memory has reached its limit.
		if killedSince(t.Status, before.at.Add(-sampleInterval)) {
			limit := uint64(t.Spec.GetLimits().GetMemoryBytes()) >> 10
			pointOf(points, t.ServiceID).Add(&figures.Point{figures.Minutes: 1, figures.TaskMemoryPeak: limit})
		}
	}
	for _, p := range points {
		p[figures.CPUPeak], p[figures.DiskPeak], p[figures.NetworkPeak] = p[figures.CPU], p[figures.Disk], p[figures.Network]
		p[figures.MemoryPeak] = max(p[figures.Memory], p[figures.TaskMemoryPeak])
		p[figures.RequestsPeak], p[figures.ErrorsPeak] = rate(0, 60*p[figures.Requests], elapsed), rate(0, 60*p[figures.Errors], elapsed)
	}
	return points
}

func killedSince(s *warrenv1.TaskStatus, since time.Time) bool {
	return slices.ContainsFunc(s.GetIncidents(), func(i *warrenv1.Incident) bool {
		killed := i.GetReason().GetCode() == warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY ||
			i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED
		return killed && i.GetAt().AsTime().After(since)
	})
}

// taskBetween returns the usage of a container in the sample `now`.
func taskBetween(before, now *sample, container string) *figures.Point {
	t, elapsed := now.tasks[container], now.at.Sub(before.at)
	was, known := before.tasks[container]
	if !known && t.Status.GetStartedAt().AsTime().Before(before.at) {
		was = t // the counters may contain days of work, which would be a spike
	}
	memory := (t.usage.Memory - min(t.usage.Cache, t.usage.Memory)) >> 10
	return &figures.Point{
		figures.Minutes: 1, figures.Memory: memory, figures.TaskMemoryPeak: memory,
		figures.CPU:  rate(uint64(was.usage.CPU), uint64(t.usage.CPU), elapsed) / 1e6,
		figures.Disk: rate(min(was.usage.IO, t.usage.IO), t.usage.IO, elapsed) >> 10,
	}
}

// endMinute turns the sums of samples into means. A task that has moved counts on each node only for the
// time that it has spent there.
func (r *Reporter) endMinute(number uint64, end time.Time, sums map[string]*figures.Point) {
	m, samples := measured{number: number, end: end, services: map[string][]byte{}}, sums[wholeNode][figures.Minutes]
	for id, p := range sums {
		for _, field := range []int{figures.CPU, figures.Memory, figures.Disk, figures.Network, figures.CPUTotal, figures.MemoryTotal, figures.DiskTotal} {
			p[field] /= samples
		}
		p[figures.Minutes], p[figures.WebMinutes] = min(p[figures.Minutes], 1), min(p[figures.WebMinutes], 1)
		if id == wholeNode {
			m.node = p.Encode()
		} else {
			m.services[id] = p.Encode()
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.minutes = append(r.minutes[max(0, len(r.minutes)-keptMinutes+1):], m)
}

func (r *Reporter) setLoad(load *warrenv1.LoadReport) {
	if load.Routes = r.Web.TakeRoutes(); proto.Size(load) == 0 {
		load = nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.load = load
}
