package condition

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ExplainService explains why a service is not as desired.
func (s Judge) ExplainService(service *warrenv1.Service) *warrenv1.ExplainResponse {
	p := progress.Summary(s.Snapshot, service)
	all := s.serviceCauses(service, p)
	s.slowStops(&all, service)
	return &warrenv1.ExplainResponse{
		Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Id: service.GetMeta().GetId(), Name: service.GetSpec().GetName(),
		Wanted: wantedOf(service, p), Actual: actualOf(service, p),
		Causes:    all.listFor(service),
		Condition: s.OfService(service, p),
	}
}

func wantedOf(service *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	if service.GetRemoving() {
		return "to be removed"
	}
	if specs.IsJob(service.GetSpec()) {
		return wantedOfJob(service, p)
	}
	return fmt.Sprintf("%s, revision %d", wantedTasks(service, p, "replica", "a task"), service.GetRevision())
}

// wantedTasks returns how many tasks of which image a service should have. `replica` is the noun for the
// tasks of a replicated service, and `task` names one task of a global service.
func wantedTasks(service *warrenv1.Service, p *warrenv1.ServiceProgress, replica, task string) string {
	n, image := int(p.GetDesired()), texts.ShortDigests(service.GetSpec().GetTask().GetContainer().GetImage())
	switch {
	case !specs.IsGlobal(service.GetSpec()):
		return texts.Plural(n, replica) + " of " + image
	case n == 0 && specs.JobEnded(service): // a stopped job no longer counts its nodes
		return fmt.Sprintf("%s of %s on each node that fits", task, image)
	}
	return fmt.Sprintf("%s of %s on each node that fits (%s)", task, image, texts.Plural(n, "node"))
}

func actualOf(service *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	if specs.IsJob(service.GetSpec()) && !service.GetRemoving() {
		return actualOfJob(service, p)
	}
	if p.GetRunsToEnd() && p.GetConverged() {
		return "has succeeded, and does not run again"
	}
	parts := []string{fmt.Sprintf("%d running", p.GetRunning())}
	add := func(n uint32, what string) {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, what))
		}
	}
	add(p.GetRunning()-min(p.GetUpdated(), p.GetRunning()), "of another revision")
	add(p.GetUnhealthy(), "unhealthy")
	add(p.GetRunning()-min(p.GetServing()+p.GetUnhealthy(), p.GetRunning()), "taking no connections")
	add(p.GetStopping(), "stopping")
	return strings.Join(parts, ", ")
}

// left returns which nodes have not deleted the tasks of a removed service yet.
func (s Judge) left(slots []slot.Slot) string {
	tasks, nodes := 0, map[string]bool{}
	for i := range slots {
		ended := slices.DeleteFunc(slices.Clone(slots[i].Spent), func(t *warrenv1.Task) bool { return slot.Deletable(s.Snapshot, t) })
		for _, t := range slices.Concat(slots[i].Live, slots[i].Ending, ended) {
			if !slot.Unassigned(t) {
				tasks++
				nodes[s.NodeName(t.GetNodeId())] = true
			}
		}
	}
	if len(nodes) == 0 {
		return "its last records are being deleted"
	}
	const most = 5
	names := slices.Sorted(maps.Keys(nodes))
	text := strings.Join(names[:min(most, len(names))], ", ")
	if others := len(names) - most; others > 0 {
		text += " and " + texts.Plural(others, "other node")
	}
	return fmt.Sprintf("%s not deleted yet on %s", texts.Plural(tasks, "task"), text)
}

