package events

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// From returns the events of a change, or none if the change does not interest users. s is the
// state after the change. If the change is a removal that contains no time, the event gets the time
// `now`. For other changes, the changed object contains the time.
func From(s state.Snapshot, c state.Change, now time.Time) []*warrenv1.Event {
	w := recorder{snapshot: s, by: c.By}
	if c.After != nil {
		w.index, w.time = c.After.GetMeta().GetVersion(), c.After.GetMeta().GetUpdatedAt()
	} else {
		w.index, w.time = s.Index(), cmp.Or(c.At, timestamppb.New(now))
	}
	for _, record := range kinds {
		if record(&w, c) {
			break
		}
	}
	return w.events
}

// kinds contains a function for each kind of objects that has events. It adds the events of a
// change, and reports whether the changed object is of its kind.
var kinds = []func(*recorder, state.Change) bool{
	eventsOf((*recorder).cluster),
	eventsOf((*recorder).node),
	eventsOf((*recorder).service),
	eventsOf((*recorder).task),
	eventsOf((*recorder).secret),
	eventsOf((*recorder).volumeCopy),
	eventsOf((*recorder).mirror),
	eventsOf((*recorder).stack),
	eventsOf((*recorder).deploy),
	eventsOf((*recorder).schedule),
	eventsOf((*recorder).manager),
	eventsOf((*recorder).authority),
	eventsOf((*recorder).user),
	eventsOf((*recorder).image),
	eventsOf((*recorder).address),
	simpleEvents[*warrenv1.Network](warrenv1.EventObject_EVENT_OBJECT_NETWORK, "network"),
	simpleEvents[*warrenv1.Volume](warrenv1.EventObject_EVENT_OBJECT_VOLUME, "volume"),
}

func eventsOf[T state.Object](add func(w *recorder, before, now T, removed bool)) func(*recorder, state.Change) bool {
	return func(w *recorder, c state.Change) bool {
		now, is := cmp.Or(c.After, c.Before).(T)
		if is {
			before, _ := c.Before.(T)
			add(w, before, now, c.After == nil)
		}
		return is
	}
}

// simpleEvents is for objects that users create, update and remove, and that have no other events.
func simpleEvents[T interface {
	state.Object
	GetSpec() S
}, S interface {
	proto.Message
	GetName() string
}](kind warrenv1.EventObject, what string) func(*recorder, state.Change) bool {
	return eventsOf(func(w *recorder, before, now T, removed bool) {
		add := w.about(kind, what, now.GetMeta().GetId(), now.GetSpec().GetName())
		switch {
		case removed:
			add("removed", "removed")
		case before.GetMeta() == nil:
			add("created", "created")
		case !proto.Equal(before.GetSpec(), now.GetSpec()): // if the spec is the same, a service has only started to use the object
			add("updated", "updated")
		}
	})
}

// recorder collects the events of one change.
type recorder struct {
	snapshot state.Snapshot
	index    uint64
	time     *timestamppb.Timestamp
	by       string // the user who made the change, if known
	events   []*warrenv1.Event
}

// about returns a function that adds events of one object. The events' messages begin with the
// object's kind and name.
func (w *recorder) about(kind warrenv1.EventObject, what, id, name string) func(action, format string, args ...any) {
	return func(action, format string, args ...any) {
		e := &warrenv1.Event{
			Index: w.index, Time: w.time, Object: kind, ObjectId: id, ObjectName: name,
			Action: action, Message: what + " " + name + " " + texts.ShortDigests(fmt.Sprintf(format, args...)), By: w.by,
		}
		switch kind {
		case warrenv1.EventObject_EVENT_OBJECT_SERVICE:
			e.ServiceId = id
		case warrenv1.EventObject_EVENT_OBJECT_NODE:
			e.NodeId, e.NodeName = id, name
		}
		w.events = append(w.events, e)
	}
}

