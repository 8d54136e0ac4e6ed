package planning

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Waits returns warnings about the rollout that an update starts: for which service it would wait, and
// which tasks are unavailable already. The state s must already contain the update.
func Waits(s state.Snapshot, serviceID string) (warnings []string) {
	service := s.Service(serviceID)
	if !startsRollout(service) {
		return nil
	}
	for t := range s.TasksByService(serviceID) {
		if progress.MustFinish(s, service, t) {
			warnings = append(warnings, lifecycle.Name(t, s.Hostname(t.GetNodeId()))+" still runs, and may finish first; --no-deps stops it")
			break
		}
	}
	warnings = append(warnings, faultWarning(s, service)...)
	if service.GetReverted() {
		return warnings
	}
	overrides := service.GetOrders().GetOverrides()
	for _, awaited := range progress.Awaited(s, service) {
		wait := progress.WaitFor(s, service, []*warrenv1.AwaitedService{awaited})
		switch {
		case wait == nil || overrides.GetDependencies():
		case wait.Failed:
			warnings = append(warnings, fmt.Sprintf("the update would fail, because service %s, which it depends on, has failed; --no-deps ignores this", awaited.GetService()))
		default:
			warnings = append(warnings, "the update first "+reason.Text(&warrenv1.Reason{
				Code:    warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE,
				Details: &warrenv1.Reason_Dependency{Dependency: wait.Reason(s)},
			})+"; --no-deps skips this")
		}
	}
	if missing := slot.Unavailable(s, service); len(missing) > 0 && !progress.RunsToEnd(s, service) {
		warnings = append(warnings, describeMissing(s, service, missing)+consequence(s, service, missing))
	}
	return warnings
}

// WaitsForNodes returns warnings if the rollout that an update has started waits for nodes. No deadline
// ends such a wait, so a user who does not follow the rollout would not notice it.
func WaitsForNodes(s state.Snapshot, serviceID string) []string {
	service := s.Service(serviceID)
	if !startsRollout(service) || service.GetOrders().GetOverrides().GetUnavailable() {
		return nil
	}
	warnings := faultWarning(s, service)
	if service.GetReverted() || specs.IsJob(service.GetSpec()) || !stopsFirst(s, service) || progress.RunsToEnd(s, service) {
		return warnings
	}
	missing := slot.Unavailable(s, service)
	switch away := countAway(s, missing); {
	case away == 0:
	case away == int(specs.Replicas(service.GetSpec())):
		return append(warnings, describeMissing(s, service, missing)+"; the update waits for a node")
	case away >= rolloutpolicy.Of(service).Parallelism:
		return append(warnings, describeMissing(s, service, missing)+
			"; the update waits, and stops no other task, unless you give --ignore-unavailable")
	}
	return warnings
}

// startsRollout reports whether the current revision of a service, which may be nil, has no rollout or
// run yet.
func startsRollout(service *warrenv1.Service) bool {
	started := service.GetRollout().GetTo()
	if specs.IsJob(service.GetSpec()) {
		started = service.GetJob().GetRevision()
	}
	return service != nil && cmp.Or(started, 1) != service.GetRevision()
}

func stopsFirst(s state.Snapshot, service *warrenv1.Service) bool {
	return rolloutpolicy.StopFirst(service) || together.Of(s, service) != nil
}

func faultWarning(s state.Snapshot, service *warrenv1.Service) []string {
	t, f := slot.WaitsForFault(s, service)
	if t == nil || specs.IsJob(service.GetSpec()) {
		return nil
	}
	return []string{"the update " + reason.Text(slot.FaultReason(s, t, f)) +
		"; it waits until this is repaired, unless you give --ignore-unavailable"}
}

// countAway returns how many of the unavailable tasks a new revision cannot repair, because their node
// is lost.
func countAway(s state.Snapshot, missing []*warrenv1.Task) (away int) {
	for _, t := range missing {
		if in := slot.At(s, t.GetServiceId(), slot.KeyOf(t)); in.LostWithoutRoom() || slot.Silent(s.Node(t.GetNodeId())) {
			away++
		}
	}
	return away
}

// consequence returns what a rollout does about the unavailable tasks, as the end of a warning.
func consequence(s state.Snapshot, service *warrenv1.Service, missing []*warrenv1.Task) string {
	switch p, away := rolloutpolicy.Of(service), countAway(s, missing); {
	case !stopsFirst(s, service):
		return ""
	case away >= p.Parallelism && service.GetOrders().GetOverrides().GetUnavailable():
		return "; with --ignore-unavailable, the update stops other tasks all the same"
	case away >= p.Parallelism:
		return "; the update would wait, and stop no other task, unless you give --ignore-unavailable"
	case away < len(missing):
		return "; the update replaces tasks that do not work first"
	}
	return ""
}

// describeMissing returns how many tasks of a service are unavailable, and names the first one.
func describeMissing(s state.Snapshot, service *warrenv1.Service, missing []*warrenv1.Task) string {
	verb, t := "are", missing[0]
	if len(missing) == 1 {
		verb = "is"
	}
	example := lifecycle.Name(t, s.Hostname(t.GetNodeId()))
	if slot.Silent(s.Node(t.GetNodeId())) {
		example += ", whose node " + s.Hostname(t.GetNodeId()) + " does not answer"
	}
	return fmt.Sprintf("%d of %d tasks %s already unavailable (%s)", len(missing), specs.Replicas(service.GetSpec()), verb, example)
}

// DrainWarnings returns a warning for each service with a serving task on a node of which other tasks
// are unavailable.
func DrainWarnings(s state.Snapshot, node *warrenv1.Node) (warnings []string) {
	seen := map[string]bool{}
	for t := range s.TasksByNode(node.GetMeta().GetId()) {
		if !lifecycle.Wanted(t) || !slot.Serving(t) || slot.Silent(node) || seen[t.GetServiceId()] {
			continue
		}
		seen[t.GetServiceId()] = true
		service := s.Service(t.GetServiceId())
		missing := slot.Unavailable(s, service)
		if len(missing) == 0 {
			continue
		}
		warning := t.GetServiceName() + ": " + describeMissing(s, service, missing)
		switch {
		case len(slot.DrainWaitsFor(s, service, t)) == 0:
		case node.GetSpec().GetDrainDeadline() != nil:
			warning += "; the task on " + node.GetFacts().GetHostname() + " is stopped at the deadline all the same"
		default:
			warning += "; the drain waits, and does not stop the task on " + node.GetFacts().GetHostname() + ", unless you give --deadline"
		}
		warnings = append(warnings, warning)
	}
	slices.Sort(warnings)
	return warnings
}
