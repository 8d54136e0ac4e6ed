package simcluster

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/figures"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ReportMinute makes each node send one minute of figures, and waits until the history has them. The
// figures are the current usage, and the memory peak is twice the current memory. Call it only once
// for a cluster.
func (c *Cluster) ReportMinute(t testing.TB) {
	t.Helper()
	end := time.Now().Truncate(time.Minute)
	for _, n := range c.nodes {
		n.machine.minuteEnd.Store(&end)
	}
	nodes := &warrenv1.GetFiguresRequest{Of: &warrenv1.HistorySelection{Object: warrenv1.EventObject_EVENT_OBJECT_NODE}}
	// The API has no stream of new figures, so this loop polls.
	for began := time.Now(); time.Since(began) < time.Minute && times.Wait(t.Context(), 200*time.Millisecond); {
		res, err := c.Client.History.GetFigures(t.Context(), nodes)
		if err != nil {
			t.Fatal(err)
		}
		if len(res.GetSeries()) == len(c.nodes) {
			return
		}
	}
	t.Fatal("the history lacks the figures of some nodes")
}

// addMinute adds the figures for ReportMinute to a heartbeat. See session.Options.Figures.
func (m *machine) addMinute(h *warrenv1.Heartbeat, sent uint64) uint64 {
	end := m.minuteEnd.Load()
	if end == nil || sent > 0 {
		return sent
	}
	node := figures.Point{figures.Minutes: 1}
	h.Minute = &warrenv1.MinuteFigures{Age: durationpb.New(time.Since(*end)), Node: node.Encode(), Services: map[string][]byte{}}
	services := m.node.network.routedServices()
	for _, t := range m.node.supervisor.Tasks() {
		services = append(services, t.ServiceID)
	}
	for _, id := range services {
		for _, u := range m.usage(&warrenv1.UsagePurpose{ByService: true, ServiceId: id}).GetServices() {
			p := figures.Point{
				figures.Minutes: 1, figures.CPU: uint64(u.GetNanoCpus() / 1e6),
				figures.Memory: u.GetMemoryBytes() >> 10, figures.MemoryPeak: 2 * u.GetMemoryBytes() >> 10,
				figures.WebMinutes: 1, figures.Requests: uint64(60 * u.GetRequestsPerSecond()), figures.Errors: uint64(60 * u.GetErrorsPerSecond()),
			}
			h.Minute.Services[id] = p.Encode()
		}
	}
	return 1
}
