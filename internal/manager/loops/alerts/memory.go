package alerts

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// memory is what the control loop has seen, and the state does not show. Its maps are nil outside the
// loop.
type memory struct {
	working workingSince
	// seen contains since when the loop has seen each problem, by the key of its object.
	seen map[string]map[sighting]time.Time
	// remedies contains the changes of remedies, by the key of the open alert.
	remedies map[string]*remedyChange
}

// sighting identifies a problem that has not changed.
type sighting struct {
	key   string
	state warrenv1.ConditionState
}

// watch copies a problem of package condition into p. If the loop has watched the problem, this also
// decides from when it needs a person.
func (f *findings) watch(p *problem, wrong condition.Problem) {
	p.with(wrong.Condition)
	p.from, p.planned, p.secondary = wrong.From, wrong.Planned, wrong.Secondary
	if f.seen == nil || wrong.Wait == 0 {
		return
	}
	if f.watched == nil {
		f.watched = map[sighting]time.Time{}
	}
	id := sighting{p.GetKey(), p.GetState()}
	first := cmp.Or(f.seen[f.about.GetKey()][id], f.now)
	f.watched[id] = first
	if p.GetSince() == nil || first.Before(p.GetSince().AsTime()) {
		if p.GetSince() == nil && p.GetState() == condition.Degraded {
			p.from = time.Time{}
		}
		p.Since = timestamppb.New(first)
	}
	p.from = times.Earlier(p.from, first.Add(wrong.Wait))
}

// proofTime is how long a service must work until its failure is an outage, and not a part of its first
// start. Some programs listen on their port first, and then end because their database is missing.
const proofTime = 5 * time.Second

// workingSince contains the time at which the loop first saw each service work, by the key of the
// service. The state shows that a task has worked only if it ran for a minute, so a new leader, which
// starts without this memory, misses little.
type workingSince map[string]time.Time

// observe records the condition of a service, and reports whether the service has worked.
func (w workingSince) observe(f *findings, service *warrenv1.Service, c *warrenv1.Condition) (worked bool) {
	key := f.about.GetKey()
	since, seen := w[key]
	worked = seen && f.now.Sub(since) >= proofTime
	switch {
	case w == nil:
	case c.GetState() != condition.Working:
		if !worked {
			delete(w, key)
		}
	case !f.ProvesToWork(service): // also without replicas: the next start is a first start again
		delete(w, key)
	case !seen:
		w[key] = f.now
	}
	return worked
}
