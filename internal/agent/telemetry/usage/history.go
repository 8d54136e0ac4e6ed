package usage

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// recordInterval is the time between two samples of the history, and historySamples is their
	// number: an hour.
	recordInterval = time.Minute
	historySamples = 60
)

// Record remembers what the machine and each service on it used in the last hour, until ctx ends. It
// reads the counters once a minute.
func (m *Meter) Record(ctx context.Context) {
	ticker := time.NewTicker(recordInterval)
	defer ticker.Stop()
	what := &warrenv1.UsagePurpose{ByService: true}
	before, _ := m.sample(what)
	for {
		m.keepCounts(before)
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		// Without an error, both samples exist. People who watch the usage see the error.
		now, err := m.sample(what)
		if err == nil && before != nil {
			used := usageBetween(before, now)
			recorded := minute{machine: used, services: used.GetServices()}
			used.Services = nil
			m.mu.Lock()
			m.history = append(m.history[max(0, len(m.history)-historySamples+1):], recorded)
			m.mu.Unlock()
		}
		before = now
	}
}

// lastHour returns the history of the machine, and that of the service with this id, if there is one.
func (m *Meter) lastHour(service string) (history []*warrenv1.NodeUsage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, recorded := range m.history {
		u := proto.CloneOf(recorded.machine)
		if i := slices.IndexFunc(recorded.services, func(s *warrenv1.ServiceUsage) bool { return s.GetServiceId() == service }); i >= 0 {
			u.Services = []*warrenv1.ServiceUsage{recorded.services[i]}
		}
		history = append(history, u)
	}
	return history
}

// minute is one sample of the history.
type minute struct {
	machine  *warrenv1.NodeUsage
	services []*warrenv1.ServiceUsage
}
