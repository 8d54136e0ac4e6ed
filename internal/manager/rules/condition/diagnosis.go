package condition

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A program is in a crash loop if it has ended this many times within this time, even if it runs
// now.
const (
	loopExits = 3
	loopTime  = 15 * time.Minute
)

// diagnose returns why a task does not run or does not receive connections, and whether this is a
// problem. It examines only the task itself. Other functions find out why a task is not replaced.
func (s Judge) diagnose(t *warrenv1.Task) (c cause, wrong bool) {
	status := t.GetStatus()
	health := status.GetHealth()
	switch {
	case lifecycle.Ended(status.GetState()):
		return s.endedCause(t)
	case slot.Unassigned(t):
		return s.pendingCause(t), true
	}
	if c, wrong := s.nodeAway(t); wrong {
		return c, true
	}
	switch {
	case !slot.Running(t):
		return s.startingCause(t), true
	case health.GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY:
		why := reason.OfHealth(health)
		return s.unhealthy(t, why, "is unhealthy"+s.since(health.GetSince())+reasonSuffix(firstLine(why.GetText()))), true
	case looping(t, s.now):
		return s.exitedCause(t), true
	case killedChild(t, s.now) != nil:
		return s.lostProcess(t, killedChild(t, s.now)), true
	case s.overlayFault(t) != nil:
		return s.unreachable(t)
	case slot.Serving(t):
		if last := lastExit(t); status.GetExit().GetOomKilled() && s.now.Sub(last.GetAt().AsTime()) < loopTime {
			c = s.exitedCause(t)
			c.message = "runs again, but was killed at " + s.Time(last.GetAt()) + ": " + c.message
			return c, true
		}
		return cause{}, false
	}
	c = s.newCause(t)
	switch why := reason.Of(status); {
	case health.GetState() == warrenv1.HealthState_HEALTH_STATE_STARTING && health.GetOutput() != "":
		c = s.unhealthy(t, reason.OfHealth(health), "has not passed a health check yet: "+firstLine(health.GetOutput()))
		c.starting = true
	case why.GetCode() == warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING:
		c.starting = true
		c.rank, c.key, c.message, c.remedy = notListening, status.GetMessage(), status.GetMessage(), s.remedy(t, why)
	case specs.IsJob(s.Service(t.GetServiceId()).GetSpec()): // a job needs no connections
		c.rank, c.key, c.message = inProgress, "not serving", cmp.Or(status.GetMessage(), "has started")
	default:
		c.rank, c.key, c.message = inProgress, "not serving", cmp.Or(status.GetMessage(), "runs, but does not take connections yet")
	}
	return c, true
}

// runningCauses adds the problems that a task can have although its program runs.
func (s Judge) runningCauses(all *causes, t *warrenv1.Task) {
	if c, wrong := s.outputCause(t); wrong {
		all.add(c)
	}
	if c, down := s.runtimeDown(t); down && slot.Running(t) {
		all.add(c)
	}
	s.reachCauses(all, t)
	s.dataCauses(all, t)
	s.storageCauses(all, t)
}

// restartedCause reports whether a task works, but has failed within loopTime. If so, it also returns why.
func (s Judge) restartedCause(t *warrenv1.Task) (c cause, is bool) {
	last := lastExit(t)
	if last == nil || s.now.Sub(last.GetAt().AsTime()) >= loopTime || t.GetStatus().GetExit().GetCode() == 0 && killedAsUnhealthy(t) == nil {
		return c, false
	}
	if _, wrong := s.diagnose(t); wrong {
		return c, false
	}
	c = s.exitedCause(t)
	c.rank, c.message = recovered, "runs again, but failed at "+s.Time(last.GetAt())+": "+c.message
	return c, true
}

// outputCause returns why the log driver of a task cannot send the output, and whether this is so.
func (s Judge) outputCause(t *warrenv1.Task) (c cause, wrong bool) {
	if t.GetStatus().GetLogError() == "" {
		return c, false
	}
	c = s.newCause(t)
	c.at = t.GetMeta().GetUpdatedAt().AsTime().UnixNano() // the problem is not as old as the task
	c.rank, c.key, c.message = surroundings, "log driver", t.GetStatus().GetLogError()
	c.remedy = fmt.Sprintf("check that the receiver runs and that node %s can reach it, or correct the options: `warrenctl service update %s --log-opt KEY=VALUE`; meanwhile, `warrenctl logs %[2]s` shows the output", s.NodeName(t.GetNodeId()), t.GetServiceName())
	return c, true
}

