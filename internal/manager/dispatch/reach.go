package dispatch

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// settleTime is how long a node's overlay may be silent after the node has connected or replaced
	// its key. A new leader waits as long for the reports of all nodes.
	settleTime = 15 * time.Second
	// holdTime is how long the reports must show a fault before it is written. The reports of several
	// nodes about one fault arrive within this time.
	holdTime = 2 * time.Second
	// forgetTime is how long a fault stays although no node reports it, and none gets an answer. After
	// its start, an agent needs 30 s to report a node that has never answered.
	forgetTime = 45 * time.Second
)

// watchReport is an agent's last report about the nodes that it watches. Both maps have the ids of
// nodes as their keys.
type watchReport struct {
	silent     map[string]bool // contains all nodes that have answered before
	unanswered map[string]bool // the values are UnansweredNode.no_session
}

// reachJudge decides which connected nodes cannot be reached over the overlay.
type reachJudge struct {
	began time.Time // when the leadership began
	nodes map[string]reachHistory
}

// reachHistory is what a reachJudge remembers about a node.
type reachHistory struct {
	key      string
	keySince time.Time // zero for the first key that the judge has seen
	// reported is true if the reports show a fault, and `since` is the time when this last changed.
	reported bool
	since    time.Time
}

func newReachJudge(began time.Time) *reachJudge {
	return &reachJudge{began: began, nodes: map[string]reachHistory{}}
}

// decide returns the overlay faults by node. The reports are those of all connected nodes. It also
// reports whether the result can change without a new report.
func (j *reachJudge) decide(s state.Snapshot, reports map[string]watchReport, now time.Time) (map[string]*warrenv1.NodeFault, bool) {
	maps.DeleteFunc(j.nodes, func(node string, _ reachHistory) bool { _, connected := reports[node]; return !connected })
	for node := range reports {
		h, known := j.nodes[node]
		if !known {
			h.since = now
		}
		if key := s.Node(node).GetStatus().GetOverlay().GetPublicKey(); key != h.key {
			if h.key = key; known {
				h.keySince = now
			}
		}
		j.nodes[node] = h
	}
	// A node with a fault need not settle again when its agent reconnects.
	settled := func(node string) bool {
		n := s.Node(node)
		return specs.Fault(n, specs.OverlayFault) != nil ||
			now.Sub(n.GetStatus().GetSince().AsTime()).Abs() >= settleTime && now.Sub(j.nodes[node].keySince) >= settleTime
	}
	seen := compareReports(s, reports)
	found := seen.faults(s, settled)

	faults := map[string]*warrenv1.NodeFault{}
	for node, h := range j.nodes {
		known, f := specs.Fault(s.Node(node), specs.OverlayFault), found[node]
		if h.reported != (f != nil) {
			h.reported, h.since = f != nil, now
			j.nodes[node] = h
		}
		switch lasted := now.Sub(h.since); {
		case now.Sub(j.began) < settleTime, f != nil && lasted < holdTime:
			f = known
		case f == nil && !seen.answers[node] && lasted < forgetTime:
			f = known
		case f != nil && known.GetConfirmed() && !seen.answers[node] && !seen.tooMany:
			f = known // one of the nodes that have confirmed the fault may be restarting
		}
		if f != nil {
			faults[node] = f
		}
	}
	return faults, len(faults) > 0 || len(seen.complaints) > 0
}

// reachability is the result of comparing the reports of all connected nodes.
type reachability struct {
	nodes   int
	answers map[string]bool // the nodes that answer another node
	reaches map[string]bool // the nodes that get an answer from another node
	// complaints contains, for each node, the nodes that get no answer from it, and whether they have
	// no WireGuard session with it either.
	complaints map[string]map[string]bool
	complains  map[string]bool // the nodes that get no answer from another node
	// tooMany is set by `faults` if so many nodes seem unreachable that the network is probably split.
	tooMany bool
}

func compareReports(s state.Snapshot, reports map[string]watchReport) *reachability {
	r := &reachability{
		nodes: len(reports), answers: map[string]bool{}, reaches: map[string]bool{},
		complaints: map[string]map[string]bool{}, complains: map[string]bool{},
	}
	for watcher, report := range reports {
		for node, silent := range report.silent {
			if !silent {
				r.answers[node], r.reaches[watcher] = true, true
			}
		}
		for node, noSession := range report.unanswered {
			// Two nodes behind NAT are not expected to reach each other.
			if _, connected := reports[node]; !connected || node == watcher ||
				netconfig.BehindNAT(s.Node(node)) && netconfig.BehindNAT(s.Node(watcher)) {
				continue
			}
			if r.complaints[node] == nil {
				r.complaints[node] = map[string]bool{}
			}
			r.complaints[node][watcher], r.complains[watcher] = noSession, true
		}
	}
	return r
}

// isolated reports whether a node exchanges packets with none of the nodes that it watches, or that
// watch it.
func (r *reachability) isolated(n *warrenv1.Node) bool {
	id := n.GetMeta().GetId()
	failed := n.GetStatus().GetOverlay().GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED
	return (r.complains[id] || failed) && !r.reaches[id] && !r.answers[id]
}

// faults returns the faults that the reports show now. Only nodes for which `settled` returns true
// can report a fault, or have one.
func (r *reachability) faults(s state.Snapshot, settled func(node string) bool) map[string]*warrenv1.NodeFault {
	faults, confirmed := map[string]*warrenv1.NodeFault{}, 0
	for node, watchers := range r.complaints {
		f := &warrenv1.NodeFault{Kind: specs.OverlayFault, Isolated: r.isolated(s.Node(node))}
		witnesses := 0
		for watcher, noSession := range watchers {
			// A node that reaches others, and has a WireGuard session, may only ignore echo requests. An
			// isolated watcher has a fault itself.
			if !settled(watcher) || !f.GetIsolated() && (!noSession || r.isolated(s.Node(watcher))) {
				continue
			}
			f.Reporters = append(f.Reporters, cmp.Or(s.Hostname(watcher), watcher))
			if r.reaches[watcher] || r.answers[watcher] {
				witnesses++
			}
		}
		if len(f.GetReporters()) == 0 || !settled(node) {
			continue
		}
		slices.Sort(f.Reporters)
		if f.Confirmed = witnesses >= minWatchers && !r.answers[node]; f.GetConfirmed() {
			confirmed++
		}
		faults[node] = f
	}
	if r.tooMany = confirmed > max(2, r.nodes/silentShare); r.tooMany {
		for _, f := range faults {
			f.Confirmed = false
		}
	}
	return faults
}
