package history

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Conditions are computed at most once in conditionPause, and for at most 1 % of the time.
const (
	conditionPause = 2 * time.Second
	conditionShare = 100
)

// proofTime is how long a service must work until it counts as recovered. A crash loop works for moments.
const proofTime = 15 * time.Second

// problem is the last recorded state of a service that has failed.
type problem struct {
	state   warrenv1.ConditionState
	working time.Time // since when it has worked again; zero while it fails
	cause   warrenv1.Bottleneck
}

// RecordConditions records when services begin to fail and when they work again, until ctx ends. Only the
// leader runs it. The conditions of nodes, managers and volumes have events.
func (h *History) RecordConditions(ctx context.Context) error {
	problems := h.recordedProblems()
	for pause := conditionPause; times.Wait(ctx, pause); {
		s, feed := h.Store.Watch()
		began := time.Now()
		var expired <-chan time.Time
		if next := h.compareConditions(s, problems, began); !next.IsZero() {
			expired = time.After(time.Until(next))
		}
		pause = max(conditionPause, min(conditionShare*time.Since(began), time.Minute/2))
		select {
		case <-feed.Ready():
		case <-expired:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// recordedProblems returns the services that failed at the end of the last leadership, by their names.
func (h *History) recordedProblems() map[string]problem {
	problems, now := map[string]problem{}, time.Now()
	conditions := historydb.Range{
		After: historydb.Key(now.Add(-defaultPeriod)), Before: historydb.Key(now),
		Kind: warrenv1.HistoryKind_HISTORY_KIND_CONDITION,
	}
	// After an error, the present problems are recorded once more.
	_ = h.DB.Entries(conditions, func(_ []byte, e *warrenv1.HistoryEntry) bool {
		problems[e.GetService()] = problem{state: e.GetState()}
		return true
	})
	return problems
}

// compareConditions records the changes of conditions, and returns when the next one can happen by itself.
func (h *History) compareConditions(s state.Snapshot, known map[string]problem, now time.Time) (next time.Time) {
	judge := condition.New(s, now)
	maps.DeleteFunc(known, func(name string, was problem) bool {
		return s.ServiceByName(name) == nil || !specs.IsProblem(was.state)
	})
	for service := range s.Services() {
		if specs.IsJob(service.GetSpec()) {
			continue // its result is an event
		}
		name, c := service.GetSpec().GetName(), judge.OfService(service, nil)
		if c.GetValidUntil() != nil {
			next = times.Earlier(next, c.GetValidUntil().AsTime())
		}
		e := &warrenv1.HistoryEntry{
			Time: timestamppb.New(now), Kind: warrenv1.HistoryKind_HISTORY_KIND_CONDITION, State: c.GetState(),
			Stack: scope.StackOf(service.GetSpec()), Service: name, Failure: specs.IsProblem(c.GetState()),
		}
		was, failed := known[name]
		cause := cmp.Or(service.GetOutage().GetBottleneck(), was.cause)
		switch {
		case e.GetFailure() && (!failed || cause != was.cause || was.state == condition.Degraded && c.GetState() != was.state):
			e.Text = h.withoutSecrets(s, e, name+" "+condition.Verb(c.GetState())+": "+c.GetReason())
		case !failed:
			continue
		case e.GetFailure() || c.GetState() == condition.Changing:
			known[name] = problem{state: was.state, cause: cause}
			continue
		case was.working.IsZero() || now.Sub(was.working) < proofTime:
			was.working = times.Earlier(was.working, now)
			known[name], next = was, times.Earlier(next, was.working.Add(proofTime))
			continue
		default:
			e.Time, e.Text = timestamppb.New(was.working), name+" works again"
		}
		known[name] = problem{state: c.GetState(), cause: cause}
		h.add(historydb.Entry{HistoryEntry: e, Table: historydb.Events}, "condition")
	}
	return next
}

// AlertsSent records that a receiver has accepted alerts. s is the state that they describe.
func (h *History) AlertsSent(s state.Snapshot, receiver string, alerts []*warrenv1.Alert) {
	for _, a := range alerts {
		e := &warrenv1.HistoryEntry{Time: timestamppb.Now(), Kind: warrenv1.HistoryKind_HISTORY_KIND_ALERT}
		switch a.GetObject() {
		case serviceObject:
			e.Service, e.Stack = a.GetObjectName(), scope.StackOf(s.Service(a.GetObjectId()).GetSpec())
		case warrenv1.EventObject_EVENT_OBJECT_SCHEDULE:
			e.Service, e.Stack = a.GetObjectName(), scope.StackOf(s.Schedule(a.GetObjectId()).GetSpec())
		case nodeObject:
			e.Node = a.GetObjectName()
		}
		problem, _, _ := strings.Cut(a.GetProblem(), ": ") // the cause has an entry of its own, without secrets
		problem, _, _ = strings.Cut(problem, "; ")
		if a.GetSolvedAt() != nil {
			problem = "solved: " + problem
		}
		e.Text = "alert sent to " + receiver + ": " + problem
		h.add(historydb.Entry{HistoryEntry: e, Table: historydb.Events}, "alert")
	}
}
