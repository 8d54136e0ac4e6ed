package traces

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/traceparent"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxParents is the maximum number of traces in which one write is recorded. A control loop may
// write thousands of tasks in one write, and each task may have its own trace.
const maxParents = 16

// tracingProposer records a span of each write.
type tracingProposer struct {
	next   state.Proposer
	traces *Traces
	writer string
}

// Proposer returns a proposer that records the writes of a control loop or of the API.
func (t *Traces) Proposer(writer string, to state.Proposer) state.Proposer {
	return tracingProposer{to, t, writer}
}

// Propose implements state.Proposer.
func (w tracingProposer) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	parents := parents(ctx, transactions)
	if len(parents) == 0 {
		return w.next.Propose(ctx, transactions...)
	}
	began := time.Now()
	results, err := w.next.Propose(ctx, transactions...)
	ended, failed, refused := time.Now(), "", 0
	if err != nil {
		failed = err.Error()
	}
	for _, why := range results {
		if why != nil {
			refused++
		}
	}
	for _, parent := range parents {
		w.traces.tracer.Record(tracing.Span{
			Parent: parent, Name: "write", Began: began, Ended: ended, Failed: failed,
			Attributes: []attribute.KeyValue{
				attribute.String("warren.writer", w.writer),
				attribute.Int("warren.transactions", len(transactions)), attribute.Int("warren.transactions.refused", refused),
			},
		})
	}
	return results, err
}

// parents returns the parent spans of a write: the span of the API call, or the spans of the
// services whose tasks are created or assigned to a node. Later changes of tasks have no parent and
// are not recorded, because they are not part of the tasks' start.
func parents(ctx context.Context, transactions []*state.Transaction) (all []string) {
	if parent := traceparent.From(ctx); parent != "" {
		return []string{parent}
	}
	seen := map[string]bool{}
	for _, t := range transactions {
		for _, op := range t.Message().GetOperations() {
			task := op.GetCreate().GetTask()
			if task == nil {
				task = op.GetUpdate().GetTask()
			}
			parent := task.GetTrace()
			if parent == "" || seen[parent] || !lifecycle.Wanted(task) || task.GetStatus().GetState() > warrenv1.TaskState_TASK_STATE_ASSIGNED {
				continue
			}
			seen[parent] = true
			if all = append(all, parent); len(all) == maxParents {
				return all
			}
		}
	}
	return all
}