// serviceCauses returns why a service is not as desired.
func (s Judge) serviceCauses(service *warrenv1.Service, p *warrenv1.ServiceProgress) causes {
	var all causes
	slots := slot.Of(s.Snapshot, service.GetMeta().GetId())
	if service.GetRemoving() {
		waitsFor := s.left(slots)
		if t := stopping.For(s.Snapshot, service, s.now).Dependent(); t != nil {
			waitsFor = "waits until " + s.TaskName(t) + ", which depends on it, has stopped"
		}
		all.add(cause{rank: intended, message: "is being removed: " + waitsFor})
		return all
	}
	if specs.IsJob(service.GetSpec()) {
		s.jobCauses(&all, service, slots)
	} else {
		succeeded := slices.Contains(service.GetSucceededRevisions(), service.GetRevision())
		for i := range slots {
			if slots[i].Fits(service) && !succeeded {
				s.slotCauses(&all, service, &slots[i])
			}
		}
	}
	if p.GetDesired() == 0 && specs.IsGlobal(service.GetSpec()) && !specs.JobEnded(service) {
		if c, wrong := s.nowhereCause(service); wrong {
			all.add(c)
		}
	}
	s.rolloutCauses(&all, service, p.GetRunsToEnd())
	for i := range slots {
		for _, t := range slots[i].Live {
			if c, waits := s.moveWait(t); waits {
				all.add(c)
			}
			s.runningCauses(&all, t)
			s.mirrorNotes(&all, t)
			if c, is := s.restartedCause(t); is && !pausedByFailure(service) {
				all.add(c)
			}
		}
	}
	if root := s.BrokenDependency(service); root != nil && !specs.AwaitsDependencies(service) {
		all.add(s.dependencyCause(root))
	}
	s.endpointCauses(&all, service)
	s.routeNotes(&all, service)
	s.autoUpdateCauses(&all, service)
	for _, c := range slot.UnknownVolumes(s.Snapshot, service.GetSpec()) {
		name, node := c.GetVolumeName(), cmp.Or(s.Hostname(c.GetNodeId()), c.GetNodeId())
		all.add(cause{
			rank: surroundings, key: c.GetMeta().GetId(),
			message: fmt.Sprintf("does not use the volume %s on node %s, because the cluster does not know it", name, node),
			remedy:  fmt.Sprintf("to use this data, remove the service and its own volume %[1]s, run `warrenctl volume adopt --node %[2]s %[1]s`, and create the service again; otherwise delete it: `warrenctl volume rm --node %[2]s %[1]s`", name, node),
		})
	}
	if s.Cluster().GetSpec().GetForbidPrivileged() && specs.PrivilegedField(service.GetSpec().GetTask()) != "" {
		all.add(cause{
			rank: surroundings, key: "privileged",
			message: "runs privileged containers, which the cluster forbids now: they keep running, but the service cannot be changed",
			remedy:  fmt.Sprintf("run it without: `warrenctl service update %s --privileged=false`; or allow them: `warrenctl cluster update --privileged on`", service.GetSpec().GetName()),
		})
	}
	if ports := p.GetReasonDetails().GetListening().GetPorts(); p.GetConverged() && len(ports) > 0 {
		all.add(cause{
			rank: notListening, key: "closed ports",
			message: fmt.Sprintf("no task listens on %s, so connections to it are refused; the other ports work", reason.JoinPorts(ports)),
			remedy:  s.remedy(s.Task(p.GetReasonTaskId()), p.GetReasonDetails()) + "; nothing is wrong if the program opens the port only on demand",
		})
	}
	return all
}