// newCause returns a cause that concerns only this task. The caller sets the rank and the message.
func (s Judge) newCause(t *warrenv1.Task) cause {
	return cause{objects: []string{s.TaskName(t)}, noun: "task", at: t.GetStatus().GetSince().AsTime().UnixNano()}
}

// pendingCause returns why a task has no node.
func (s Judge) pendingCause(t *warrenv1.Task) cause {
	c, text := s.newCause(t), t.GetStatus().GetMessage()
	if text == "" {
		c.rank, c.key, c.message = inProgress, "pending", "waits to be given a node"
		return c
	}
	why := reason.Of(t.GetStatus())
	if why.GetCode() == warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE {
		c.rank, c.key, c.message, c.remedy = otherService, text, text, s.dependencyRemedy(t, why)
		return c
	}
	if why.GetCode() == warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_RESTORE {
		return s.restoreWait(t)
	}
	if why.GetProvider() != nil {
		return s.providerCause(t, why)
	}
	if why.GetMirror() != nil {
		return s.mirrorWait(t, why)
	}
	t = s.refusedTask(t, why)
	c.rank, c.key, c.message, c.remedy = noNodeFits, text, text, s.placementRemedy(t, why)
	if n := s.missedNode(t, why.GetPlacement()); n != nil {
		c.message += "; node " + s.NodeName(n.GetMeta().GetId()) + " is down"
	}
	return c
}

// nodeAway reports whether a task's node is down or not connected. If so, it also returns this as
// the cause.
func (s Judge) nodeAway(t *warrenv1.Task) (c cause, away bool) {
	n, name := s.Node(t.GetNodeId()), s.NodeName(t.GetNodeId())
	c = s.newCause(t)
	switch n.GetStatus().GetState() {
	case warrenv1.NodeState_NODE_STATE_DOWN:
		if c, mirrored := s.mirrorAway(t); mirrored {
			return c, true
		}
		c.rank, c.key = nodeDown, t.GetNodeId()
		c.message = "waits for node " + name + ", which is down" + s.since(n.GetStatus().GetSince())
		service := s.Service(t.GetServiceId())
		w, loss := stopping.For(s.Snapshot, service, s.now).MayReplace(t, n), service.GetSpec().GetNodeLoss()
		if w != nil && w.Situation == stopping.NoOtherNode {
			c.message += ", because " + reason.NoOtherNode
			c.remedy = fmt.Sprintf("bring %s back; or, if it is gone for good: `warrenctl node rm %[1]s`", name)
			if t.GetSlot() > 0 {
				c.remedy += "; the task moves as soon as the placement allows another node that has room"
			}
			return c, true
		}
		waits := w != nil
		if waits {
			if loss.GetAction() == warrenv1.NodeLossAction_NODE_LOSS_ACTION_UNSPECIFIED {
				c.message += " and has the data of its volumes"
			} else {
				c.message += ", as the service's policy for lost nodes says"
			}
			if wait := loss.GetWait().AsDuration(); wait > 0 {
				c.message += fmt.Sprintf(", for at most %v", wait)
			}
		}
		c.remedy = fmt.Sprintf("bring %s back; or have its tasks replaced elsewhere: `warrenctl service update %s --on-node-loss replace`, or `warrenctl node rm %s` if it is gone for good", name, t.GetServiceName(), name)
		if waits && specs.HasLocalVolumes(service.GetSpec().GetTask()) {
			c.remedy = "bring " + name + " back; or " + s.withoutNode(t, s.copiesOf(t)...)
		}
		return c, true
	case warrenv1.NodeState_NODE_STATE_UNKNOWN, warrenv1.NodeState_NODE_STATE_DISCONNECTED:
		if n.GetStatus().GetShuttingDown() {
			c.rank, c.key = nodeDown, t.GetNodeId()
			c.message = "node " + name + " shuts down or reboots" + s.since(n.GetStatus().GetSince())
			c.remedy = "wait for " + name + "; before the next reboot, move its tasks: `warrenctl node drain " + name + "`"
			return c, true
		}
		c.rank, c.key = nodeUnconnected, t.GetNodeId()
		c.message = "node " + name + " is not connected to any manager" + s.since(n.GetStatus().GetSince()) + ": what runs there continues, and new tasks wait"
		c.remedy = "see whether warren-agent runs on " + name + " and reaches a manager: `systemctl status warren-agent` there; if it stays away its tasks are replaced elsewhere"
		return c, true
	}
	return c, false
}

