package condition

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Many problems pass by themselves. These are the times after which a problem needs a person. The
// alert follows 5 seconds later, if the problem still exists.
const (
	// OutageTime applies to failures of something that has worked.
	OutageTime = 5 * time.Second
	// stopTime applies after a planned stop, as in an update with stop-first order. It is as long as
	// possible, if an outage of 20 seconds must be reported while it lasts.
	stopTime = 12 * time.Second
	// degradedTime applies to a service in which some tasks still work.
	degradedTime = 30 * time.Second
	// placementTime applies to tasks that no node fits. In this time, a user has added the node that a
	// new service needs.
	placementTime = 2 * time.Minute
	// firstStartTime applies to a service that has never worked, unless it is stuck before.
	firstStartTime = 10 * time.Minute
	// RebootTime is how long a machine may need to restart, for example in an upgrade.
	RebootTime = 10 * time.Minute
)

// Problem is a reason why an object does not work.
type Problem struct {
	*warrenv1.Condition
	// Kind distinguishes the problems of one node, such as "down" or "disk".
	Kind string
	// From is the time from which the problem needs a person. It is zero if the problem is the
	// consequence of another one, or of a user's command.
	From time.Time
	// Wait is how long the problem may last until it needs a person. Zero means that only From counts. A
	// caller that has watched the problem for this time need not wait for From, which moves while tasks
	// stop. If the condition has no Since, only such a caller knows when the problem began.
	Wait time.Duration
	// Planned is set if the service is down because its tasks were stopped, as in an update or a backup.
	Planned bool
	// Secondary is set if the service only lacks a dependency.
	Secondary bool
}

// ServiceProblem returns the problem of a service that is no job, or nil if the service works. `worked`
// is true if the caller has seen the service work: the stored tasks do not show short runs.
func (s Judge) ServiceProblem(service *warrenv1.Service, p *warrenv1.ServiceProgress, worked bool) *Problem {
	c, own := s.OfService(service, p), s.own(service, p)
	found := &Problem{Condition: c}
	switch awaits := specs.AwaitsDependencies(service); {
	case s.hasOutage(service): // it has already lasted for a minute
		found.From = service.GetOutage().GetSince().AsTime()
	case specs.IsProblem(own.GetState()) && !awaits:
		v := s.survey(service, p)
		found.Planned = own.GetState() == Down && len(v.faults) == 0 && !v.unplanned
		if found.Wait = v.patience(own, worked); found.Wait > 0 {
			found.From = times.Later(own.GetSince().AsTime(), service.GetMeta().GetCreatedAt().AsTime()).Add(found.Wait)
			if stuck := p.GetStuckAt(); stuck != nil {
				found.From = times.Earlier(found.From, stuck.AsTime())
			}
		}
	case own.GetState() == Changing && p.GetServing() == 0 && !awaits:
		found.Condition, found.Planned = proto.CloneOf(own), true
		found.State = Down
		if v := s.survey(service, p); !v.ends() && (worked || v.hasWorked()) {
			found.Wait = stopTime
		}
	case specs.IsProblem(c.GetState()):
		found.Secondary = true
	case c.GetState() == Changing && p.GetServing() == 0:
		c.State = Down
	default:
		return nil
	}
	return found
}

// patience returns the value of Problem.Wait for a service whose own condition is a problem.
func (v *survey) patience(own *warrenv1.Condition, worked bool) time.Duration {
	desired, down := int(v.progress.GetDesired()), own.GetState() == Down
	switch {
	case own.GetState() == Failed:
		return OutageTime
	case desired == 0:
		if c, _ := v.nowhereCause(v.service); c.rank == noNodeFits {
			return placementTime
		}
		return OutageTime
	case len(v.faults) == 0 && v.flaws.only(outOfMemory, programExit, unhealthy) && !down:
		return 0 // the programs run again: if they keep crashing, slots will be without a task
	case !down && v.onlyOverlayFails():
		return 0
	case len(v.faults) == 0 && !down:
		return degradedTime
	case v.faults.only(noNodeFits) && !down && v.fitsDrainedNode():
		return 0
	case v.faults.only(noNodeFits) && (!down || !worked && !v.hasWorked()):
		return placementTime
	case !worked && !v.hasWorked():
		return firstStartTime
	case down && len(v.faults) == 0:
		return stopTime
	case down:
		return OutageTime
	case v.faults.only(nodeDown) && 2*v.available >= desired: // the problem of the node names the service
		return RebootTime
	}
	return degradedTime
}

// downByItself reports whether a service would also be down if its dependencies worked.
func (s Judge) downByItself(service *warrenv1.Service) bool {
	return s.own(service, nil).GetState() == Down && !specs.AwaitsDependencies(service) &&
		s.survey(service, progress.Summary(s.Snapshot, service)).faults.only(imagePull, nodeDown, noNodeFits)
}

