package history

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/composefile"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxDiffLines limits the diff of one change.
const maxDiffLines = 200

// The actions of events that are failures, and those that are routine unless a user has caused them. Tasks
// have only these two kinds of events.
var (
	failureActions = strings.Fields(`child-killed copy-failed data-lost degraded down failed interrupted lost rejected restarted
rollback-started rollout-abandoned rollout-paused unhealthy unknown`)
	routineActions = strings.Fields("complete rollout-started rollout-weighted started stored")
)

// recordChanges records the events of all changes until ctx ends. All managers derive the same entries.
func (h *History) recordChanges(ctx context.Context) {
	for {
		batch, err := h.feed.Step(ctx)
		if err != nil {
			return // ctx has ended
		}
		for _, c := range batch.Changes {
			for i, e := range events.From(batch.Snapshot, c, time.Now()) {
				entry := h.entryOf(batch.Snapshot, c, e)
				entry.Position, entry.Identity = uint8(min(i, math.MaxUint8)), e.GetObjectId()+" "+e.GetNodeId()+" "+e.GetAction()
				h.add(entry, e.GetAction())
			}
			switch after := c.After.(type) {
			case *warrenv1.StackDeploy:
				before, _ := c.Before.(*warrenv1.StackDeploy)
				h.recordDeploy(batch.Snapshot, before, after)
			case *statev1.Member:
				before, _ := c.Before.(*statev1.Member)
				h.recordReachable(before, after)
			}
		}
	}
}

func (h *History) entryOf(s state.Snapshot, c state.Change, e *warrenv1.Event) historydb.Entry {
	entry := historydb.Entry{Table: historydb.Events, HistoryEntry: &warrenv1.HistoryEntry{
		Time: e.GetTime(), Kind: warrenv1.HistoryKind_HISTORY_KIND_EVENT, Event: e, By: e.GetBy(),
		Stack: events.StackOf(s, c, e), Service: nameOf(s.Service(e.GetServiceId()).GetSpec()), Node: e.GetNodeName(),
		Failure: e.GetBy() == "" && slices.Contains(failureActions, e.GetAction()),
	}}
	if e.GetObject() == serviceObject || e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_SCHEDULE {
		entry.Service = cmp.Or(entry.GetService(), e.GetObjectName())
	}
	if e.GetBy() == "" {
		e.Message = h.withoutSecrets(s, entry.HistoryEntry, e.GetMessage())
	}
	entry.Text = e.GetMessage()
	service, _ := cmp.Or(c.After, c.Before).(*warrenv1.Service)
	switch {
	case service.GetSpec().GetLabels()[specs.ScheduleLabel] != "": // the schedule reports the result of its run
		entry.Routine = true
	case e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_TASK:
		entry.Routine = !entry.GetFailure()
		if entry.GetFailure() && e.GetNodeName() != "" {
			entry.Text = strings.Replace(entry.GetText(), "task "+e.GetObjectName(), e.GetObjectName()+" on "+e.GetNodeName(), 1)
		}
	case e.GetBy() == "":
		entry.Routine = slices.Contains(routineActions, e.GetAction()) || e.GetAction() == "removed" && entry.GetStack() != ""
	case isPartOfDeploy(s, entry.GetStack(), e):
		entry.Routine = true
	default:
		entry.Kind, entry.Table = warrenv1.HistoryKind_HISTORY_KIND_CHANGE, historydb.Changes
		if before := stackWith(c.Before); before != nil && (e.GetAction() == "updated" || e.GetAction() == "scaled") {
			summary := describe(entry.HistoryEntry, before, stackWith(c.After))
			if e.GetAction() == "updated" {
				entry.Text += texts.WithPrefix(": ", summary)
			}
		}
	}
	return entry
}

// isPartOfDeploy reports whether the transaction of an event has also created a deploy of the stack.
func isPartOfDeploy(s state.Snapshot, stack string, e *warrenv1.Event) bool {
	restored := e.GetObject() == stackObject && s.Stack(stack).GetRestore() != nil
	return !restored && proto.Equal(s.StackDeploy(stack, s.Stack(stack).GetDeploy()).GetMeta().GetCreatedAt(), e.GetTime())
}

// recordDeploy records a new deploy, or its success. Its failures are events.
func (h *History) recordDeploy(s state.Snapshot, before, d *warrenv1.StackDeploy) {
	e := &warrenv1.HistoryEntry{
		Time: d.GetMeta().GetUpdatedAt(), Kind: warrenv1.HistoryKind_HISTORY_KIND_CHANGE, Stack: d.GetStack(),
		Text: fmt.Sprintf("deploy %d of %s", d.GetNumber(), d.GetStack()),
	}
	switch {
	case before == nil:
		if e.By = d.GetBy(); d.GetRollbackOf() != 0 {
			e.Text = fmt.Sprintf("rollback of %s to deploy %d, as deploy %d", d.GetStack(), d.GetRollbackOf(), d.GetNumber())
		}
		e.Text += texts.WithPrefix(", commit ", specs.DescribeCommit(d.GetCommit()))
		previous := s.StackDeploy(d.GetStack(), d.GetNumber()-1)
		summary := describe(e, stackops.WithFileSizes(s, h.Secret, previous.GetSpec()), stackops.WithFileSizes(s, h.Secret, d.GetSpec()))
		e.Text += texts.WithPrefix(": ", summary)
	case len(before.GetPending()) > 0 && len(d.GetPending())+len(d.GetFailures()) == 0 && runsRevisions(s, before.GetPending()):
		e.Text += " has succeeded"
	default:
		return
	}
	h.add(historydb.Entry{HistoryEntry: e, Table: historydb.Changes, Identity: d.GetMeta().GetId()}, "")
}

// runsRevisions reports whether services still have these revisions. A deploy also ends without a failure if
// its services are removed, or changed again.
func runsRevisions(s state.Snapshot, revisions map[string]uint64) bool {
	for name, revision := range revisions {
		if service := s.ServiceByName(name); service.GetRevision() != revision || service.GetRemoving() {
			return false
		}
	}
	return true
}

// stackWith returns a stack that contains only this service or schedule, or nil for other objects.
func stackWith(object state.Object) *warrenv1.StackSpec {
	switch o := object.(type) {
	case *warrenv1.Service:
		return &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{o.GetSpec()}}
	case *warrenv1.Schedule:
		return &warrenv1.StackSpec{Schedules: []*warrenv1.ScheduleSpec{o.GetSpec()}}
	}
	return nil
}

// describe sets the diff of an entry, and returns a summary of it.
func describe(e *warrenv1.HistoryEntry, before, after *warrenv1.StackSpec) string {
	lines, err := composefile.Diff(e.GetStack(), before, after)
	if err != nil {
		lines = []string{"  # " + err.Error()}
	}
	for _, line := range withoutValues(lines[:min(len(lines), maxDiffLines)]) {
		e.Diff = append(e.Diff, texts.Shorten(line, maxText/4))
	}
	if more := len(lines) - maxDiffLines; more > 0 {
		e.Diff = append(e.Diff, fmt.Sprintf("  # %d more lines", more))
	}
	return composefile.Summary(e.GetStack(), before, after)
}
