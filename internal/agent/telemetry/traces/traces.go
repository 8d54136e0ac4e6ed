package traces

import (
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mostWords is the maximum length, in bytes, of the error text of a failed step.
const mostWords = 4 << 10

// Traces sends the spans of an agent. It is safe for concurrent use.
type Traces struct {
	tracer   *tracing.Tracer
	hostname string
}

var _ supervisor.Tracer = (*Traces)(nil)

// New returns the Traces of the agent on the machine with this hostname.
func New(tracer *tracing.Tracer, hostname string) *Traces { return &Traces{tracer, hostname} }

// Step implements supervisor.Tracer. The parent of the span is the task's span, which the managers
// send.
func (t *Traces) Step(a *warrenv1.Assignment, step string, began, ended time.Time, err error) {
	task := a.GetTask()
	parent := traceparent.Below(task.GetTrace(), task.GetMeta().GetId())
	if parent == "" {
		return
	}
	s := tracing.Span{Parent: parent, Name: step, Began: began, Ended: ended, Attributes: tracing.Task(task, t.hostname)}
	if step == supervisor.StepPull {
		s.Attributes = append(s.Attributes, attribute.String("warren.image", a.GetSpec().GetContainer().GetImage()))
	}
	if err != nil {
		// The error may quote an image or a registry, so it may be long or contain invalid UTF-8. A
		// span with invalid UTF-8 cannot be sent.
		s.Failed = texts.Head(err.Error(), mostWords)
	}
	t.tracer.Record(s)
}
