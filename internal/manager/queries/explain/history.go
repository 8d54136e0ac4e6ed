package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxEntries limits the number of entries in a history.
const maxEntries = 200

// routine contains the actions of events that occur for every task. A history lists these events
// only if there is room for them.
var routine = map[string]bool{
	"created": true, "assigned": true, "preparing": true, "starting": true, "running": true, "stopping": true, "shutdown": true, "healthy": true,
}

// nodeActions contains the actions of node events that affect the tasks on the node.
var nodeActions = map[string]bool{
	"ready": true, "unknown": true, "disconnected": true, "down": true, "removed": true,
	"drained": true, "drain-complete": true, "paused": true, "activated": true, "degraded": true, "recovered": true,
}

// incidentActions lists events of tasks that are also stored as incidents. If a task has such an
// incident, the history lists the incident and omits the event. The incident contains more
// information, and is available even if the event is no longer remembered.
var incidentActions = map[string]bool{"failed": true, "rejected": true, "unhealthy": true, "healthy": true, "restarted": true, "child-killed": true}

// history collects what happened, from the remembered events and from the state.
type history struct {
	sources
	// important entries are listed first, and the rest if there is room.
	important, rest []entry
	// seen has the events that are already listed, by object and action.
	seen map[string]bool
	// positions contains the position of each remembered event in the history. marks contains, for
	// each task, the steps that the task has completed according to these events.
	positions []time.Time
	marks     map[string][]mark
}

func (s sources) history() *history {
	h := &history{sources: s, seen: map[string]bool{}, marks: map[string][]mark{}}
	h.setPositions()
	return h
}

// add adds an entry to the history, unless the time of the entry is unknown.
func (h *history) add(at *timestamppb.Timestamp, object warrenv1.EventObject, name, who, format string, args ...any) {
	if at != nil {
		happening := &warrenv1.Happening{At: at, Object: object, ObjectName: name, By: who, Message: texts.ShortDigests(fmt.Sprintf(format, args...))}
		h.important = append(h.important, entry{happening, at.AsTime()})
	}
}

// addOfTask adds an entry for a task. The argument `at` is the time by the clock of the task's
// node.
func (h *history) addOfTask(t *warrenv1.Task, to step, at *timestamppb.Timestamp, format string, args ...any) {
	before := len(h.important)
	h.add(at, warrenv1.EventObject_EVENT_OBJECT_TASK, h.TaskName(t), "", format, args...)
	for i := range h.important[before:] {
		h.important[before+i].position = h.positionOf(t.GetMeta().GetId(), to, at.AsTime())
	}
}

// addEvents adds those events to the history for which the function `relevant` returns true.
func (h *history) addEvents(relevant func(*warrenv1.Event) bool) {
	for i, e := range h.events {
		if !relevant(e) {
			continue
		}
		added := entry{&warrenv1.Happening{At: e.GetTime(), Object: e.GetObject(), ObjectName: e.GetObjectName(), Message: e.GetMessage(), By: e.GetBy()}, h.positions[i]}
		h.seen[e.GetObjectId()+" "+e.GetAction()] = true
		if e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_TASK && routine[e.GetAction()] {
			h.rest = append(h.rest, added)
		} else {
			h.important = append(h.important, added)
		}
	}
}

// list returns the entries in order, each only once if it occurs many times. If there are more than
// maxEntries, it keeps the newest of the important entries, and then the newest of the rest if there
// is room.
func (h *history) list() []*warrenv1.Happening {
	order := func(a, b entry) int { return a.position.Compare(b.position) }
	newest := func(all []entry, n int) []entry {
		slices.SortStableFunc(all, order)
		all = h.joinEqual(all)
		return all[max(0, len(all)-n):]
	}
	all := slices.Clone(newest(h.important, maxEntries))
	all = append(all, newest(h.rest, maxEntries-len(all))...)
	slices.SortStableFunc(all, order)
	listed := make([]*warrenv1.Happening, 0, len(all))
	for _, e := range all {
		listed = append(listed, e.Happening)
	}
	return listed
}