func (w *recorder) image(before, i *warrenv1.Image, removed bool) {
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_IMAGE, "image", i.GetMeta().GetId(), i.GetMeta().GetId())
	switch {
	case removed:
		add("removed", "removed")
	case before.GetDigest() != i.GetDigest():
		add("pushed", "pushed: %s", i.GetDigest())
	}
}

func (w *recorder) cluster(before, c *warrenv1.Cluster, removed bool) {
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_CLUSTER, "cluster", c.GetMeta().GetId(), c.GetSpec().GetName())
	switch {
	case removed:
	case before == nil:
		add("created", "created")
	case !proto.Equal(before.GetSpec(), c.GetSpec()): // managers write the data format, too
		add("updated", "updated")
	default:
		w.webKeys(before.GetWebKeys(), c.GetWebKeys())
	}
}

// webKeys adds events for the nodes that may have the private keys of routes now, or may not have
// them any more.
func (w *recorder) webKeys(before, now *warrenv1.WebKeys) {
	for _, changed := range []struct {
		of, without []string
		says        string
	}{
		{now.GetNodes(), before.GetNodes(), "may have the keys of routes"},
		{before.GetNodes(), now.GetNodes(), "may no longer have the keys of routes"},
	} {
		for _, id := range changed.of {
			if n := w.snapshot.Node(id); n != nil && !slices.Contains(changed.without, id) {
				w.about(warrenv1.EventObject_EVENT_OBJECT_NODE, "node", id, nodeName(n))("updated", "%s", changed.says)
			}
		}
	}
}

func (w *recorder) node(before, n *warrenv1.Node, removed bool) {
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_NODE, "node", n.GetMeta().GetId(), nodeName(n))
	if removed {
		add("removed", "removed")
		return
	}
	if before == nil {
		add("created", "joined the cluster")
	}
	if state := n.GetStatus().GetState(); state != before.GetStatus().GetState() {
		if action := word(state.String(), "NODE_STATE_"); action != "" {
			add(action, "is %s%s", action, because(n.GetStatus().GetMessage()))
		}
		if state == warrenv1.NodeState_NODE_STATE_DOWN {
			w.nodeLossWaits(n)
		}
	}
	w.nodeFaults(before, n)
	w.heldAddresses(before, n)
	if before == nil || proto.Equal(n.GetSpec(), before.GetSpec()) {
		return
	}
	w.by = cmp.Or(w.by, n.GetWrittenBy())
	if now := availability(n); now != availability(before) {
		switch now {
		case warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE:
			add("activated", "takes tasks again")
		case warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE:
			add("paused", "takes no new tasks")
		case warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
			add("drained", "is being drained%s", until(n))
			if !w.hasTasks(n) {
				add("drain-complete", "is drained: it has no tasks")
			}
		}
	} else {
		add("updated", "updated")
	}
}

// until(node) returns a text that says when a drain stops the tasks that are left on the node. The
// text is empty if the drain has no deadline.
func until(n *warrenv1.Node) string {
	if n.GetSpec().GetDrainDeadline() == nil {
		return ""
	}
	return "; tasks that are left at " + texts.Time(n.GetSpec().GetDrainDeadline().AsTime()) + " are stopped"
}

// hasTasks reports whether a node has tasks that have not ended.
func (w *recorder) hasTasks(n *warrenv1.Node) bool {
	for t := range w.snapshot.TasksByNode(n.GetMeta().GetId()) {
		if !lifecycle.Ended(t.GetStatus().GetState()) {
			return true
		}
	}
	return false
}

// nodeLossWaits adds events for the tasks that wait for a node that is down. The node's other tasks
// are lost.
func (w *recorder) nodeLossWaits(n *warrenv1.Node) {
	for t := range w.snapshot.TasksByNode(n.GetMeta().GetId()) {
		since := n.GetStatus().GetSince().AsTime()
		wait := stopping.ForTask(w.snapshot, t, since).MayReplace(t, n)
		if wait == nil || w.awaitsTakeover(t) {
			continue
		}
		limit := ""
		if !wait.Until.IsZero() {
			limit = fmt.Sprintf(", for at most %v", wait.Until.Sub(since))
		}
		w.aboutTask(t)("waiting", "waits for node %s to come back%s", nodeName(n), limit)
	}
}