// slotCauses adds the problems of one slot of a service.
func (s Judge) slotCauses(all *causes, service *warrenv1.Service, in *slot.Slot) {
	if c, is := s.cannotStop(in); is {
		all.add(c)
		return
	}
	current := slices.IndexFunc(in.Live, func(t *warrenv1.Task) bool { return t.GetRevision() == service.GetRevision() })
	before := slices.IndexFunc(in.Live, func(t *warrenv1.Task) bool { return t.GetRevision() != service.GetRevision() })
	waiting := slices.IndexFunc(in.Live, slot.Unassigned)
	switch {
	case waiting >= 0 && s.addStuckTask(all, in.Live, in.Live[waiting]):
	case waiting < 0 && s.addFailedMove(all, service, in):
	case current >= 0:
		t := in.Live[current]
		c, wrong := s.diagnose(t)
		if pausedByFailure(service) && (!wrong || c.rank == inProgress) {
			// The task is restarting now. Its last attempt may be the reason why the rollout is
			// paused.
			if last, failed := s.lastAttempt(t); failed {
				c, wrong = last, true
			}
		}
		if wrong {
			// The reason why the previous task ended is more useful to the user than the fact that
			// its replacement is starting.
			if last, failed := s.lastEnd(service, in); failed && c.rank == inProgress {
				c = last
			} else if lost := lostPredecessor(in); lost != nil && (c.rank == inProgress || c.starting) {
				c.rank, c.key, c.starting = nodeDown, lost.GetNodeId(), false
				how := "was lost with node " + s.NodeName(lost.GetNodeId())
				if why := lost.GetStatus().GetReason(); why.GetMirror() != nil {
					how = "was lost because " + reason.Text(why)
				}
				c.message = how + ", and its replacement " + c.message
			}
			all.add(c)
		}
	case len(in.Live) > 0:
		if last, failed := s.lastEnd(service, in); failed {
			all.add(last) // a replacement was started and failed
			return
		}
		t := in.Live[before]
		if c, wrong := s.diagnose(t); wrong && c.rank != inProgress {
			all.add(c)
			return
		}
		all.add(cause{
			rank: inProgress, key: "turn", objects: []string{s.TaskName(t)}, noun: "task",
			message: fmt.Sprintf("waits for its turn to be replaced by one of revision %d", service.GetRevision()),
		})
	case in.Done(service, service.GetRevision()):
		all.add(s.notRestarted(service, in.Ended[0]))
	default:
		if last, failed := s.lastEnd(service, in); failed {
			last.message += s.nextAttempt(service, in)
			all.add(last)
		} else if len(in.Ending) > 0 {
			c, held := s.newCause(in.Ending[0]), texts.WithPrefix("; ", s.volumeOperation(in.Ending[0]))
			c.rank, c.key, c.message = inProgress, "stopping"+held, "is being stopped"+held
			all.add(c)
		}
	}
}

// lostPredecessor returns the lost task that the only live task of a slot replaces, or nil. It also
// returns nil if the new task is past its first start.
func lostPredecessor(in *slot.Slot) *warrenv1.Task {
	if len(in.Live) != 1 || in.Live[0].GetStatus().GetAttempt() > 1 || len(in.Ending) > 0 || len(in.Ended) == 0 ||
		in.Ended[0].GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_LOST {
		return nil
	}
	return in.Ended[0]
}

// nextAttempt returns "; tried again at TIME" if a slot waits after failures, or else an empty
// string.
func (s Judge) nextAttempt(service *warrenv1.Service, in *slot.Slot) string {
	if next := in.NotBefore(service, service.GetRevision(), s.now); next.After(s.now) {
		return "; tried again at " + next.UTC().Format("15:04:05 UTC")
	}
	return ""
}

// addFailedMove looks for a task that should leave its node but must stay, because its last
// replacement has failed. If there is such a task, addFailedMove adds it to the causes and returns
// true.
func (s Judge) addFailedMove(all *causes, service *warrenv1.Service, in *slot.Slot) bool {
	last, failed := s.lastEnd(service, in)
	if !failed {
		return false
	}
	for _, t := range in.Live {
		why := progress.MoveReason(s.Snapshot, service, t)
		if why == "" || in.Ended[0].GetMeta().GetCreatedAt().AsTime().Before(t.GetMeta().GetCreatedAt().AsTime()) {
			continue
		}
		last.key = why + last.key
		last.message = why + ", but its replacement failed: " + last.message + s.nextAttempt(service, in)
		all.add(last)
		return true
	}
	return false
}

// pausedByFailure reports whether a service's rollout is paused because tasks failed.
func pausedByFailure(service *warrenv1.Service) bool {
	r := service.GetRollout()
	return r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED && !service.GetOrders().GetPaused() && r.GetTo() == service.GetRevision()
}

// lastEnd returns why the slot's last task of the current revision ended, and whether it failed.
func (s Judge) lastEnd(service *warrenv1.Service, in *slot.Slot) (cause, bool) {
	if len(in.Ended) == 0 || in.Ended[0].GetRevision() != service.GetRevision() || !EndedByItself(in.Ended[0].GetStatus().GetState()) {
		return cause{}, false
	}
	return s.diagnose(in.Ended[0])
}