// startingCause returns why a task that has a node does not run yet.
func (s Judge) startingCause(t *warrenv1.Task) cause {
	if c, down := s.runtimeDown(t); down {
		return c
	}
	status := t.GetStatus()
	why := reason.Of(status)
	switch {
	case why.GetProvider() != nil:
		return s.providerCause(t, why)
	case why.GetMirror() != nil:
		return s.mirrorWait(t, why)
	case startFailures[why.GetCode()] != 0:
		return s.notStarted(t, why)
	case status.GetExit() != nil && (status.GetError() != "" || looping(t, s.now)): // no error: exit code 0
		return s.exitedCause(t)
	}
	c := s.newCause(t)
	if secret := s.withheldSecret(t); secret != "" {
		c.rank, c.key = startFailure, "secret "+secret
		c.message = fmt.Sprintf("uses secret %s, which is only for the managers: they do not send it to nodes", secret)
		c.remedy = fmt.Sprintf("create another secret for the service, and use it instead: `warrenctl service update %s --secret-rm %s --secret-add NAME`", t.GetServiceName(), secret)
		return c
	}
	if t.GetHeld() {
		return s.heldCause(t)
	}
	c.rank, c.key = inProgress, status.GetState().String()
	c.message = "is " + texts.Enum(status.GetState()) + reasonSuffix(status.GetMessage())
	if status.GetState() == warrenv1.TaskState_TASK_STATE_ASSIGNED {
		held := texts.WithPrefix("; ", s.volumeOperation(t))
		c.key, c.message = c.key+held, c.message+held
	}
	return c
}

// withheldSecret returns the name of a secret that the task uses but that is only for the managers, or
// "". During an upgrade, a manager of an older version can accept such a service.
func (s Judge) withheldSecret(t *warrenv1.Task) string {
	for _, u := range s.Revision(t.GetServiceId(), t.GetRevision()).GetTask().GetContainer().GetSecrets() {
		if s.Secret(specs.SecretID(u.GetKind(), u.GetName())).GetSpec().GetForBackups() {
			return u.GetName()
		}
	}
	return ""
}

// endedCause returns why a task has ended, and reports whether this is a problem.
func (s Judge) endedCause(t *warrenv1.Task) (c cause, wrong bool) {
	c = s.newCause(t)
	status := t.GetStatus()
	switch status.GetState() {
	case warrenv1.TaskState_TASK_STATE_REJECTED:
		return s.notStarted(t, reason.Of(status)), true
	case warrenv1.TaskState_TASK_STATE_FAILED:
		return s.exitedCause(t), true
	case warrenv1.TaskState_TASK_STATE_COMPLETE:
		if service := s.Service(t.GetServiceId()); specs.IsJob(service.GetSpec()) || progress.RunsToEnd(s.Snapshot, service) {
			return c, false
		}
		c.rank, c.key, c.message = programExit, "complete", "its program ends by itself with exit code 0"
		if conditionOf(s.Service(t.GetServiceId())) == "any" {
			c.remedy = fmt.Sprintf("if the program should end after its work, restart it only after a failure: `warrenctl service update %s --restart-condition on-failure`", t.GetServiceName())
		}
		return c, true
	case warrenv1.TaskState_TASK_STATE_LOST:
		c.rank, c.key = nodeDown, status.GetError()
		c.message = "was lost" + reasonSuffix(cmp.Or(status.GetError(), "its node is gone"))
		return c, true
	}
	return c, false
}

// startFailures contains the reasons why a node cannot start a task, and the rank of each reason in
// the list of causes.
var startFailures = map[warrenv1.ReasonCode]rank{
	warrenv1.ReasonCode_REASON_CODE_IMAGE_UNAUTHORIZED:     imagePull,
	warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND:        imagePull,
	warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM:      imagePull,
	warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE:   imagePull,
	warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED:  imagePull,
	warrenv1.ReasonCode_REASON_CODE_IMAGE_PULL_FAILED:      imagePull,
	warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_FOUND:      startFailure,
	warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_EXECUTABLE: startFailure,
	warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING:   startFailure,
	warrenv1.ReasonCode_REASON_CODE_FILE_SERVER_FAILED:     startFailure,
	warrenv1.ReasonCode_REASON_CODE_FOLDER_MISSING:         startFailure,
	warrenv1.ReasonCode_REASON_CODE_DISK_FULL:              startFailure,
	warrenv1.ReasonCode_REASON_CODE_START_FAILED:           startFailure,
}

