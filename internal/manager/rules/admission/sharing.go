package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// MayAffectSharing reports whether CheckSharing must examine a transaction.
func MayAffectSharing(s state.Snapshot, t *state.Transaction) bool {
	for _, op := range t.Message().GetOperations() {
		o := cmp.Or(op.GetCreate(), op.GetUpdate())
		if cmp.Or(o.GetService().GetSpec(), o.GetSchedule().GetSpec().GetJob()).GetTask().GetSharing() != nil {
			return true
		}
	}
	return len(sharers(s)) > 0
}

// CheckSharing returns an error if, after the changes of a request, services could not run together. It
// examines the whole state, because a change of a provider can make its guests impossible. Problems that
// the state had before are allowed.
func CheckSharing(before, after state.Snapshot, changes []state.Change) error {
	changed := false
	var found []string
	for _, c := range changes {
		switch o := c.After.(type) {
		case *warrenv1.Schedule:
			changed = true
		case *warrenv1.Service:
			changed = true
			if was, _ := c.Before.(*warrenv1.Service); specs.IsJob(o.GetSpec()) && was.GetRevision() != o.GetRevision() {
				found = append(found, guestProblems(after, guest{"job " + o.GetSpec().GetName(), o.GetSpec()})...)
			}
		}
	}
	if !changed {
		return nil
	}
	if problems := sharingProblems(after); len(problems) > 0 {
		had := sharingProblems(before)
		found = append(found, slices.DeleteFunc(problems, func(p string) bool { return slices.Contains(had, p) })...)
	}
	if len(found) == 0 {
		return nil
	}
	return refusal.NotPossible("%s", found[0])
}

// guest is a service or a schedule that may have providers.
type guest struct {
	name string // such as "service web"
	spec *warrenv1.ServiceSpec
}

// sharers returns the services and schedules whose templates share something, except jobs: a job does not
// prevent changes of its provider.
func sharers(s state.Snapshot) (all []guest) {
	for service := range s.ServicesSharing() {
		if !service.GetRemoving() && !specs.IsJob(service.GetSpec()) {
			all = append(all, guest{"service " + service.GetSpec().GetName(), service.GetSpec()})
		}
	}
	for schedule := range s.Schedules() {
		if job := schedule.GetSpec().GetJob(); job.GetTask().GetSharing() != nil {
			all = append(all, guest{"schedule " + schedule.GetSpec().GetName(), job})
		}
	}
	return all
}

func sharingProblems(s state.Snapshot) (problems []string) {
	checked := map[*warrenv1.Service]bool{} // the first members of groups
	for _, g := range sharers(s) {
		problems = append(problems, guestProblems(s, g)...)
		if group := together.Of(s, s.ServiceByName(g.spec.GetName())); group != nil && !checked[group.Members[0]] {
			checked[group.Members[0]] = true
			problems = append(problems, groupProblems(s, group.Members)...)
		}
	}
	return problems
}

// guestProblems returns why a guest cannot run with its providers.
func guestProblems(s state.Snapshot, g guest) (problems []string) {
	task, isJob := g.spec.GetTask(), specs.IsJob(g.spec)
	names := specs.Providers(task)
	if isJob {
		if names = specs.NamespaceProviders(task); len(names) > 1 {
			return []string{fmt.Sprintf("%s cannot share namespaces with both %s and %s: a job can use only one service", g.name, names[0], names[1])}
		}
	}
	for _, name := range names {
		if problem := providerProblem(s, g, name); problem != "" {
			problems = append(problems, fmt.Sprintf("%s runs together with service %s, %s", g.name, name, problem))
		}
	}
	return problems
}

