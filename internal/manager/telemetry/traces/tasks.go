package traces

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Follow records the steps of tasks from their creation until they are serving. It returns when ctx
// ends.
func (t *Traces) Follow(ctx context.Context, feed *state.Feed) {
	c := taskTracer{traces: t, tracked: map[string]struct{}{}}
	for {
		batch, err := feed.Next(ctx)
		if err != nil {
			return
		}
		if batch.Reset {
			clear(c.tracked)
		}
		since, leads := t.leading()
		now := time.Now()
		for _, change := range batch.Changes {
			c.observe(batch.Snapshot, change, leads && writtenSince(change, since), now)
		}
	}
}

// writtenSince reports whether a change was written at the given time or later.
func writtenSince(c state.Change, since time.Time) bool {
	return c.After != nil && !c.After.GetMeta().GetUpdatedAt().AsTime().Before(since)
}

// taskTracer follows the tasks that have a trace.
type taskTracer struct {
	traces *Traces
	// tracked contains the tasks that have a trace and are not serving yet. Followers track them
	// too, because a follower may become the leader before the tasks are serving.
	tracked map[string]struct{}
}

// observe processes one change, and records its spans if `record` is set.
func (c *taskTracer) observe(s state.Snapshot, change state.Change, record bool, now time.Time) {
	before, _ := change.Before.(*warrenv1.Task)
	after, _ := change.After.(*warrenv1.Task)
	id := after.GetMeta().GetId()
	if after == nil {
		delete(c.tracked, before.GetMeta().GetId()) // has no effect if the object is not a task
		return
	}
	if before == nil && after.GetTrace() != "" {
		c.tracked[id] = struct{}{}
	}
	if _, traced := c.tracked[id]; !traced {
		return
	}
	was, is := before.GetStatus(), after.GetStatus()
	ended := lifecycle.Ended(is.GetState())
	over := is.GetServing() || ended
	if over {
		delete(c.tracked, id)
	}
	if !record {
		return
	}
	step := func(name string, began, ended time.Time) {
		c.traces.tracer.Record(tracing.Span{
			Parent: taskSpan(after), Name: name, Began: began, Ended: ended, Attributes: taskAttributes(s, after),
		})
	}
	if assigned := warrenv1.TaskState_TASK_STATE_ASSIGNED; is.GetState() == assigned && was.GetState() < assigned && before != nil {
		step("schedule", after.GetMeta().GetCreatedAt().AsTime(), is.GetSince().AsTime())
	}
	if running := warrenv1.TaskState_TASK_STATE_RUNNING; is.GetState() == running && was.GetState() < running {
		// The start is a time of the node's clock, and the end is a time of this machine's clock.
		// So make sure that the end is not before the start.
		began := is.GetSince().AsTime()
		step("report", began, times.Later(began, now))
	}
	if !over {
		return
	}
	failed := ""
	if ended && is.GetState() != warrenv1.TaskState_TASK_STATE_SHUTDOWN && is.GetState() != warrenv1.TaskState_TASK_STATE_COMPLETE {
		failed = is.GetError()
		if failed == "" {
			failed = is.GetState().String()
		}
	}
	c.traces.tracer.Record(tracing.Span{
		Parent: after.GetTrace(), Self: taskSpan(after), Name: "task", Failed: failed,
		Began: after.GetMeta().GetCreatedAt().AsTime(), Ended: now, Attributes: taskAttributes(s, after),
	})
}

// Sent implements dispatch.Observer. It records how long assigned tasks waited until they were sent
// to their node.
func (t *Traces) Sent(s state.Snapshot, assignments *warrenv1.Assignments) {
	now := time.Now()
	for _, a := range assignments.GetTasks() {
		task := a.GetTask()
		if task.GetTrace() == "" || task.GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_ASSIGNED || !lifecycle.Wanted(task) {
			continue
		}
		began := task.GetStatus().GetSince().AsTime()
		t.tracer.Record(tracing.Span{Parent: taskSpan(task), Name: "dispatch", Began: began, Ended: times.Later(began, now), Attributes: taskAttributes(s, task)})
	}
}

// taskSpan returns the span of the whole task, which is the parent of its steps. The span is
// recorded when the task is serving. Nodes can refer to the span earlier, because its id is
// computed from the task's id.
func taskSpan(t *warrenv1.Task) string { return traceparent.Below(t.GetTrace(), t.GetMeta().GetId()) }

// taskAttributes returns the attributes that identify a task.
func taskAttributes(s state.Snapshot, t *warrenv1.Task) []attribute.KeyValue {
	hostname := s.Node(t.GetNodeId()).GetFacts().GetHostname()
	return tracing.Task(t, hostname)
}
