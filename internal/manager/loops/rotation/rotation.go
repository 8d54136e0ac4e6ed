package rotation

import (
	"iter"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "rotation",
	Decides: "when a CA that was replaced is no longer trusted",
	Inputs:  []statev1.Table{statev1.Table_TABLE_AUTHORITY, statev1.Table_TABLE_NODE, statev1.Table_TABLE_MEMBER},
	Outputs: []runner.Output{
		// authority.Rotate also writes these fields, but only while no CA is being replaced.
		{Table: statev1.Table_TABLE_AUTHORITY, Update: []string{"roots", "bridge", "rotation_started_at"}},
	},
}

// The loop has a single key, because the state contains only one authority.
const only = "authority"

// New returns the control loop that completes the replacement of the CA.
func New() runner.Loop {
	return &runner.Keyed{
		Declaration: declaration,
		All:         func(state.Snapshot) iter.Seq[string] { return one },
		Affected: func(s state.Snapshot, c state.Change) iter.Seq[string] {
			if matters(s, c) {
				return one
			}
			return none
		},
		DecideOne: func(s state.Snapshot, _ string, now time.Time) (*state.Transaction, time.Time) {
			return decide(s, now), time.Time{}
		},
	}
}

func one(yield func(string) bool) { yield(only) }
func none(func(string) bool)      {}

// matters reports whether a change may complete a replacement of the CA that is in progress. It
// ignores most changes of nodes, which are frequent.
func matters(s state.Snapshot, c state.Change) bool {
	if !authority.Rotating(s.Authority()) {
		return false
	}
	if c.Before == nil || c.After == nil {
		return isMember(c.Before) || isMember(c.After)
	}
	switch after := c.After.(type) {
	case *statev1.Authority:
		return true
	case *statev1.Member:
		return after.GetIssuer() != c.Before.(*statev1.Member).GetIssuer()
	case *warrenv1.Node:
		return after.GetStatus().GetIssuer() != c.Before.(*warrenv1.Node).GetStatus().GetIssuer()
	}
	return false
}

// isMember reports whether a change of o may change the list of members that must renew their
// certificates.
func isMember(o state.Object) bool {
	switch o.(type) {
	case *statev1.Authority, *statev1.Member, *warrenv1.Node:
		return true
	}
	return false
}

// decide removes the old CA if no member still has to renew its certificate.
func decide(s state.Snapshot, now time.Time) *state.Transaction {
	kept := s.Authority()
	if !authority.Rotating(kept) || !anyManager(s) {
		return nil
	}
	for range authority.Pending(s) {
		return nil
	}
	transaction := state.New(now)
	state.Update(transaction, kept, func(after *statev1.Authority) {
		after.Roots, after.Bridge, after.RotationStartedAt = after.GetRoots()[:1], nil, nil
	})
	return transaction
}

// anyManager reports whether the state contains any manager. There is always at least one manager,
// the leader. Until the leader has announced itself, the state does not show which managers have
// renewed their certificates.
func anyManager(s state.Snapshot) bool {
	for range s.Members() {
		return true
	}
	return false
}
