package format

import (
	"cmp"
	"iter"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "format",
	Decides: "when managers and agents change to newer data formats",
	Inputs:  []statev1.Table{statev1.Table_TABLE_CLUSTER, statev1.Table_TABLE_MEMBER, statev1.Table_TABLE_NODE},
	Outputs: []runner.Output{{Table: statev1.Table_TABLE_CLUSTER, Update: []string{"format", "agent_format", "format_version"}}},
}

// The loop has a single key, because the state contains only one cluster object.
const key = "cluster"

// New returns the control loop of a manager with the given build.
func New(b admission.Build) runner.Loop {
	return &runner.Keyed{
		Declaration: declaration,
		All:         func(state.Snapshot) iter.Seq[string] { return only },
		Affected: func(_ state.Snapshot, c state.Change) iter.Seq[string] {
			if matters(c) {
				return only
			}
			return none
		},
		// The formats are never lowered. So a wrong clock must not hide a node that is away.
		DecideSteady: func(s state.Snapshot, _ string, now time.Time, _ time.Duration) (*state.Transaction, time.Time) {
			return decide(b, s, now)
		},
	}
}

func none(func(string) bool) {}

func only(yield func(string) bool) { yield(key) }

// matters reports whether a change may complete an upgrade. It ignores most changes of nodes, which
// are frequent.
func matters(c state.Change) bool {
	switch o := cmp.Or(c.After, c.Before).(type) {
	case *warrenv1.Cluster, *statev1.Member:
		return true
	case *warrenv1.Node:
		before, _ := c.Before.(*warrenv1.Node)
		return c.After == nil || before == nil || before.GetStatus().GetState() != o.GetStatus().GetState() ||
			before.GetFacts().GetAgentVersion() != o.GetFacts().GetAgentVersion()
	}
	return false
}

// decide returns a transaction that raises the data formats to the newest ones that this version
// knows, when the whole cluster has been upgraded. The transaction is nil if there is nothing to
// raise. The returned time is when to decide again.
func decide(b admission.Build, s state.Snapshot, now time.Time) (*state.Transaction, time.Time) {
	cluster := s.Cluster()
	if !b.Outdated(cluster) {
		return nil, time.Time{}
	}
	for _, until := range b.Pending(s, now) {
		return nil, until
	}
	format := b.Manager
	for m := range s.Members() {
		format = min(format, state.FormatOf(m))
	}
	t := state.New(now)
	state.Update(t, cluster, func(c *warrenv1.Cluster) {
		if format > state.FormatOf(c) {
			c.Format = format
		}
		c.AgentFormat = max(c.GetAgentFormat(), b.Agent)
		c.FormatVersion = b.Version
	})
	for m := range s.Members() {
		// A manager may have restarted with an older version, which does not know the new format.
		// In this case, the transaction is refused.
		t.Check(m)
	}
	return t, time.Time{}
}
