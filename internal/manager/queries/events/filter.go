package events

import (
	"slices"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// minPrefix is the minimum length of an id's beginning. A shorter text could be a name, or the
// beginning of several ids.
const minPrefix = 6

// Wanted reports whether an event matches the filters and the end time `until` of a request. It
// does not check the request's start time.
func Wanted(e *warrenv1.Event, req *warrenv1.WatchEventsRequest) bool {
	if until := req.GetUntil(); until != nil && !e.GetTime().AsTime().Before(until.AsTime()) {
		return false
	}
	return matchesAny(req.GetObjects(), e.GetObject()) && matchesAny(req.GetActions(), e.GetAction()) && matchesAny(req.GetBy(), e.GetBy()) &&
		anyOf(req.GetServices(), func(ref string) bool { return named(ref, e.GetServiceId(), service(e)) }) &&
		anyOf(req.GetNodes(), func(ref string) bool { return named(ref, e.GetNodeId(), e.GetNodeName()) }) &&
		anyOf(req.GetTasks(), func(ref string) bool {
			return e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_TASK && named(ref, e.GetObjectId(), e.GetObjectName())
		})
}

// service returns the name of an event's service, or an empty string if the event does not concern
// a service. A service's name contains no dot. A task's name begins with the service's name and a
// dot.
func service(e *warrenv1.Event) string {
	if e.GetServiceId() == "" {
		return ""
	}
	name, _, _ := strings.Cut(e.GetObjectName(), ".")
	return name
}

// named reports whether ref is the name, the id or the beginning of the id of an object. If the
// event does not concern such an object, id is empty.
func named(ref, id, name string) bool {
	return id != "" && (ref == name || ref == id || len(ref) >= minPrefix && strings.HasPrefix(id, ref))
}

// matchesAny reports whether a list of wanted values contains a value. An empty list means that
// every value is wanted.
func matchesAny[T comparable](wanted []T, is T) bool {
	return len(wanted) == 0 || slices.Contains(wanted, is)
}

func anyOf(wanted []string, is func(string) bool) bool {
	return len(wanted) == 0 || slices.ContainsFunc(wanted, is)
}
