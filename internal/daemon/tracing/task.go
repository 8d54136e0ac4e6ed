package tracing

import (
	"go.opentelemetry.io/otel/attribute"

	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Task returns the attributes that identify a task and its node. Managers and agents use the same
// attributes.
func Task(t *warrenv1.Task, hostname string) []attribute.KeyValue {
	return []attribute.KeyValue{
		attribute.String("warren.service", t.GetServiceName()),
		attribute.String("warren.task", lifecycle.Name(t, hostname)),
		attribute.String("warren.task.id", t.GetMeta().GetId()),
		attribute.Int64("warren.revision", int64(t.GetRevision())),
		attribute.String("warren.node", hostname),
	}
}
