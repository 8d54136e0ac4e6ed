package events

import (
	"cmp"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// stackOf is like StackOf, but also knows the stacks of removed volumes, whose data the nodes delete later.
func (l *Log) stackOf(s state.Snapshot, c state.Change, e *warrenv1.Event) string {
	stack := StackOf(s, c, e)
	if stack == "" && e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_VOLUME && s.Volume(e.GetObjectId()) == nil {
		return l.lastStack(e.GetObjectId())
	}
	return stack
}

// StackOf returns the stack of the object that an event is about, or "". The change c has caused the
// event, and s is the state after it. The log stores the result, because the object may be removed,
// or its name may belong to another stack, when somebody reads the event.
func StackOf(s state.Snapshot, c state.Change, e *warrenv1.Event) string {
	switch e.GetObject() {
	case warrenv1.EventObject_EVENT_OBJECT_NODE:
		return ""
	case warrenv1.EventObject_EVENT_OBJECT_STACK:
		return e.GetObjectId()
	case warrenv1.EventObject_EVENT_OBJECT_TASK:
		return scope.StackOf(s.Service(e.GetServiceId()).GetSpec())
	}
	switch o := cmp.Or(c.After, c.Before).(type) {
	case *warrenv1.Service:
		return scope.StackOf(o.GetSpec())
	case *warrenv1.Schedule:
		return scope.StackOf(o.GetSpec())
	case *warrenv1.Network:
		return scope.StackOf(o.GetSpec())
	case *warrenv1.Secret:
		return scope.StackOf(o.GetSpec())
	case *warrenv1.Volume:
		return scope.StackOf(o.GetSpec())
	case *warrenv1.Image:
		return cmp.Or(o.GetStack(), scope.StackOfImage(o.GetMeta().GetId()))
	case *warrenv1.VolumeCopy, *warrenv1.Mirror:
		return scope.StackOf(s.Volume(e.GetObjectId()).GetSpec())
	}
	return ""
}

// lastStack returns the stack in the newest event about an object, or "".
func (l *Log) lastStack(id string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	for back := range uint64(len(l.ring)) {
		if e := l.ring[(l.next-1-back)%capacity]; e.GetObjectId() == id {
			return e.stack
		}
	}
	return ""
}