// manyTimes is how often the same entry occurs until the history lists it only once. A few equal
// entries are more useful where they belong: between the other entries.
const manyTimes = 3

// joinEqual lists an entry that occurs many times only once, at its last time, with the number of
// times. A task that fails again and again would otherwise fill the history. The entries must be
// in order.
func (h *history) joinEqual(all []entry) []entry {
	type line struct {
		object            warrenv1.EventObject
		name, message, by string
	}
	lineOf := func(e entry) line { return line{e.GetObject(), e.GetObjectName(), e.GetMessage(), e.GetBy()} }
	times := map[line][]entry{}
	for _, e := range all {
		times[lineOf(e)] = append(times[lineOf(e)], e)
	}
	joined := make([]entry, 0, len(times))
	for _, e := range all {
		equal := times[lineOf(e)]
		switch {
		case len(equal) < manyTimes:
			joined = append(joined, e)
		case e.Happening == equal[len(equal)-1].Happening:
			e.Happening = proto.CloneOf(e.Happening)
			e.Message += fmt.Sprintf(" (%d times since %s)", len(equal), h.Time(equal[0].GetAt()))
			joined = append(joined, e)
		}
	}
	return joined
}

// serviceHistory returns what happened to a service, its tasks and their nodes.
func (s sources) serviceHistory(service *warrenv1.Service) []*warrenv1.Happening {
	h := s.history()
	id, name := service.GetMeta().GetId(), service.GetSpec().GetName()
	tasks := slices.Collect(s.TasksByService(id))
	nodes := map[string]bool{}
	for _, t := range tasks {
		nodes[t.GetNodeId()] = true
	}
	created := service.GetMeta().GetCreatedAt().AsTime()
	h.addEvents(func(e *warrenv1.Event) bool {
		switch e.GetObject() {
		case warrenv1.EventObject_EVENT_OBJECT_SERVICE:
			return e.GetObjectId() == id
		case warrenv1.EventObject_EVENT_OBJECT_TASK:
			// The events of deleted tasks are found by the names of the tasks. An earlier service
			// may have had the same name, so events from before this service was created are
			// ignored.
			return strings.HasPrefix(e.GetObjectName(), name+".") && !e.GetTime().AsTime().Before(created) && !s.hasIncident(e)
		case warrenv1.EventObject_EVENT_OBJECT_NODE:
			return nodes[e.GetObjectId()] && nodeActions[e.GetAction()] && !e.GetTime().AsTime().Before(created)
		}
		return false
	})
	h.addSpec(service)
	for _, t := range tasks {
		h.addIncidents(t)
	}
	for node := range nodes {
		h.addNodeState(node)
	}
	return h.list()
}

// taskHistory returns what happened to a task, its node, earlier tasks of its slot, and its
// service's template.
func (s sources) taskHistory(t *warrenv1.Task) []*warrenv1.Happening {
	h := s.history()
	name := s.TaskName(t)
	created := t.GetMeta().GetCreatedAt().AsTime()
	h.addEvents(func(e *warrenv1.Event) bool {
		switch e.GetObject() {
		case warrenv1.EventObject_EVENT_OBJECT_TASK:
			return (e.GetObjectId() == t.GetMeta().GetId() || e.GetObjectName() == name && !routine[e.GetAction()] && e.GetTime().AsTime().Before(created)) && !s.hasIncident(e)
		case warrenv1.EventObject_EVENT_OBJECT_NODE:
			return e.GetObjectId() == t.GetNodeId() && nodeActions[e.GetAction()] && !e.GetTime().AsTime().Before(created)
		case warrenv1.EventObject_EVENT_OBJECT_SERVICE:
			return e.GetObjectId() == t.GetServiceId()
		}
		return false
	})
	if service := s.Service(t.GetServiceId()); service != nil {
		h.addSpec(service)
	}
	h.addIncidents(t)
	in := slot.At(s.Snapshot, t.GetServiceId(), slot.KeyOf(t))
	for _, before := range in.Ended {
		if before.GetMeta().GetId() != t.GetMeta().GetId() && !before.GetMeta().GetCreatedAt().AsTime().After(created) {
			h.addIncidents(before)
		}
	}
	h.addNodeState(t.GetNodeId())
	if !h.seen[t.GetMeta().GetId()+" created"] {
		h.add(t.GetMeta().GetCreatedAt(), warrenv1.EventObject_EVENT_OBJECT_TASK, name, "", "task %s created", name)
	}
	return h.list()
}