func nodeName(n *warrenv1.Node) string {
	return cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId())
}

// secret adds the events of a secret or a config. They never contain the value.
func (w *recorder) secret(before, s *warrenv1.Secret, removed bool) {
	if kind := s.GetSpec().GetKind(); kind == warrenv1.SecretKind_SECRET_KIND_SHARED_FILE || kind == specs.FilesKind {
		return // users do not see these files
	}
	object := warrenv1.EventObject_EVENT_OBJECT_SECRET
	if s.GetSpec().GetKind() == warrenv1.SecretKind_SECRET_KIND_CONFIG {
		object = warrenv1.EventObject_EVENT_OBJECT_CONFIG
	}
	add := w.about(object, specs.SecretKindName(s.GetSpec().GetKind()), s.GetMeta().GetId(), s.GetSpec().GetName())
	switch version := specs.CurrentVersion(s).GetNumber(); {
	case removed:
		add("removed", "removed")
	case before == nil:
		add("created", "created")
	case version != specs.CurrentVersion(before).GetNumber() && s.GetSpec().GetKind() == warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN:
		add("updated", "updated")
	case version != specs.CurrentVersion(before).GetNumber():
		add("updated", "updated to version %d", version)
	case !proto.Equal(before.GetSpec(), s.GetSpec()): // if the spec is the same, a service has only started to use the secret
		add("updated", "updated")
	}
}

// deletedWith returns the sorted names of the volumes that the removal of a stack deletes.
func (w *recorder) deletedWith(s *warrenv1.Stack) (names []string) {
	for v := range w.snapshot.Volumes() {
		spec := v.GetSpec()
		if s.GetRemovingVolumes() && spec.GetLabels()[specs.StackLabel] == s.GetMeta().GetId() && spec.GetFolder() == nil {
			names = append(names, spec.GetName())
		}
	}
	slices.Sort(names)
	return names
}

func (w *recorder) stack(before, s *warrenv1.Stack, removed bool) {
	name := s.GetMeta().GetId()
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_STACK, "stack", name, name)
	deploy := w.snapshot.StackDeploy(name, s.GetDeploy())
	switch {
	case removed:
		add("removed", "removed")
	case s.GetRemoving() && !before.GetRemoving():
		add("removing", "is being removed%s", texts.WithPrefix(", with the data of these volumes: ", strings.Join(w.deletedWith(s), ", ")))
	case before == nil:
		add("created", "created")
	case s.GetRestore().GetCommitted() && !before.GetRestore().GetCommitted():
		add("updated", "restored from a backup: %s", restoredParts(before, s))
	case before.GetRestore() != nil && !before.GetRestore().GetCommitted() && s.GetRestore() == nil:
		add("updated", "keeps its data, because a restore was canceled or has failed")
	case s.GetDeploy() == before.GetDeploy():
	case deploy.GetRollbackOf() != 0:
		add("rolled-back", "rolled back to deploy %d", deploy.GetRollbackOf())
	default:
		add("updated", "updated by deploy %d", s.GetDeploy())
	}
	w.follow(name, before.GetFollow(), s.GetFollow())
}

// restoredParts says what the restore of a stack replaces.
func restoredParts(before, s *warrenv1.Stack) string {
	if s.GetDeploy() != before.GetDeploy() {
		return fmt.Sprintf("its data, and its services as deploy %d", s.GetDeploy())
	}
	if targets := s.GetRestore().GetTargets(); !s.GetRestore().GetWholeStack() && len(targets) > 0 {
		return "volume " + targets[0].GetData().GetVolume().GetSpec().GetName()
	}
	return "its data"
}

