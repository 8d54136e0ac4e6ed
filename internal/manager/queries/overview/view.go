package overview

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// After it has computed a view, the manager pauses pauseFactor times as long as this took, within these
// limits. So all pages together cost about a tenth of a processor while thousands of tasks start.
const (
	minPause, maxPause = 50 * time.Millisecond, 2 * time.Second
	pauseFactor        = 10
)

// votersInterval is how often a view is computed while a manager has no vote. Raft's configuration is
// not in the state, so the change feed does not report when the manager becomes a voter.
const votersInterval = time.Second

// summary is a message about one object.
type summary interface {
	proto.Message
	GetId() string
}

// view contains the summaries of one snapshot. It is immutable.
type view struct {
	snapshot state.Snapshot
	// summaries is keyed by id. A summary that has not changed is the same pointer as in the view before.
	summaries map[string]summary
	at        time.Time // when the snapshot was taken
	expires   time.Time // when a condition can change by itself; zero if none can
	pauseEnds time.Time // the earliest time for the next view
}

// within returns the summaries that a caller sees. Users of a stack see no nodes, managers and addresses:
// their conditions name the services of all stacks.
func (v *view) within(seen scope.Scope) map[string]summary {
	if !seen.Limited {
		return v.summaries
	}
	part := map[string]summary{}
	for id, object := range v.summaries {
		stack := ""
		switch o := object.(type) {
		case *warrenv1.ServiceSummary:
			stack = o.GetStack()
		case *warrenv1.TaskSummary:
			stack = scope.StackOf(v.snapshot.Service(o.GetServiceId()).GetSpec())
		case *warrenv1.StackSummary:
			stack = o.GetName()
		case *warrenv1.VolumeSummary:
			stack = scope.StackOf(v.snapshot.VolumeByName(o.GetName()).GetSpec())
		}
		if seen.HasStack(stack) {
			part[id] = object
		}
	}
	return part
}

// current returns a view that contains all changes before the call.
func (h *Handler) current(ctx context.Context) (*view, error) {
	called := time.Now()
	for {
		h.mu.Lock()
		last, now := h.view, time.Now()
		if last == nil || last.at.Before(called) && !now.Before(last.pauseEnds) {
			last = newView(h.Store.Snapshot(), h.managers(), now, last)
			last.pauseEnds = time.Now().Add(min(max(pauseFactor*time.Since(now), minPause), maxPause))
			h.view = last
		}
		h.mu.Unlock()
		if !last.at.Before(called) {
			return last, nil
		}
		select {
		case <-time.After(time.Until(last.pauseEnds)):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (h *Handler) managers() []*warrenv1.Manager {
	managers, _ := h.Membership.Managers() // fails only while this manager stops or leaves, which ends the streams
	return managers
}

// newView summarizes a snapshot. `last` is the view before, or nil.
func newView(s state.Snapshot, managers []*warrenv1.Manager, now time.Time, last *view) *view {
	var before map[string]summary
	if last != nil {
		before = last.summaries
	}
	v := &view{snapshot: s, at: now, summaries: make(map[string]summary, len(before))}
	add := func(next summary, c *warrenv1.Condition) {
		if old := before[next.GetId()]; old != nil && proto.Equal(old, next) {
			next = old
		}
		v.summaries[next.GetId()] = next
		if until := c.GetValidUntil(); until != nil {
			v.expires = times.Earlier(v.expires, until.AsTime())
		}
	}
	judge := condition.New(s, now)
	for service := range s.Services() { // first, because the judge keeps the progress for the others
		next := summarizeService(judge, service)
		add(next, next.GetCondition())
	}
	for n := range s.Nodes() {
		next := summarizeNode(judge, n)
		add(next, next.GetCondition())
	}
	for stack := range s.Stacks() {
		next := summarizeStack(judge, stack)
		add(next, next.GetCondition())
	}
	for volume := range s.Volumes() {
		next := summarizeVolume(judge, volume)
		add(next, next.GetCondition())
	}
	for a := range s.Addresses() {
		entry := judge.AddressEntry(a)
		add(&warrenv1.AddressSummary{Id: "address/" + a.GetMeta().GetId(), Entry: entry}, entry.GetCondition())
	}
	for _, m := range managers {
		add(&warrenv1.ManagerSummary{Id: "manager/" + m.GetId(), Manager: m}, m.GetCondition())
		if !m.GetVoter() {
			v.expires = times.Earlier(v.expires, now.Add(votersInterval))
		}
	}
	for t := range s.Tasks() {
		switch id := t.GetMeta().GetId(); {
		case lifecycle.Ended(t.GetStatus().GetState()):
		case before[id] != nil && last.snapshot.Task(id) == t && last.snapshot.Node(t.GetNodeId()) == s.Node(t.GetNodeId()):
			v.summaries[id] = before[id]
		default:
			add(summarizeTask(s, t), nil)
		}
	}
	return v
}
