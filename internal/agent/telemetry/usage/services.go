package usage

import (
	"maps"
	"slices"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Requests counts the web requests of a service. Errors are those with a status of 500 or more.
type Requests = struct{ All, Errors uint64 }

// requests returns the counters of one service, or of all services if the id is empty. It never returns nil.
func (m *Meter) requests(service string) map[string]Requests {
	found := map[string]Requests{}
	if m.sources.Requests == nil {
		return found
	}
	for id, r := range m.sources.Requests() {
		if service == "" || id == service {
			found[id] = r
		}
	}
	return found
}

// counted contains the counters of web requests at one time.
type counted struct {
	at       time.Time
	requests map[string]Requests
}

// minRequestsPeriod is the minimum period for the first rates of web requests.
const minRequestsPeriod = 5 * time.Second

// keepCounts remembers the counters of web requests in a sample of the history. The sample can be nil.
func (m *Meter) keepCounts(s *sample) {
	if s == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counted = append(m.counted[max(0, len(m.counted)-1):], counted{s.at, s.requests})
}

// reachBack replaces the counters of web requests in the first sample of a watch by those at the end
// of the history. Few services receive a request within firstInterval, so the first rates would
// otherwise be 0, and charts would show this for the whole time since the end of the history.
func (m *Meter) reachBack(first *sample) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range slices.Backward(m.counted) {
		if first.at.Sub(c.at) >= minRequestsPeriod {
			first.requests, first.requestsAt = c.requests, c.at
			return
		}
	}
}

// byService adds up the usage of tasks for each service, and adds the rates of its web requests.
func byService(tasks []*warrenv1.TaskUsage, before, now map[string]Requests, elapsed time.Duration) (all []*warrenv1.ServiceUsage) {
	sums := map[string]*warrenv1.ServiceUsage{}
	for id, r := range now {
		was := before[id]
		if r.All < was.All || r.Errors < was.Errors { // the counters were reset
			was = Requests{}
		}
		if r.All > was.All && elapsed > 0 {
			sums[id] = &warrenv1.ServiceUsage{
				ServiceId:         id,
				RequestsPerSecond: float64(r.All-was.All) / elapsed.Seconds(),
				ErrorsPerSecond:   float64(r.Errors-was.Errors) / elapsed.Seconds(),
			}
		}
	}
	for _, t := range tasks {
		id := t.GetServiceId()
		if sums[id] == nil {
			sums[id] = &warrenv1.ServiceUsage{ServiceId: id}
		}
		sums[id].NanoCpus += t.GetNanoCpus()
		sums[id].MemoryBytes += t.GetMemoryBytes()
	}
	for _, id := range slices.Sorted(maps.Keys(sums)) {
		all = append(all, sums[id])
	}
	return all
}