// deploy adds an event for each service with which a deploy of a stack has failed.
func (w *recorder) deploy(before, d *warrenv1.StackDeploy, removed bool) {
	if removed {
		return
	}
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_STACK, "stack", d.GetStack(), d.GetStack())
	for _, f := range d.GetFailures()[min(len(before.GetFailures()), len(d.GetFailures())):] {
		add("failed", "failed with deploy %d: %s: %s", d.GetNumber(), f.GetService(), f.GetMessage())
	}
}

// volumeCopy adds the events of the data that a volume has on one node.
func (w *recorder) volumeCopy(before, c *warrenv1.VolumeCopy, removed bool) {
	node := cmp.Or(w.snapshot.Hostname(c.GetNodeId()), c.GetNodeId())
	add := func(action, format string, args ...any) {
		w.about(warrenv1.EventObject_EVENT_OBJECT_VOLUME, "volume", c.GetVolumeId(), c.GetVolumeName())(action, format, args...)
		e := w.events[len(w.events)-1]
		e.NodeId, e.NodeName = c.GetNodeId(), node
	}
	switch {
	case !removed && c.GetUnknown() != nil && before == nil:
		add("found", "was found on node %s: the cluster does not know it, so tasks use it only after `warrenctl volume adopt %s`", node, c.GetVolumeName())
	case !removed && c.GetStored() && !before.GetStored():
		add("stored", "is stored on node %s", node)
	case c.GetSuperseded() && !before.GetSuperseded() && w.snapshot.Mirror(c.GetVolumeId()) != nil: // see the event `converted`
	case c.GetSuperseded() && !before.GetSuperseded():
		add("superseded", "was restored on another node: no task uses its old copy on node %s again", node)
	case !removed || !c.GetStored():
	case c.GetDeleting() && w.snapshot.Volume(c.GetVolumeId()).GetSpec().GetMirrored():
		add("data-deleted", "no longer has a plain copy on node %s", node)
	case c.GetDeleting():
		add("data-deleted", "was deleted from node %s", node)
	case w.snapshot.Node(c.GetNodeId()) == nil:
		add("data-lost", "lost its data on node %s, which was removed from the cluster", node)
	default:
		add("data-lost", "lost its data on node %s: somebody has deleted its folder there", node)
	}
}

func availability(n *warrenv1.Node) warrenv1.NodeAvailability {
	return cmp.Or(n.GetSpec().GetAvailability(), warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE)
}

func (w *recorder) service(before, s *warrenv1.Service, removed bool) {
	what := "service"
	if specs.IsJob(s.GetSpec()) {
		what = "job"
	}
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_SERVICE, what, s.GetMeta().GetId(), s.GetSpec().GetName())
	if removed {
		add("removed", "removed")
		return
	}
	// After a failed rollout, Warren itself restores the earlier spec, so no user has made this
	// change.
	if !proto.Equal(s.GetSpec(), before.GetSpec()) && !returned(before, s) {
		w.by = cmp.Or(w.by, s.GetWrittenBy())
	}
	switch {
	case before == nil:
		add("created", "created: %s, %s", s.GetSpec().GetTask().GetContainer().GetImage(), size(s))
	case s.GetRemoving() && !before.GetRemoving():
		add("removing", "is being removed")
	case restored(before, s):
		w.by = cmp.Or(w.by, s.GetWrittenBy())
		add("updated", "restored from a backup, as revision %d", s.GetRevision())
	case returned(before, s): // the function rollout adds the event
	case s.GetRevision() != before.GetRevision() && s.GetRevision() <= max(before.GetLastRevision(), before.GetRevision()):
		add("updated", "updated, back to revision %d", s.GetRevision())
	case s.GetRevision() != before.GetRevision():
		add("updated", "updated to revision %d", s.GetRevision())
	case replicas(s) != replicas(before):
		add("scaled", "scaled from %d to %d", replicas(before), replicas(s))
	case !proto.Equal(s.GetSpec(), before.GetSpec()):
		add("updated", "updated")
	}
	switch was, is := before.GetMaintenance(), s.GetMaintenance(); {
	case was == nil && is != nil:
		add("maintenance-started", "shows its maintenance page")
	case was != nil && is == nil:
		add("maintenance-ended", "no longer shows its maintenance page")
	case !proto.Equal(was, is):
		add("updated", "shows another maintenance page")
	}
	w.rollout(add, before, s)
	w.jobRun(add, before.GetJob(), s.GetJob())
}

