package dockerapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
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

// taskActions contains the events of a container for the events of its task. The event
// die follows from the details: see containerEvents.
var taskActions = map[string]events.Action{
	"running": events.ActionStart, "child-killed": events.ActionOOM,
	"healthy": events.ActionHealthStatusHealthy, "unhealthy": events.ActionHealthStatusUnhealthy,
}

// updateStates contains what the attribute updatestate.new says after an event of a service.
var updateStates = map[string]string{
	"rollout-started": "updating", "rollout-resumed": "updating", "rollout-paused": "paused", "rollout-complete": "completed",
	"rollback-started": "rollback_started", "rollback-complete": "rollback_completed",
}

func (h *Handler) streamEvents(w http.ResponseWriter, r *http.Request) {
	f, err := readFilters(r, slices.Concat(actorFilters, []string{"event", "image", "label", "scope", "type"})...)
	if err != nil {
		fail(w, err)
		return
	}
	request := &warrenv1.WatchEventsRequest{Details: true}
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
			for _, event := range toEvents(e) {
				if f.event(&event) && encoder.Encode(forVersion(event, minorOf(r.Context()))) != nil {
					return
				}
			}
		}
		_ = http.NewResponseController(w).Flush()
	}
}

// forVersion adds the fields that the events of containers had before version 1.52. Programs that use
// docker-py read them.
func forVersion(e events.Message, minor int) any {
	if minor >= 52 || e.Type != events.ContainerEventType {
		return e
	}
	return struct {
		Status events.Action `json:"status"`
		ID     string        `json:"id"`
		From   string        `json:"from"`
		events.Message
	}{e.Action, e.Actor.ID, e.Actor.Attributes["image"], e}
}

// toEvents returns Docker's events for an event of Warren. A leader of an earlier version sends no
// details.
func toEvents(e *warrenv1.Event) []events.Message {
	at, details := e.GetTime().AsTime(), e.GetDetails()
	name, _ := shownName(e.GetObjectName(), details.GetLabels())
	to := events.Message{
		Type: eventTypes[e.GetObject()], Action: events.ActionUpdate, Scope: "swarm", Time: at.Unix(), TimeNano: at.UnixNano(),
		Actor: events.Actor{ID: e.GetObjectId(), Attributes: map[string]string{"name": name}},
	}
	switch e.GetAction() {
	case "created":
		to.Action = events.ActionCreate
	case "removed":
		to.Action = events.ActionRemove
	}
	switch to.Type {
	case events.ContainerEventType:
		return containerEvents(e, to)
	case events.NetworkEventType, events.SecretEventType, events.ConfigEventType:
		to.Actor.ID = objectID(string(to.Type), e.GetObjectName(), &warrenv1.Meta{CreatedAt: details.GetCreatedAt()})
	case events.VolumeEventType:
		to.Actor.ID, to.Scope = name, "local"
		if to.Action == events.ActionRemove {
			to.Action = events.ActionDestroy
		}
	case events.ServiceEventType:
		if state := updateStates[e.GetAction()]; state != "" {
			to.Actor.Attributes["updatestate.new"] = state
		}
	case events.NodeEventType:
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
	return []events.Message{to}
}

// containerEvents returns the events of a container for an event of its task. `base` has their type
// and time. One event of a task can stand for several starts and exits of its program.
func containerEvents(e *warrenv1.Event, base events.Message) (all []events.Message) {
	details := e.GetDetails()
	service, _, _ := strings.Cut(e.GetObjectName(), ".")
	task := &warrenv1.Task{
		Meta: &warrenv1.Meta{Id: e.GetObjectId()}, ServiceId: e.GetServiceId(), ServiceName: service,
		NodeId: e.GetNodeId(), Slot: details.GetSlot(),
	}
	base.Scope, base.Actor.ID = "local", containerID(e.GetObjectId())
	add := func(action events.Action) (attributes map[string]string) {
		attributes = containerLabels(task, details.GetContainerLabels(), details.GetLabels())
		attributes["name"], attributes["image"] = containerName(task), details.GetImage()
		if details == nil {
			attributes["name"] = e.GetObjectName() + "." + e.GetObjectId()
		}
		base.Action, base.Actor.Attributes = action, attributes
		all = append(all, base)
		return attributes
	}
	for _, ended := range details.GetEnded() {
		if ended.GetStartedAt() != nil {
			add(events.ActionStart)
		}
		if ended.GetOomKilled() {
			add(events.ActionOOM)
		}
		add(events.ActionDie)["exitCode"] = strconv.FormatUint(uint64(ended.GetCode()), 10)
	}
	if e.GetAction() == "lost" && len(details.GetEnded()) == 0 {
		add(events.ActionDie)["exitCode"] = strconv.Itoa(lostExitCode)
	}
	if action, known := taskActions[e.GetAction()]; known {
		add(action)
	}
	if details == nil && slices.Contains([]string{"restarted", "complete", "failed", "shutdown"}, e.GetAction()) {
		add(events.ActionDie)
	}
	return all
}

// actorFilters contains the filters that select events by the beginning of an id or a name. As in
// Docker, they apply to events of all types: service=web also selects the containers of web.
var actorFilters = []string{"config", "container", "daemon", "network", "node", "plugin", "secret", "service", "volume"}

// event reports whether an event meets the conditions (moby: daemon/events/filter.go).
func (f filters) event(e *events.Message) bool {
	attributes := e.Actor.Attributes
	kind, _, _ := strings.Cut(string(e.Action), ":") // health_status selects "health_status: healthy"
	usesImage := func(wanted string) bool {
		image := attributes["image"]
		return image != "" && (isImage(wanted, image) || isRepository(wanted, image))
	}
	return f.has("type", string(e.Type)) && f.has("event", string(e.Action), kind) && f.has("scope", e.Scope) &&
		f.labels("label", attributes) && f.any("image", usesImage) &&
		!slices.ContainsFunc(actorFilters, func(key string) bool { return !f.prefix(key, e.Actor.ID, attributes["name"]) })
}
