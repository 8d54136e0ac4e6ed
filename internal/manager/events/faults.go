package events

import (
	"github.com/cuemby/warren/internal/reason"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nodeFaults adds an event for each fault of a node that has begun or ended.
func (w *recorder) nodeFaults(before, n *warrenv1.Node) {
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_NODE, "node", n.GetMeta().GetId(), nodeName(n))
	was, is := before.GetStatus().GetFaults(), n.GetStatus().GetFaults()
	for _, f := range was {
		if specs.SameFault(is, f) == nil {
			add("recovered", "has recovered: %s", reason.FaultEnded(f))
		}
	}
	for _, f := range is {
		if specs.SameFault(was, f) == nil {
			add("degraded", "is degraded: %s", reason.Fault(f, specs.FileSystemOf(n, f)))
		}
	}
}