func replicas(s *warrenv1.Service) uint32 { return specs.Replicas(s.GetSpec()) }

func size(s *warrenv1.Service) string {
	switch {
	case s.GetSpec().GetReplicatedJob() != nil:
		return texts.Plural(replicas(s), "task")
	case specs.IsGlobal(s.GetSpec()):
		return "on every node"
	case replicas(s) == 1:
		return "1 replica"
	}
	return fmt.Sprintf("%d replicas", replicas(s))
}

// aboutTask returns a function that adds an event of a task.
func (w *recorder) aboutTask(t *warrenv1.Task) func(action, format string, args ...any) {
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_TASK, "task", t.GetMeta().GetId(), lifecycle.Name(t, w.hostname(t)))
	return func(action, format string, args ...any) {
		add(action, format, args...)
		e := w.events[len(w.events)-1]
		e.ServiceId, e.NodeId, e.NodeName, e.Attempt = t.GetServiceId(), t.GetNodeId(), w.hostname(t), t.GetStatus().GetAttempt()
	}
}

func (w *recorder) hostname(t *warrenv1.Task) string {
	return cmp.Or(w.snapshot.Hostname(t.GetNodeId()), t.GetNodeId())
}

func (w *recorder) task(before, t *warrenv1.Task, removed bool) {
	if removed {
		return // a task's record is deleted with the slot's history
	}
	add := w.aboutTask(t)
	if before == nil {
		add("created", "created%s", w.replaced(t))
	}
	if t.GetDisplaced() && !before.GetDisplaced() {
		add("displaced", "is being moved to balance its service%s", w.whyMoved(t))
	}
	if before.GetDisplaced() && !t.GetDisplaced() {
		add("move-canceled", "stays on node %s%s", w.hostname(t), because(t.GetMove().GetFailure()))
	}
	if pending(t) && t.GetStatus().GetMessage() != "" && before.GetStatus().GetMessage() == "" {
		add("waiting", "waits%s", reason.AfterWaits(t.GetStatus().GetMessage())) // once: numbers change every second
	}
	w.progress(add, before.GetStatus(), t)
	w.health(add, before.GetStatus(), t.GetStatus())
	if killed := lastKill(t.GetStatus()); killed != nil && !proto.Equal(killed.GetAt(), lastKill(before.GetStatus()).GetAt()) {
		add("child-killed", "lost a process%s", because(killed.GetMessage()))
	}
	w.drained(before, t)
}

func pending(t *warrenv1.Task) bool {
	return lifecycle.Wanted(t) && t.GetStatus().GetState() <= warrenv1.TaskState_TASK_STATE_PENDING
}