// providerProblem returns why a guest cannot run with one provider, as the end of a sentence, or "".
func providerProblem(s state.Snapshot, g guest, name string) string {
	provider := s.ServiceByName(name)
	spec, isJob := provider.GetSpec(), specs.IsJob(g.spec)
	own, other := specs.Replicas(g.spec), specs.Replicas(spec)
	lacking := slices.IndexFunc(spec.GetPlacement().GetConstraints(), func(c string) bool {
		same := func(own string) bool { return strings.ReplaceAll(own, " ", "") == strings.ReplaceAll(c, " ", "") }
		return !slices.ContainsFunc(g.spec.GetPlacement().GetConstraints(), same)
	})
	switch {
	case provider == nil:
		return "which does not exist: create it first. A Compose file must contain it, or name a service of another stack as container:STACK_SERVICE"
	case provider.GetRemoving():
		return fmt.Sprintf("which therefore cannot be removed: remove or change %s first", g.name)
	case specs.IsJob(spec):
		return "which is a job, and ends: name a service"
	case specs.IsGlobal(g.spec) != specs.IsGlobal(spec) && (!isJob || specs.IsGlobal(g.spec)):
		return "but only one of them is global: give both the same mode"
	case specs.IsGlobal(g.spec) && lacking >= 0:
		return fmt.Sprintf("which runs only on nodes with %s: give both this constraint", spec.GetPlacement().GetConstraints()[lacking])
	case !isJob && other > 0 && own > other:
		return fmt.Sprintf("and each of its %d tasks needs its own task of that service, which would have %d: "+
			"scale %s up first, and down last", own, other, name)
	case specs.ProviderOf(g.spec.GetTask().GetSharing().GetIpc()) == name && spec.GetTask().GetSharing().GetIpc() == "":
		return fmt.Sprintf("whose IPC must be shareable: `warrenctl service update %s --ipc shareable`", name)
	case !isJob && waitsFor(s, name, g.spec.GetName(), map[string]bool{}):
		return "which itself needs " + g.name + ": remove one of the two references"
	}
	return ""
}

// waitsFor reports whether the service `from` needs the service `to`, as a provider or in depends_on.
func waitsFor(s state.Snapshot, from, to string, seen map[string]bool) bool {
	if from == to || seen[from] {
		return from == to
	}
	seen[from] = true
	spec := s.ServiceByName(from).GetSpec()
	names := specs.Providers(spec.GetTask())
	for _, d := range spec.GetDependsOn() {
		names = append(names, d.GetService())
	}
	return slices.ContainsFunc(names, func(name string) bool { return waitsFor(s, name, to, seen) })
}

// groupProblems returns why the members of a group cannot be updated, or cannot run on one node.
func groupProblems(s state.Snapshot, members []*warrenv1.Service) (problems []string) {
	nodes := slices.Collect(s.Nodes())
	common := slices.Clone(nodes)
	var names []string // of the members whose placement excludes nodes
	for _, member := range members {
		spec := member.GetSpec()
		for rollback, p := range map[bool]*warrenv1.UpdatePolicy{false: spec.GetUpdate(), true: spec.GetRollback()} {
			if p.GetOrder() == warrenv1.UpdateOrder_UPDATE_ORDER_START_FIRST ||
				rolloutpolicy.Strategy(spec, rollback) != warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING {
				problems = append(problems, fmt.Sprintf("service %s runs together with other services, so each slot has only one task: "+
					"use the order stop-first and the strategy rolling", spec.GetName()))
			}
		}
		excluded := func(n *warrenv1.Node) bool { return !placement.Admits(spec.GetPlacement(), n) }
		allowed := len(slices.DeleteFunc(slices.Clone(nodes), excluded))
		if allowed > 0 && allowed < len(nodes) && !specs.IsGlobal(spec) { // with 0, the service waits for a new node
			common, names = slices.DeleteFunc(common, excluded), append(names, spec.GetName())
		}
	}
	if len(common) == 0 && len(names) > 0 {
		problems = append(problems, fmt.Sprintf("the services %s must run on one node, but their constraints allow no common node: "+
			"remove or change one of the constraints", strings.Join(names, " and ")))
	}
	return problems
}
