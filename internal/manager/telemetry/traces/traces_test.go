package traces_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	sdktest "go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/telemetry/traces"
	"github.com/cuemby/warren/internal/model/traceparent"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

	pending   = warrenv1.TaskState_TASK_STATE_PENDING
	assigned  = warrenv1.TaskState_TASK_STATE_ASSIGNED
	preparing = warrenv1.TaskState_TASK_STATE_PREPARING
	running   = warrenv1.TaskState_TASK_STATE_RUNNING
	rejected  = warrenv1.TaskState_TASK_STATE_REJECTED
	shutdown  = warrenv1.TaskState_TASK_STATE_SHUTDOWN
)

// rig contains the traces of a manager, and the state from which they are recorded.
type rig struct {
	*traces.Traces
	t      *testing.T
	spans  *sdktest.InMemoryExporter
	store  *state.Store
	leader bool
	since  time.Time // when the manager became leader
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, spans: sdktest.NewInMemoryExporter(), store: statetest.New(t, statetest.Node("n1")), leader: true}
	r.Traces = traces.New(tracing.New(tracing.Options{Sample: 1}, sdk.NewSimpleSpanProcessor(r.spans)), func() (time.Time, bool) { return r.since, r.leader })
	ctx, cancel := context.WithCancel(t.Context())
	_, feed := r.store.Watch()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.Follow(ctx, feed)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return r
}

// put writes a task in the given state and waits until the change was processed.
func (r *rig) put(s warrenv1.TaskState, edits ...func(*warrenv1.Task)) *warrenv1.Task {
	r.t.Helper()
	node := "n1"
	if s == pending {
		node = ""
	}
	t := statetest.Task("t1", "web", 1, node, statetest.In(s), func(t *warrenv1.Task) {
		now := timestamppb.Now()
		t.Trace, t.Meta.CreatedAt, t.Meta.UpdatedAt, t.Status.Since = parent, r.store.Snapshot().Task("t1").GetMeta().GetCreatedAt(), now, now
		if t.Meta.CreatedAt == nil {
			t.Meta.CreatedAt = now
		}
	})
	for _, edit := range edits {
		edit(t)
	}
	statetest.Put(r.t, r.store, t)
	synctest.Wait()
	return r.store.Snapshot().Task("t1")
}

// expect checks the spans that were recorded since the last call. A span is written as NAME
// DURATION.
func (r *rig) expect(want ...string) sdktest.SpanStubs {
	r.t.Helper()
	synctest.Wait()
	spans := r.spans.GetSpans()
	r.spans.Reset()
	var got []string
	for _, s := range spans {
		got = append(got, s.Name+" "+s.EndTime.Sub(s.StartTime).String())
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("got spans %q, want %q", got, want)
	}
	return spans
}

func TestTraceSpansOfStartingTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.put(pending)
		r.expect()
		time.Sleep(2 * time.Second)
		task := r.put(assigned)
		spans := r.expect("schedule 2s")
		time.Sleep(time.Second)
		r.Sent(r.store.Snapshot(), &warrenv1.Assignments{Tasks: []*warrenv1.Assignment{{Task: task}}})
		spans = append(spans, r.expect("dispatch 1s")...)
		r.put(preparing)
		r.expect()
		r.put(running, statetest.NotServing, func(t *warrenv1.Task) {
			// The agent has reported this time, which comes from its own clock.
			t.Status.Since = timestamppb.New(time.Now().Add(-time.Second))
		})
		spans = append(spans, r.expect("report 1s")...)
		time.Sleep(time.Minute)
		r.put(running)
		whole := r.expect("task 1m3s")
		if len(whole) != 1 || len(spans) != 3 {
			t.FailNow()
		}
		if got := whole[0]; got.SpanContext.TraceID().String() != traceparent.ID(parent) || got.Parent.SpanID().String() != parent[36:52] {
			t.Errorf("got span %v of the task, with parent %v", got.SpanContext, got.Parent)
		}
		for _, s := range spans {
			if s.Parent.SpanID() != whole[0].SpanContext.SpanID() {
				t.Errorf("%s has parent %v, want the task's span", s.Name, s.Parent)
			}
		}
		attributes := map[string]string{}
		for _, a := range whole[0].Attributes {
			attributes[string(a.Key)] = a.Value.String()
		}
		if attributes["warren.task"] != "web.1" || attributes["warren.node"] != "n1" || attributes["warren.service"] != "web" || attributes["warren.task.id"] != "t1" {
			t.Errorf("got attributes %v", attributes)
		}
		// Later changes of the task are not part of its start.
		r.put(running, statetest.NotServing)
		r.put(running)
		r.put(shutdown)
		r.expect()
	})
}

func TestTraceSpanOfFailedTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.put(assigned)
		r.put(rejected, func(t *warrenv1.Task) { t.Status.Error = "no such image" })
		if spans := r.expect("task 0s"); len(spans) == 1 && spans[0].Status.Description != "no such image" {
			t.Errorf("got status %v, want the task's error", spans[0].Status)
		}
	})
}

func TestTraceSpansRecordedOnlyByLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.leader = false
		r.put(pending)
		time.Sleep(time.Second)
		r.put(assigned)
		r.expect()
		r.leader = true
		r.put(running)
		r.expect("report 0s", "task 1s")
	})
}

func TestTraceSpansIgnoreOldChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.since = statetest.Epoch.Add(time.Hour) // later than the changes of the state
		r.put(pending)
		r.put(assigned)
		r.put(running)
		r.expect()
	})
}

func TestSpansRecordedOnlyForTasksWithTrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		untraced := func(t *warrenv1.Task) { t.Trace = "" }
		r.put(pending, untraced)
		task := r.put(assigned, untraced)
		r.Sent(r.store.Snapshot(), &warrenv1.Assignments{Tasks: []*warrenv1.Assignment{{Task: task}}})
		r.put(running, untraced)
		r.expect()
	})
}

func TestTraceSpansOfCallAndWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx, ended := r.Call(t.Context(), "/warren.v1.ServiceService/CreateService", parent)
		if traceparent.ID(traceparent.From(ctx)) != traceparent.ID(parent) {
			t.Errorf("got trace %q, want that of the caller", traceparent.From(ctx))
		}
		write := state.New(time.Now())
		write.Create(statetest.Replicated("web", 1))
		if _, err := r.Proposer("api", statetest.NewProposer(r.store)).Propose(ctx, write); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		ended(nil)
		spans := r.expect("write 0s", "ServiceService/CreateService 1s")
		if len(spans) == 2 && (spans[0].Parent.SpanID() != spans[1].SpanContext.SpanID() || spans[1].Parent.SpanID().String() != parent[36:52]) {
			t.Errorf("got parents %v of the write and %v of the call", spans[0].Parent, spans[1].Parent)
		}
		for code, failed := range map[connect.Code]bool{connect.CodeNotFound: false, connect.CodeUnavailable: true} {
			_, ended := r.Call(t.Context(), "/warren.v1.TaskService/GetTask", "")
			ended(connect.NewError(code, "no"))
			if spans := r.expect("TaskService/GetTask 0s"); len(spans) == 1 && (spans[0].Status.Description != "") != failed {
				t.Errorf("%v: got status %v", code, spans[0].Status)
			}
		}
	})
}

func TestTraceSpansOfControlLoopWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		loop := r.Proposer("replicas", statetest.NewProposer(r.store))
		write := func(tasks ...*warrenv1.Task) {
			t.Helper()
			w := state.New(time.Now())
			for _, task := range tasks {
				w.Create(task)
			}
			if _, err := loop.Propose(t.Context(), w); err != nil {
				t.Fatal(err)
			}
		}
		of := func(trace string) func(*warrenv1.Task) { return func(t *warrenv1.Task) { t.Trace = trace } }
		other := strings.Replace(parent, "4bf9", "5cf9", 1)
		write(statetest.Task("a", "web", 1, "", statetest.In(pending), of(parent)), statetest.Task("b", "web", 2, "", statetest.In(pending), of(parent)),
			statetest.Task("c", "db", 1, "", statetest.In(pending), of(other)), statetest.Task("d", "log", 1, "", statetest.In(pending)))
		r.expect("write 0s", "write 0s")
		write(statetest.Task("e", "web", 3, "", statetest.In(pending)))
		r.expect()
	})
}

func TestTraceSpanOfForwardedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		header := httptest.NewRequest(http.MethodPost, "/", nil).Header
		header.Set(traceparent.Header, parent)
		ended := r.Forwarding("/warren.v1.ServiceService/CreateService", "m1", header)
		passed := header.Get(traceparent.Header)
		ended(errors.New("out of reach"))
		spans := r.expect("pass on to leader 0s")
		if len(spans) == 1 && (spans[0].SpanContext.SpanID().String() != passed[36:52] || traceparent.ID(passed) != traceparent.ID(parent) || spans[0].Status.Description != "out of reach") {
			t.Errorf("got header %q and span %+v", passed, spans[0])
		}
	})
}
