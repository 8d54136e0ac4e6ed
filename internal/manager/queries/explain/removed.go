package explain

import (
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Removed explains that a service was removed, and how to read its output, which nodes have kept. The
// argument ref is the name or id that the user has given.
func Removed(at state.Snapshot, service *warrenv1.KeptService, ref string, events []*warrenv1.Event, now time.Time) *warrenv1.ExplainResponse {
	h := sources{condition.New(at, now), events}.history()
	id, name := service.GetServiceId(), service.GetServiceName()
	h.addEvents(func(e *warrenv1.Event) bool { return e.GetServiceId() == id })
	return &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Id: id, Name: name, Wanted: "removed", Actual: "removed",
		Causes: []*warrenv1.Cause{{
			Message: "the service was removed: by a user, or because it was a job whose keep time was over",
			Remedy:  fmt.Sprintf("to see what it wrote, use `warrenctl logs %s`: the nodes keep its output for a day", ref),
		}},
		Happenings: h.list(),
	}
}
