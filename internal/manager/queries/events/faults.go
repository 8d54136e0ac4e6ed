package events

import (
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nodeFaults adds one event for the faults of a node that have ended, and one for those that have begun.
// Clients treat events with the same index, object and action as duplicates.
func (w *recorder) nodeFaults(before, n *warrenv1.Node) {
	was, is := before.GetStatus().GetFaults(), n.GetStatus().GetFaults()
	var ended, begun []string
	for _, f := range was {
		if specs.SameFault(is, f) == nil {
			ended = append(ended, reason.FaultEnded(f))
		}
	}
	for _, f := range is {
		if specs.SameFault(was, f) == nil {
			begun = append(begun, reason.Fault(f, specs.FileSystemOf(n, f)))
		}
	}
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_NODE, "node", n.GetMeta().GetId(), nodeName(n))
	if len(ended) > 0 {
		add("recovered", "has recovered: %s", strings.Join(ended, "; "))
	}
	if len(begun) > 0 {
		add("degraded", "is degraded: %s", strings.Join(begun, "; "))
	}
}