// progress adds events if a task has a new state or attempt.
func (w *recorder) progress(add func(action, format string, args ...any), was *warrenv1.TaskStatus, t *warrenv1.Task) {
	now, node := t.GetStatus(), w.hostname(t)
	if now.GetState() == was.GetState() && now.GetAttempt() == was.GetAttempt() {
		return
	}
	if was.GetAttempt() > 0 && now.GetAttempt() > was.GetAttempt() {
		add("restarted", "restarts, attempt %d%s", now.GetAttempt(), because(now.GetError()))
		if now.GetState() == warrenv1.TaskState_TASK_STATE_STARTING {
			return // the event of a restart also describes the new state
		}
	}
	switch now.GetState() {
	case warrenv1.TaskState_TASK_STATE_UNSPECIFIED, warrenv1.TaskState_TASK_STATE_PENDING:
	case warrenv1.TaskState_TASK_STATE_ASSIGNED:
		add("assigned", "assigned to node %s%s", node, because(now.GetMessage()))
	case warrenv1.TaskState_TASK_STATE_RUNNING:
		add("running", "is running on node %s", node)
	case warrenv1.TaskState_TASK_STATE_STOPPING:
		add("stopping", "is stopping%s", w.unwanted(t)) // any error is from an earlier attempt
	case warrenv1.TaskState_TASK_STATE_SHUTDOWN:
		why := ""
		if was.GetState() != warrenv1.TaskState_TASK_STATE_STOPPING {
			why = w.unwanted(t)
		}
		add("shutdown", "was shut down%s", why)
	case warrenv1.TaskState_TASK_STATE_COMPLETE:
		add("complete", "completed")
	case warrenv1.TaskState_TASK_STATE_LOST:
		add("lost", "lost%s", because(cmp.Or(now.GetError(), "node "+node+" is gone")))
	default:
		action := word(now.GetState().String(), "TASK_STATE_")
		verb := "is " + action
		if lifecycle.Ended(now.GetState()) { // failed, rejected
			verb = action
		}
		add(action, "%s%s", verb, because(reason.WithoutContainer(now.GetError())))
	}
}

// health adds an event if a task became healthy or unhealthy. Each attempt starts without a health
// state.
func (w *recorder) health(add func(action, format string, args ...any), was, now *warrenv1.TaskStatus) {
	if now.GetHealth().GetState() == was.GetHealth().GetState() || now.GetState() != warrenv1.TaskState_TASK_STATE_RUNNING {
		return
	}
	switch now.GetHealth().GetState() {
	case warrenv1.HealthState_HEALTH_STATE_UNHEALTHY:
		output, _, _ := strings.Cut(strings.TrimSpace(now.GetHealth().GetOutput()), "\n")
		add("unhealthy", "is unhealthy%s", because(output))
	case warrenv1.HealthState_HEALTH_STATE_HEALTHY:
		add("healthy", "is healthy")
	}
}

// lastKill returns the last incident in which the kernel killed processes of a task because of a
// lack of memory, but not the task's program. It returns nil if there is none.
func lastKill(s *warrenv1.TaskStatus) *warrenv1.Incident {
	for _, i := range slices.Backward(s.GetIncidents()) {
		if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED {
			return i
		}
	}
	return nil
}

// drained adds an event if the last task of a drained node has ended.
func (w *recorder) drained(before, t *warrenv1.Task) {
	n := w.snapshot.Node(t.GetNodeId())
	if n == nil || availability(n) != warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN ||
		!lifecycle.Ended(t.GetStatus().GetState()) || lifecycle.Ended(before.GetStatus().GetState()) {
		return
	}
	// If several tasks ended in one commit, the last of them adds the event.
	for other := range w.snapshot.TasksByNode(t.GetNodeId()) {
		if !lifecycle.Ended(other.GetStatus().GetState()) || compareWrites(other, t) > 0 {
			return
		}
	}
	w.about(warrenv1.EventObject_EVENT_OBJECT_NODE, "node", n.GetMeta().GetId(), nodeName(n))("drain-complete", "is drained: its last task has ended")
}

func compareWrites(a, b *warrenv1.Task) int {
	return cmp.Or(cmp.Compare(a.GetMeta().GetVersion(), b.GetMeta().GetVersion()), strings.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()))
}

// word converts the name of an enum value to an action, such as TASK_STATE_RUNNING to running.
func word(value, prefix string) string {
	action := strings.ToLower(strings.TrimPrefix(value, prefix))
	if action == "unspecified" {
		return ""
	}
	return strings.ReplaceAll(action, "_", "-")
}

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
}