// notStarted returns why a node cannot start a task.
func (s Judge) notStarted(t *warrenv1.Task, why *warrenv1.Reason) cause {
	c := s.newCause(t)
	c.rank = cmp.Or(startFailures[why.GetCode()], startFailure)
	text := firstLine(reason.Text(why))
	c.key, c.message, c.remedy = text, text, s.remedy(t, why)
	if why.GetDisk() != nil {
		c.key = "disk of " + t.GetNodeId() // the text contains the free space, which changes all the time
	}
	if c.rank == startFailure {
		c.message = "cannot be started" + reasonSuffix(text)
	}
	return c
}

// exitedCause returns the cause for a task whose program has ended.
func (s Judge) exitedCause(t *warrenv1.Task) cause {
	status := t.GetStatus()
	if why := killedAsUnhealthy(t); why != nil {
		return s.unhealthy(t, why, "became unhealthy and was restarted"+reasonSuffix(firstLine(why.GetText())))
	}
	c := s.newCause(t)
	c.rank, c.key = programExit, firstLine(cmp.Or(status.GetError(), fmt.Sprintf("exit code %d", status.GetExit().GetCode())))
	c.message = c.key
	if line := lastLine(status.GetExit().GetLastOutput()); line != "" && !strings.Contains(c.message, line) {
		c.message += ": " + line
	}
	if status.GetAttempt() > 1 {
		c.message += fmt.Sprintf(" (attempt %d)", status.GetAttempt())
	}
	code := warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED
	if status.GetExit().GetOomKilled() {
		c.rank, code = outOfMemory, warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY
	}
	c.remedy = s.remedy(t, &warrenv1.Reason{Code: code})
	if why := failedHook(t); why != nil && !status.GetExit().GetOomKilled() {
		c.remedy = s.remedy(t, why)
	}
	return c
}

// failedHook returns the reason if a task's last attempt has ended because a step of pre_start or a command
// of post_start has failed, or else nil.
func failedHook(t *warrenv1.Task) *warrenv1.Reason {
	why := reason.Of(t.GetStatus())
	for _, i := range t.GetStatus().GetIncidents() {
		if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT && slot.Running(t) {
			why = i.GetReason()
		}
	}
	if why.GetCode() != warrenv1.ReasonCode_REASON_CODE_HOOK_FAILED {
		return nil
	}
	return why
}

func (s Judge) unhealthy(t *warrenv1.Task, why *warrenv1.Reason, message string) cause {
	c := s.newCause(t)
	c.rank, c.key, c.message, c.remedy = unhealthy, "unhealthy", message, s.remedy(t, why)
	return c
}

// killedAsUnhealthy returns the health check's reason if a task's last attempt was ended because it
// was unhealthy. It returns nil if the attempt ended in another way.
func killedAsUnhealthy(t *warrenv1.Task) *warrenv1.Reason {
	attempt := uint32(0)
	for _, i := range slices.Backward(t.GetStatus().GetIncidents()) {
		switch {
		case i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT && attempt == 0:
			attempt = i.GetAttempt()
		case i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY && (attempt == 0 || i.GetAttempt() == attempt):
			return reason.OfIncident(i)
		case attempt != 0 && i.GetAttempt() < attempt:
			return nil
		}
	}
	return nil
}

// killedChild returns the last incident in which the kernel killed processes of a running task
// because of a lack of memory, but not the task's program. It returns nil if there was no such
// incident within loopTime.
func killedChild(t *warrenv1.Task, now time.Time) *warrenv1.Incident {
	for _, i := range slices.Backward(t.GetStatus().GetIncidents()) {
		if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED && i.GetAttempt() == t.GetStatus().GetAttempt() && now.Sub(i.GetAt().AsTime()) < loopTime {
			return i
		}
	}
	return nil
}

// lostProcess returns the cause for a task whose program still runs after the kernel has killed
// other processes of the task.
func (s Judge) lostProcess(t *warrenv1.Task, killed *warrenv1.Incident) cause {
	c := s.newCause(t)
	c.rank, c.key, c.message = outOfMemory, "lost a process", "runs, but lost a process at "+s.Time(killed.GetAt())+reasonSuffix(firstLine(killed.GetMessage()))
	c.remedy = s.remedy(t, &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY})
	return c
}

// looping reports whether a task's program is in a crash loop.
func looping(t *warrenv1.Task, now time.Time) bool {
	exits := 0
	for _, i := range t.GetStatus().GetIncidents() {
		if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT && now.Sub(i.GetAt().AsTime()) < loopTime {
			exits++
		}
	}
	return exits >= loopExits
}

// lastExit returns the incident in which a task's program last ended, or nil.
func lastExit(t *warrenv1.Task) *warrenv1.Incident {
	for _, i := range slices.Backward(t.GetStatus().GetIncidents()) {
		if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT {
			return i
		}
	}
	return nil
}
