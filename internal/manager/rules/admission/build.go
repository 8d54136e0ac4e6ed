package admission

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Build describes a version of Warren.
type Build struct {
	Version string
	// Manager is the newest format of the cluster's state that its managers can read. Agent is the
	// newest format of its agents' data.
	Manager, Agent uint32
}

// ThisBuild returns the build of this program.
func ThisBuild() Build {
	return Build{Version: version.Version, Manager: dataformat.Manager(), Agent: dataformat.Agent()}
}

// maxAway is how long the cluster waits for a node that does not answer before it changes to newer
// data formats. The node may never return, and its agent can still be upgraded when it does.
const maxAway = 24 * time.Hour

// Outdated reports whether the cluster uses older data formats than the newest ones of this build.
func (b Build) Outdated(c *warrenv1.Cluster) bool {
	return c != nil && (b.Manager > state.FormatOf(c) || b.Agent > max(1, c.GetAgentFormat()))
}

// WaitsFor returns why the cluster does not use the newest data formats of this build, with one text
// for each machine. The machines on which the leader runs, or another manager with its version, are
// ready. The result is empty if the cluster uses the newest formats, or is about to use them.
func (b Build) WaitsFor(s state.Snapshot, now time.Time) (why []string) {
	if !b.Outdated(s.Cluster()) {
		return nil
	}
	for text := range b.Pending(s, now) {
		why = append(why, text)
	}
	return why
}

// Pending iterates over the machines that must be upgraded, or must return, before the cluster may
// use newer data formats. Until then, all of them can go back to the version that they had. For a
// node that does not answer, the second value is when it no longer counts. The state does not say
// whether a manager can be reached. But a manager reports its version only when it works.
func (b Build) Pending(s state.Snapshot, now time.Time) iter.Seq2[string, time.Time] {
	other := func(kind, name, runs string) string {
		return fmt.Sprintf("%s %s runs version %s, and others %s: upgrade the older one", kind, name, cmp.Or(version.Display(runs), "unknown"), b.Version)
	}
	return func(yield func(string, time.Time) bool) {
		for m := range s.Members() {
			if m.GetVersion() != b.Version && !yield(other("manager", cmp.Or(m.GetHostname(), m.GetMeta().GetId()), m.GetVersion()), time.Time{}) {
				return
			}
		}
		for n := range s.Nodes() {
			name := cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId())
			ready := n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY
			until := n.GetStatus().GetSince().AsTime().Add(maxAway)
			switch {
			case !ready && !until.After(now), ready && n.GetFacts().GetAgentVersion() == b.Version:
				continue
			case !ready && !yield(fmt.Sprintf("node %s does not answer: start it, or wait until %s", name, until.Format("2006-01-02 15:04 MST")), until):
				return
			case ready && !yield(other("node", name, n.GetFacts().GetAgentVersion()), time.Time{}):
				return
			}
		}
	}
}
