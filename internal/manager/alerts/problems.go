package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/lifecycle"
	"github.com/cuemby/warren/internal/manager/netconfig"
	"github.com/cuemby/warren/internal/manager/placement"
	"github.com/cuemby/warren/internal/manager/progress"
	"github.com/cuemby/warren/internal/manager/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/reason"
	"github.com/cuemby/warren/internal/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// fullDisk is the part of a disk, in percent, that must be free. Before, the agent has removed
	// all unused images: it begins at 15 %.
	fullDisk = 10
	// restartTime is how long a machine may need to restart, for example in an upgrade. Until then,
	// a node that has announced its end, and a manager that is away, are no problems.
	restartTime = 10 * time.Minute
	// placementTime is how long a task may wait for a node. In this time, a node that restarts is back,
	// and a user has added the node that a new service needs.
	placementTime = 2 * time.Minute
	// maxCause limits how much of a program's text an alert contains, in bytes.
	maxCause = 300
)

// problems returns the problems of one object, and when to look again if nothing changes. The key has
// the form KIND/ID. An object that does not exist any more has no problems.
func problems(s state.Snapshot, key string, now time.Time) (found []*warrenv1.Alert, next time.Time) {
	kind, id, _ := strings.Cut(key, "/")
	switch kind {
	case serviceKey:
		if service := s.Service(id); service != nil && !service.GetRemoving() {
			found, next = serviceProblems(s, service, now)
			ofUpdates, at := autoUpdateProblems(service, now)
			return append(found, ofUpdates...), times.Earlier(next, at)
		}
	case nodeKey:
		if node := s.Node(id); node != nil {
			return nodeProblems(s, node, now)
		}
	case scheduleKey:
		if schedule := s.Schedule(id); schedule != nil {
			return scheduleProblems(schedule), time.Time{}
		}
	case managersKey:
		return managerProblems(s, now)
	case clusterKey:
		return receiverProblems(s.Cluster(), now)
	}
	return nil, time.Time{}
}

// wasRemoved reports whether the object of an alert does not exist any more.
func wasRemoved(s state.Snapshot, alert *warrenv1.Alert) bool {
	kind, id, _ := strings.Cut(keyOf(alert), "/")
	switch kind {
	case serviceKey:
		return s.Service(id) == nil || s.Service(id).GetRemoving()
	case nodeKey:
		return s.Node(id) == nil
	case scheduleKey:
		return s.Schedule(id) == nil
	}
	return false
}

// isHandled reports whether a person works on the object of an alert, so that new problems need no
// message.
func isHandled(s state.Snapshot, alert *warrenv1.Alert) bool {
	return alert.GetObject() == warrenv1.EventObject_EVENT_OBJECT_NODE && s.Node(alert.GetObjectId()).GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}

func serviceProblems(s state.Snapshot, service *warrenv1.Service, now time.Time) (found []*warrenv1.Alert, next time.Time) {
	alert := func(kind, remedy, format string, args ...any) {
		found = append(found, &warrenv1.Alert{
			Key: serviceKey + "/" + service.GetMeta().GetId() + "/" + kind, Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE,
			ObjectId: service.GetMeta().GetId(), ObjectName: service.GetSpec().GetName(), Problem: fmt.Sprintf(format, args...), Remedy: remedy,
			Receivers: service.GetSpec().GetAlerts(),
		})
	}
	name, rollout := service.GetSpec().GetName(), service.GetRollout()
	switch {
	case rollout.GetRollback() && rollout.GetReason() != nil:
		alert("rollback", "", "the update of service %s was rolled back%s", name, because(rollout.GetMessage()))
	case rollout.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_PAUSED && !service.GetOrders().GetPaused():
		alert("paused", "", "the update of service %s has failed and is paused%s", name, because(rollout.GetMessage()))
	}
	for _, c := range overdueCertificates(s, service) {
		text, remedy := "has not been obtained", "`warrenctl route ls` shows its state"
		if expires := c.GetExpiresAt(); expires != nil {
			text = "expires on " + expires.AsTime().Format(time.DateOnly) + ", and was not renewed"
		}
		if c.GetProblem() != nil {
			problem, solution := reason.Certificate(c.GetProblem())
			text, remedy = text+because(problem), cmp.Or(solution, remedy)
		} else if c.GetFromSecret() {
			remedy = "store a new certificate in the secret of the route: `warrenctl secret update`"
		}
		alert("certificate-"+c.GetHost(), remedy, "the certificate of %s %s", c.GetHost(), text)
		found[len(found)-1].Command = "warrenctl route ls"
	}
	if specs.IsJob(service.GetSpec()) {
		// The user who has started a job sees its result, and a schedule reports that of its jobs.
		if service.GetJob().GetState() == warrenv1.JobState_JOB_STATE_FAILED && len(service.GetSpec().GetAlerts()) > 0 && service.GetSpec().GetLabels()[specs.ScheduleLabel] == "" {
			alert("failed", "", "job %s has failed%s", name, because(service.GetJob().GetMessage()))
		}
		return found, time.Time{}
	}
	p := progress.Summary(s, service)
	at := p.GetStuckAt().AsTime()
	if p.GetStuckReason() == nil {
		if at = noNodeSince(s, service, p); at.IsZero() {
			return found, time.Time{}
		}
		at = at.Add(placementTime)
	}
	if now.Before(at) {
		return found, at
	}
	alert(stuckKind, "", "service %s cannot run: %d of %d tasks run%s", name, p.GetRunning(), p.GetDesired(), because(p.GetReason()))
	return found, time.Time{}
}