// only reports whether there are causes, and all of them have one of the ranks.
func (all causes) only(ranks ...rank) bool {
	return len(all) > 0 && !slices.ContainsFunc(all, func(c cause) bool { return !slices.Contains(ranks, c.rank) })
}

// hasWorked reports whether the stored tasks show that a slot without a working task has had one.
func (v *survey) hasWorked() bool {
	worked := func(t *warrenv1.Task) bool {
		_, worked := v.taskFailingSince(t)
		return worked || slices.ContainsFunc(t.GetStatus().GetIncidents(), func(i *warrenv1.Incident) bool {
			return i.GetStartedAt() != nil && i.GetAt().AsTime().Sub(i.GetStartedAt().AsTime()) >= workTime
		})
	}
	for _, in := range progress.WantedSlots(v.Snapshot, v.service) {
		if !slices.ContainsFunc(in.Live, v.works) && slices.ContainsFunc(slices.Concat(in.Live, in.Ending, in.Ended), worked) {
			return true
		}
	}
	return false
}

// fitsDrainedNode reports whether the placement of the service allows a node that is drained.
func (v *survey) fitsDrainedNode() bool {
	rules, err := placement.Compile(v.service.GetSpec().GetPlacement())
	if err != nil {
		return false
	}
	for n := range v.Nodes() {
		if isDrained(n) && rules.Admits(n) {
			return true
		}
	}
	return false
}

func isDrained(n *warrenv1.Node) bool {
	return n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}

// ProvesToWork reports whether a task of a service passes a health check, or listens on its ports. A
// program without either can run for a while and then fail, without ever having worked.
func (s Judge) ProvesToWork(service *warrenv1.Service) bool {
	ports := len(service.GetSpec().GetEndpoint().GetPorts())+len(service.GetSpec().GetRoutes()) > 0
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		healthy := t.GetStatus().GetHealth().GetState() == warrenv1.HealthState_HEALTH_STATE_HEALTHY
		if lifecycle.Wanted(t) && slot.Serving(t) && (ports || healthy) {
			return true
		}
	}
	return false
}

// NodeProblems returns one problem for each kind of fault of a node. A node that is not connected has no
// problem until its grace period ends, and one that is down has no other problem.
func (s Judge) NodeProblems(n *warrenv1.Node) (problems []Problem) {
	whole := s.OfNode(n)
	for _, c := range s.machineCauses(n) {
		kind, _, _ := strings.Cut(c.key, " ")
		wait := OutageTime
		switch down := isDown(n) && c.state == Down; {
		case down && n.GetStatus().GetStopped():
			kind, wait = "down", RebootTime
		case down:
			kind, wait = "down", 0
		case !specs.IsProblem(c.state) || c.rank == nodeUnconnected || isDown(n):
			continue
		}
		if kind == "firewall" { // it is the usual cause of an overlay fault, and needs no second alert
			kind = "overlay"
		}
		if i := slices.IndexFunc(problems, func(p Problem) bool { return p.Kind == kind }); i >= 0 {
			if c.key == "firewall" {
				problems[i].Remedy = c.message + "; " + c.remedy
			}
			continue
		}
		p := Problem{Condition: s.condition(c.state, time.Unix(0, c.at), causes{c}.list()), Kind: kind}
		p.Affected, p.AffectedCount = whole.GetAffected(), whole.GetAffectedCount()
		if !isDrained(n) {
			p.From, p.Wait = p.GetSince().AsTime().Add(wait), wait
		}
		problems = append(problems, p)
	}
	return problems
}

// RolloutRemedy returns what a user can do about an update that has failed, or "".
func (s Judge) RolloutRemedy(service *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	var all causes
	s.rolloutCauses(&all, service, p.GetRunsToEnd())
	for _, c := range all.listFor(service) {
		if c.GetRemedy() != "" {
			return c.GetRemedy()
		}
	}
	return ""
}

// FailedRun returns the cause if a run of a schedule has failed since the last success, or nil. A user
// who pauses the schedule accepts the failure.
func (s Judge) FailedRun(schedule *warrenv1.Schedule) *warrenv1.Cause {
	if c, failed := s.failedRun(schedule); failed {
		return causes{c}.list()[0]
	}
	return nil
}

func (s Judge) failedRun(schedule *warrenv1.Schedule) (c cause, failed bool) {
	if schedule.GetSpec().GetPaused() && specs.LostCopy(schedule) == "" {
		return c, false
	}
	for _, c := range s.scheduleCauses(schedule) {
		if c.key == "failed" {
			return c, true
		}
	}
	return c, false
}