// nodeHistory returns what happened to a node and to the tasks on it.
func (s sources) nodeHistory(n *warrenv1.Node) []*warrenv1.Happening {
	h := s.history()
	id := n.GetMeta().GetId()
	on := map[string]bool{}
	for t := range s.TasksByNode(id) {
		on[t.GetMeta().GetId()] = true
	}
	h.addEvents(func(e *warrenv1.Event) bool {
		switch e.GetObject() {
		case warrenv1.EventObject_EVENT_OBJECT_NODE:
			return e.GetObjectId() == id
		case warrenv1.EventObject_EVENT_OBJECT_TASK:
			return on[e.GetObjectId()] && !s.hasIncident(e)
		}
		return false
	})
	for t := range s.TasksByNode(id) {
		h.addIncidents(t)
	}
	h.addNodeState(id)
	if !h.seen[id+" created"] {
		h.add(n.GetMeta().GetCreatedAt(), warrenv1.EventObject_EVENT_OBJECT_NODE, s.NodeName(id), "", "node %s joined the cluster", s.NodeName(id))
	}
	return h.list()
}

// hasIncident reports whether an incident of the task contains more information than the event.
func (s sources) hasIncident(e *warrenv1.Event) bool {
	if !incidentActions[e.GetAction()] {
		return false
	}
	incidents := s.Task(e.GetObjectId()).GetStatus().GetIncidents()
	// Allow a difference of one minute, because the clocks of nodes and managers may differ a
	// little.
	return len(incidents) > 0 && !e.GetTime().AsTime().Before(incidents[0].GetAt().AsTime().Add(-time.Minute))
}

// addSpec adds an entry for each revision of a service, with the user who wrote it, and an entry
// for the service's latest rollout. It adds no entry if a remembered event already says the same.
func (h *history) addSpec(service *warrenv1.Service) {
	const object = warrenv1.EventObject_EVENT_OBJECT_SERVICE
	id, name := service.GetMeta().GetId(), service.GetSpec().GetName()
	for r := range h.Revisions(id) {
		if h.hasWrite(id, r.GetMeta().GetCreatedAt().AsTime()) {
			continue
		}
		h.add(r.GetMeta().GetCreatedAt(), object, name, r.GetWrittenBy(), "service %s was given revision %d: %s", name, r.GetNumber(), r.GetTask().GetContainer().GetImage())
	}
	r := service.GetRollout()
	if r.GetFrom() == 0 || h.hasRollout(id, r.GetStartedAt().AsTime()) { // a restore has no old revision
		return
	}
	h.add(r.GetStartedAt(), object, name, "", "service %s is rolled out from revision %d to %d", name, r.GetFrom(), r.GetTo())
	if r.GetSince().AsTime().After(r.GetStartedAt().AsTime()) {
		h.add(r.GetSince(), object, name, "", "its rollout to revision %d is %s%s", r.GetTo(), texts.Enum(r.GetState()), reasonSuffix(r.GetMessage()))
	}
}

