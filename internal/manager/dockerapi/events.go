package dockerapi

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/events"
	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var eventTypes = map[warrenv1.EventObject]events.Type{
	warrenv1.EventObject_EVENT_OBJECT_SERVICE: events.ServiceEventType,
	warrenv1.EventObject_EVENT_OBJECT_NODE:    events.NodeEventType,
	warrenv1.EventObject_EVENT_OBJECT_TASK:    events.ContainerEventType,
	warrenv1.EventObject_EVENT_OBJECT_NETWORK: events.NetworkEventType,
	warrenv1.EventObject_EVENT_OBJECT_SECRET:  events.SecretEventType,
	warrenv1.EventObject_EVENT_OBJECT_CONFIG:  events.ConfigEventType,
	warrenv1.EventObject_EVENT_OBJECT_VOLUME:  events.VolumeEventType,
}

// taskActions contains the events of a container for the events of its task.
var taskActions = map[string]events.Action{
	"running": events.ActionStart, "complete": events.ActionDie, "failed": events.ActionDie, "shutdown": events.ActionDie,
	"healthy": events.ActionHealthStatusHealthy, "unhealthy": events.ActionHealthStatusUnhealthy,
}

// updateStates contains what the attribute updatestate.new says after an event of a service.
var updateStates = map[string]string{
	"rollout-started": "updating", "rollout-resumed": "updating", "rollout-paused": "paused", "rollout-complete": "completed",
	"rollback-started": "rollback_started", "rollback-complete": "rollback_completed",
}

func (h *Handler) streamEvents(w http.ResponseWriter, r *http.Request) {
	f, err := readFilters(r, "config", "container", "daemon", "event", "image", "label", "network", "node", "plugin", "scope", "secret", "service", "type", "volume")
	if err != nil {
		fail(w, err)
		return
	}
	request := &warrenv1.WatchEventsRequest{}
	for name, to := range map[string]**timestamppb.Timestamp{"since": &request.Since, "until": &request.Until} {
		if text := r.URL.Query().Get(name); text != "" {
			at, err := unixTime(text)
			if err != nil {
				fail(w, problem(http.StatusBadRequest, "invalid value for %q: %v", name, err))
				return
			}
			*to = timestamppb.New(at)
		}
	}
	for object, kind := range eventTypes {
		if f.has("type", string(kind)) {
			request.Objects = append(request.Objects, object)
		}
	}
	stream, err := h.calls.events.WatchEvents(r.Context(), request)
	if err != nil {
		fail(w, err)
		return
	}
	defer stream.Close()
	messages, err := accepted(stream)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusOK)
	_ = http.NewResponseController(w).Flush()
	encoder := json.NewEncoder(w)
	for message, err := range messages {
		if err != nil {
			return
		}
		for _, e := range message.GetEvents() {
			if e.GetObject() == warrenv1.EventObject_EVENT_OBJECT_TASK && hidesNode(r.Context(), e.GetNodeId()) {
				continue
			}
			if event, ok := toEvent(e); ok && f.event(&event) {
				if encoder.Encode(event) != nil {
					return
				}
			}
		}
		_ = http.NewResponseController(w).Flush()
	}
}

// toEvent converts an event. It returns false for an event that Docker does not have.
func toEvent(e *warrenv1.Event) (events.Message, bool) {
	at := e.GetTime().AsTime()
	to := events.Message{
		Type: eventTypes[e.GetObject()], Scope: "swarm", Time: at.Unix(), TimeNano: at.UnixNano(),
		Actor: events.Actor{ID: e.GetObjectId(), Attributes: map[string]string{"name": e.GetObjectName()}},
	}
	switch e.GetAction() {
	case "created":
		to.Action = events.ActionCreate
	case "removed":
		to.Action = events.ActionRemove
	default:
		to.Action = events.ActionUpdate
	}
	switch e.GetObject() {
	case warrenv1.EventObject_EVENT_OBJECT_TASK:
		action, known := taskActions[e.GetAction()]
		to.Action, to.Scope, to.Actor.ID = action, "local", containerID(e.GetObjectId())
		to.Actor.Attributes["com.docker.swarm.task.id"] = e.GetObjectId()
		to.Actor.Attributes["com.docker.swarm.service.id"] = e.GetServiceId()
		to.Actor.Attributes["com.docker.swarm.service.name"] = e.GetObjectName()[:max(strings.LastIndex(e.GetObjectName(), "."), 0)]
		to.Actor.Attributes["com.docker.swarm.node.id"] = e.GetNodeId()
		return to, known
	case warrenv1.EventObject_EVENT_OBJECT_SERVICE:
		if state := updateStates[e.GetAction()]; state != "" {
			to.Actor.Attributes["updatestate.new"] = state
		}
	case warrenv1.EventObject_EVENT_OBJECT_NODE:
		switch e.GetAction() {
		case "ready", "down", "unknown", "disconnected":
			to.Actor.Attributes["state.new"] = e.GetAction()
		case "activated":
			to.Actor.Attributes["availability.new"] = "active"
		case "paused":
			to.Actor.Attributes["availability.new"] = "pause"
		case "drained":
			to.Actor.Attributes["availability.new"] = "drain"
		}
	}
	return to, true
}

// event reports whether an event meets the conditions. Those about an object apply to events of its
// type.
func (f filters) event(e *events.Message) bool {
	if !f.has("type", string(e.Type)) || !f.has("event", string(e.Action)) || !f.has("scope", e.Scope) || !f.labels("label", e.Actor.Attributes) {
		return false
	}
	for _, kind := range eventTypes {
		if len(f[string(kind)]) > 0 && (kind != e.Type || !f.prefix(string(kind), e.Actor.ID) && !f.has(string(kind), e.Actor.Attributes["name"])) {
			return false
		}
	}
	return true
}