// notRestarted returns why the last task of a slot ended, if the restart policy leaves the slot
// empty.
func (s Judge) notRestarted(service *warrenv1.Service, t *warrenv1.Task) cause {
	c, _ := s.diagnose(t)
	again := fmt.Sprintf("run it again: `warrenctl service update %s --force`", service.GetSpec().GetName())
	if t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_COMPLETE {
		c.rank, c.key, c.message, c.remedy = completed, "completed", "ended with exit code 0", again
	} else {
		c.key += ", not restarted"
		c.remedy += "; or " + again
	}
	c.message += "; with the restart condition " + conditionOf(service) + " it is not restarted"
	return c
}

// conditionOf returns a service's restart condition in the format that users write.
func conditionOf(service *warrenv1.Service) string {
	switch service.GetSpec().GetTask().GetRestart().GetCondition() {
	case warrenv1.RestartCondition_RESTART_CONDITION_NONE:
		return "none"
	case warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE:
		return "on-failure"
	}
	return "any"
}

// addStuckTask looks for a task that should leave its node but must stay, because its replacement,
// the task `next`, fits on no node. If there is such a task, addStuckTask adds it to the causes and
// returns true.
func (s Judge) addStuckTask(all *causes, live []*warrenv1.Task, next *warrenv1.Task) bool {
	for _, t := range live {
		n := s.Node(t.GetNodeId())
		var where string
		switch {
		case t == next || slot.Unassigned(t):
			continue
		case n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
			where = ", which is drained" + by(n.GetWrittenBy())
		case t.GetRevision() != next.GetRevision():
			continue // the reason why the replacement waits is sufficient
		case t.GetDisplaced():
			where = ", from where it is being moved to balance its service"
		default:
			where = ", which its placement does not allow"
		}
		why := next.GetStatus().GetMessage()
		c := cause{
			rank: noNodeFits, key: t.GetNodeId() + where + why, objects: []string{s.TaskName(t)}, noun: "task", at: next.GetStatus().GetSince().AsTime().UnixNano(),
			message: fmt.Sprintf("stays on node %s%s, until its replacement has a node%s", s.NodeName(t.GetNodeId()), where, reasonSuffix(why)),
			remedy:  s.placementRemedy(t, reason.Of(next.GetStatus())),
		}
		if waits := reason.Of(next.GetStatus()); waits.GetMirror() != nil {
			wait := s.mirrorWait(next, waits)
			c.rank, c.remedy = wait.rank, wait.remedy
		} else if why == "" {
			c.rank = inProgress
		}
		all.add(c)
		return true
	}
	return false
}

// rolloutCauses adds the reason why the service's rollout does not continue, or why the service was
// rolled back.
func (s Judge) rolloutCauses(all *causes, service *warrenv1.Service, runsToEnd bool) {
	s.stopWait(all, service)
	if c, waits := s.waitCause(service); waits {
		all.add(c)
		return
	}
	r, name := service.GetRollout(), service.GetSpec().GetName()
	about := cause{rank: rolloutHeld, at: r.GetSince().AsTime().UnixNano()}
	why := reasonSuffix(reason.Text(reason.OfRollout(r)))
	orRollBack := fmt.Sprintf("; or roll back: `warrenctl service abort %s`", name)
	kind := "rollout"
	if r.GetRollback() {
		kind, orRollBack = "rollback", ""
	}
	switch failed := changes.Of(s.Snapshot, service).RolledBack(); {
	case r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED && service.GetOrders().GetPaused():
		about.message = fmt.Sprintf("the rollout to revision %d is paused%s%s", r.GetTo(), s.since(r.GetSince()), by(service.GetOrders().GetBy()))
		about.remedy = fmt.Sprintf("resume it: `warrenctl service resume %s`%s", name, orRollBack)
	case r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED:
		about.message = fmt.Sprintf("the %s to revision %d is paused%s%s", kind, r.GetTo(), s.since(r.GetSince()), why)
		about.remedy = fmt.Sprintf("correct the service: `warrenctl service update %s`%s; or continue anyway: `warrenctl service resume %s`", name, orRollBack, name)
		about.remedy = cmp.Or(s.failureRemedy(service, runsToEnd), about.remedy)
	case r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_WAITING:
		about.message = fmt.Sprintf("the rollout to revision %d waits to be promoted%s%s", r.GetTo(), s.since(r.GetSince()), why)
		about.remedy = fmt.Sprintf("promote it: `warrenctl service promote %s`%s", name, orRollBack)
	case failed != nil && !RollbackAccepted(service):
		verb := "the service rolled back"
		about.rank = rolledBack
		if r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_RUNNING {
			about.rank, verb = intended, "the service is rolling back"
		}
		about.message = fmt.Sprintf("the rollout to revision %d failed, and %s to revision %d: %s", r.GetFrom(), verb, r.GetTo(), failed.GetMessage())
		about.remedy = s.RollbackRemedy(service, runsToEnd)
		s.failuresOf(all, service, r.GetFrom())
	case service.GetOrders().GetPaused() && s.outdated(service):
		about.message = "the next rollout is paused" + by(service.GetOrders().GetBy())
		about.remedy = fmt.Sprintf("start it: `warrenctl service resume %s`", name)
	default:
		return
	}
	all.add(about)
}