// hasWrite reports whether there is a remembered event about a write of a service's spec at the
// given time. A revision has the time of the write that created it.
func (h *history) hasWrite(id string, at time.Time) bool {
	return slices.ContainsFunc(h.events, func(e *warrenv1.Event) bool {
		return e.GetObjectId() == id && (e.GetAction() == "created" || e.GetAction() == "updated") && e.GetTime().AsTime().Equal(at)
	})
}

// hasRollout reports whether there is a remembered event about a rollout that started at the given
// time or later.
func (h *history) hasRollout(id string, at time.Time) bool {
	return slices.ContainsFunc(h.events, func(e *warrenv1.Event) bool {
		return e.GetObjectId() == id && (e.GetAction() == "rollout-started" || e.GetAction() == "rollback-started") && !e.GetTime().AsTime().Before(at)
	})
}

// addIncidents adds to the history what happened to a task on its node. If the task waits for a
// node, addIncidents also adds the reason.
func (h *history) addIncidents(t *warrenv1.Task) {
	const object = warrenv1.EventObject_EVENT_OBJECT_TASK
	name, id, status := h.TaskName(t), t.GetMeta().GetId(), t.GetStatus()
	for _, i := range status.GetIncidents() {
		h.addOfTask(t, stepOf(i), i.GetAt(), "task %s %s on node %s%s", name, incidentWords(i.GetKind()), h.NodeName(t.GetNodeId()), reasonSuffix(oneLine(reason.OfIncident(i).GetText())))
	}
	if exit := status.GetExit(); exit != nil && len(status.GetIncidents()) == 0 && condition.EndedByItself(status.GetState()) && !h.seen[id+" "+texts.Enum(status.GetState())] {
		h.addOfTask(t, step{status.GetAttempt(), stageExit}, cmp.Or(exit.GetAt(), status.GetSince()), "task %s ended on node %s%s%s", name, h.NodeName(t.GetNodeId()),
			reasonSuffix(status.GetError()), reasonSuffix(oneLine(texts.LastLine(exit.GetLastOutput()))))
	}
	if lifecycle.Wanted(t) && slot.Unassigned(t) && status.GetMessage() != "" && !h.seen[id+" waiting"] {
		h.add(status.GetSince(), object, name, "", "task %s waits%s", name, reason.AfterWaits(status.GetMessage()))
	}
}

// incidentWords describes a kind of incident.
func incidentWords(kind warrenv1.IncidentKind) string {
	switch kind {
	case warrenv1.IncidentKind_INCIDENT_KIND_EXIT:
		return "ended"
	case warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY:
		return "became unhealthy"
	case warrenv1.IncidentKind_INCIDENT_KIND_HEALTHY:
		return "became healthy"
	case warrenv1.IncidentKind_INCIDENT_KIND_REJECTED:
		return "could not be started"
	case warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED:
		return "lost a process"
	case warrenv1.IncidentKind_INCIDENT_KIND_PRE_STOP_FAILED:
		return "was stopped all the same"
	}
	return "had an incident" // a kind that only later versions know
}

// oneLine joins the lines of a text.
func oneLine(text string) string {
	const maxBytes = 300
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
	return texts.Shorten(strings.TrimSpace(strings.Join(lines, " | ")), maxBytes)
}

func reasonSuffix(text string) string { return texts.WithPrefix(": ", text) }

// addNodeState adds an entry that says since when a node is not ready. It adds nothing if a
// remembered event already says this.
func (h *history) addNodeState(id string) {
	n := h.Node(id)
	if n == nil {
		return
	}
	state := n.GetStatus().GetState()
	if action := texts.Enum(state); state != warrenv1.NodeState_NODE_STATE_READY && state != warrenv1.NodeState_NODE_STATE_UNSPECIFIED && !h.seen[id+" "+action] {
		h.add(n.GetStatus().GetSince(), warrenv1.EventObject_EVENT_OBJECT_NODE, h.NodeName(id), "", "node %s is %s%s", h.NodeName(id), action, reasonSuffix(n.GetStatus().GetMessage()))
	}
}