// noNodeSince returns since when a task of a service waits, because no node fits it. It returns the zero
// time if enough tasks run, or if a person has probably caused the shortage by a drain: some tasks run,
// and a drained node would fit.
func noNodeSince(s state.Snapshot, service *warrenv1.Service, p *warrenv1.ServiceProgress) (since time.Time) {
	if p.GetRunning() >= p.GetDesired() || specs.AwaitsDependencies(service) || p.GetRunning() > 0 && fitsDrainedNode(s, service) {
		return time.Time{}
	}
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if lifecycle.Wanted(t) && slot.Unassigned(t) {
			since = times.Earlier(since, t.GetMeta().GetCreatedAt().AsTime())
		}
	}
	return since
}

func fitsDrainedNode(s state.Snapshot, service *warrenv1.Service) bool {
	rules, err := placement.Compile(service.GetSpec().GetPlacement())
	if err != nil {
		return false
	}
	for n := range s.Nodes() {
		if n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN && rules.Admits(n) {
			return true
		}
	}
	return false
}

// overdueCertificates returns the overdue certificates of a service's routes, one for each host.
func overdueCertificates(s state.Snapshot, service *warrenv1.Service) (overdue []*warrenv1.CertificateState) {
	if len(service.GetSpec().GetRoutes()) == 0 {
		return nil
	}
	for _, c := range netconfig.CertificateNode(s).GetFacts().GetOverdueCertificates() {
		if slices.ContainsFunc(service.GetSpec().GetRoutes(), func(r *warrenv1.Route) bool { return r.GetHost() == c.GetHost() && specs.NeedsCertificate(r) }) {
			overdue = append(overdue, c)
		}
	}
	return overdue
}

func nodeProblems(s state.Snapshot, node *warrenv1.Node, now time.Time) (found []*warrenv1.Alert, next time.Time) {
	name, status := cmp.Or(node.GetFacts().GetHostname(), node.GetMeta().GetId()), node.GetStatus()
	alert := func(kind, remedy, problem string) {
		found = append(found, &warrenv1.Alert{
			Key: nodeKey + "/" + node.GetMeta().GetId() + "/" + kind, Object: warrenv1.EventObject_EVENT_OBJECT_NODE,
			ObjectId: node.GetMeta().GetId(), ObjectName: name, Problem: problem, Remedy: remedy,
		})
	}
	if status.GetState() == warrenv1.NodeState_NODE_STATE_DOWN {
		if back := status.GetSince().AsTime().Add(restartTime); status.GetStopped() && now.Before(back) {
			next = back
		} else {
			alert("down", "", fmt.Sprintf("node %s is down", name))
		}
	} else if at := renewedUntil(status.GetCertificateExpiresAt(), s.Cluster()); now.Before(at) {
		next = at
	} else if !at.IsZero() {
		alert("certificate", "its log has the reason: `journalctl -u warren-agent`", notRenewed("node", name, status.GetCertificateExpiresAt()))
	}
	const percent = 100
	if total := node.GetFacts().GetDiskBytes(); total > 0 && node.GetFacts().GetDiskFreeBytes()*percent/total < fullDisk {
		alert("disk", fmt.Sprintf("`warrenctl system df --node %s` shows what uses it, and `warrenctl system prune` removes unused images", name),
			fmt.Sprintf("less than %d %% of the disk of node %s is free", fullDisk, name))
	}
	return found, next
}

func scheduleProblems(schedule *warrenv1.Schedule) []*warrenv1.Alert {
	for _, run := range slices.Backward(schedule.GetRuns()) {
		switch run.GetState() {
		case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED:
			name := schedule.GetSpec().GetName()
			return []*warrenv1.Alert{{
				Key: scheduleKey + "/" + schedule.GetMeta().GetId() + "/failed", Object: warrenv1.EventObject_EVENT_OBJECT_SCHEDULE,
				ObjectId: schedule.GetMeta().GetId(), ObjectName: name, Problem: fmt.Sprintf("schedule %s has failed%s", name, because(run.GetMessage())),
				Receivers: schedule.GetSpec().GetJob().GetAlerts(),
			}}
		case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
			return nil
		}
	}
	return nil
}

// because returns ": TEXT", or nothing if there is no text. The text may come from a program.
func because(text string) string {
	oneLine := strings.Join(strings.Fields(texts.Clean(text, false)), " ")
	return texts.WithPrefix(": ", texts.Shorten(oneLine, maxCause))
}
