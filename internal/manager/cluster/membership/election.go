package membership

import (
	"cmp"
	"context"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// RecordElection writes to the state that this manager was elected, so that all managers have an
// event for the election. It runs on the leader, until ctx ends.
func (m *Membership) RecordElection(ctx context.Context) error {
	node, err := m.o.Node.Get()
	if err != nil {
		return err
	}
	var last *statev1.Member // the winner of the last recorded election
	for member := range m.o.Store.Snapshot().Members() {
		if member.GetElection().GetTerm() > last.GetElection().GetTerm() {
			last = member
		}
	}
	term, cause, previous := node.Election(last.GetElection().GetTerm())
	if id := last.GetMeta().GetId(); previous == "" && id != m.o.Self() {
		previous = id // this manager has started after the leader was lost
	}
	for recorded := false; ; {
		var changed <-chan struct{}
		var retry <-chan time.Time
		if !recorded {
			changed = m.o.Store.Changed() // a new cluster has no list of managers yet
		}
		s := m.o.Store.Snapshot()
		if self := s.Member(m.o.Self()); !recorded && self != nil && self.GetElection().GetTerm() != term {
			t := state.New(time.Now())
			state.Update(t, self, func(after *statev1.Member) {
				after.Election = &statev1.Election{Term: term, Cause: cause, Previous: cmp.Or(s.Member(previous).GetHostname(), previous)}
			})
			refused, err := node.Propose(ctx, t)
			if recorded = err == nil && refused == nil; !recorded {
				retry = time.After(recordWait)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