// outdated reports whether the service has a task of an old revision that is desired to run.
func (s Judge) outdated(service *warrenv1.Service) bool {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if lifecycle.Wanted(t) && t.GetRevision() != service.GetRevision() {
			return true
		}
	}
	return false
}

// failuresOf adds the problems that tasks had with a revision. Call it if the service was rolled
// back from this revision.
func (s Judge) failuresOf(all *causes, service *warrenv1.Service, revision uint64) {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if t.GetRevision() != revision {
			continue
		}
		c, wrong := s.diagnose(t)
		if !wrong {
			c, wrong = s.lastAttempt(t)
		}
		if wrong && c.rank != inProgress {
			c.rank, c.key = pastFailure, fmt.Sprintf("%d %s", revision, c.key)
			c.message = fmt.Sprintf("of revision %d: %s", revision, c.message)
			all.add(c)
		}
	}
}

// lastAttempt looks in a task's incidents for the last time when its program ended or its health
// check failed. It returns this problem, and reports whether there was one. The task's state does
// not show the problem if the task is restarting, or if it was stopped before its node could react.
func (s Judge) lastAttempt(t *warrenv1.Task) (c cause, failed bool) {
	for _, i := range slices.Backward(t.GetStatus().GetIncidents()) {
		switch i.GetKind() {
		case warrenv1.IncidentKind_INCIDENT_KIND_EXIT:
			return s.exitedCause(t), true
		case warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY:
			why := reason.OfIncident(i)
			return s.unhealthy(t, why, "became unhealthy"+reasonSuffix(firstLine(why.GetText()))), true
		}
	}
	return cause{}, false
}

// EndedByItself reports whether a task in this state has ended by itself, or could not start.
func EndedByItself(state warrenv1.TaskState) bool {
	switch state {
	case warrenv1.TaskState_TASK_STATE_FAILED, warrenv1.TaskState_TASK_STATE_REJECTED, warrenv1.TaskState_TASK_STATE_COMPLETE:
		return true
	}
	return false
}

// endpointCauses adds the problems of the service's virtual address and published ports. For
// example, another program on a node may use a published port.
func (s Judge) endpointCauses(all *causes, service *warrenv1.Service) {
	s.entranceCauses(all, service)
	s.routeCauses(all, service)
	for _, problem := range service.GetEndpoint().GetProblems() {
		all.add(cause{rank: surroundings, key: problem, message: problem})
	}
	if len(service.GetEndpoint().GetPorts()) == 0 {
		return
	}
	for n := range s.Nodes() {
		for _, taken := range n.GetStatus().GetOverlay().GetTakenPorts() {
			if !slices.ContainsFunc(service.GetEndpoint().GetPorts(), func(p *warrenv1.PublishedPort) bool {
				return specs.NewNodePort(p) == specs.TakenPort(taken)
			}) {
				continue
			}
			program := cmp.Or(taken.GetBy(), "another program")
			port := specs.TakenPort(taken).String()
			all.add(cause{
				rank: surroundings, key: "port " + port, objects: []string{s.NodeName(n.GetMeta().GetId())}, noun: "node",
				message: fmt.Sprintf("the published port %s is %s's, and leads there and not to the service", port, program),
				remedy: "stop that program there, or publish another port instead: `warrenctl service update " +
					service.GetSpec().GetName() + " --publish-rm PORT:TARGET --publish-add NEW:TARGET`",
			})
		}
	}
}
