package admission

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Link connects the changes in a complete transaction through depends_on. It restarts the services that
// ask for this when a dependency changes, and returns them. Then it records for which changes of other
// services each change waits. A second call changes nothing.
func Link(s state.Snapshot, t *state.Transaction) (restarted []*warrenv1.Service) {
	written := map[string]*warrenv1.Service{}
	var revised []*warrenv1.Service
	for _, op := range t.Message().GetOperations() {
		if service := cmp.Or(op.GetCreate(), op.GetUpdate()).GetService(); service != nil {
			written[service.GetSpec().GetName()] = service
			if service.GetRevision() != s.Service(service.GetMeta().GetId()).GetRevision() {
				revised = append(revised, service)
			}
		}
	}
	if len(revised) == 0 {
		return nil
	}
	dependents := restartingServices(s, written)
	for i := 0; i < len(revised); i++ { // a restart can cause further ones
		changed := revised[i]
		if s.Service(changed.GetMeta().GetId()) == nil {
			continue
		}
		for _, before := range dependents {
			now := cmp.Or(written[before.GetSpec().GetName()], before)
			if now.GetRevision() != before.GetRevision() || !restartsAfter(now, changed) {
				continue
			}
			if now = follow(s, t, before, changed); now != nil {
				written[now.GetSpec().GetName()], revised, restarted = now, append(revised, now), append(restarted, now)
			}
		}
	}
	for _, service := range revised {
		changes.Await(service, awaited(s, written, service))
	}
	return restarted
}

// restartingServices returns the stored services that have `restart: true` in depends_on after a
// transaction. `written` contains the services of the transaction.
func restartingServices(s state.Snapshot, written map[string]*warrenv1.Service) []*warrenv1.Service {
	services := slices.Collect(s.ServicesDepending())
	for _, name := range slices.Sorted(maps.Keys(written)) {
		if stored := s.ServiceByName(name); stored != nil && len(stored.GetSpec().GetDependsOn()) == 0 {
			services = append(services, stored)
		}
	}
	return slices.DeleteFunc(services, func(stored *warrenv1.Service) bool {
		now := cmp.Or(written[stored.GetSpec().GetName()], stored)
		return !slices.ContainsFunc(now.GetSpec().GetDependsOn(), (*warrenv1.Dependency).GetRestart)
	})
}

// restartsAfter reports whether a service gets new tasks when the service `other` has changed. Services of
// other stacks do not, because the user who changes `other` may have no right to change them.
func restartsAfter(service, other *warrenv1.Service) bool {
	spec := service.GetSpec()
	asks := func(d *warrenv1.Dependency) bool {
		return d.GetRestart() && d.GetService() == other.GetSpec().GetName()
	}
	return slices.ContainsFunc(spec.GetDependsOn(), asks) && !service.GetRemoving() && !specs.IsJob(spec) &&
		spec.GetLabels()[specs.StackLabel] == other.GetSpec().GetLabels()[specs.StackLabel]
}

// follow restarts a service after a change of its dependency, or cancels a restart that a rollback of the
// dependency has made unnecessary. It returns the changed service, or nil.
func follow(s state.Snapshot, t *state.Transaction, service, dependency *warrenv1.Service) *warrenv1.Service {
	list, rollout := changes.Of(s, service), service.GetRollout()
	waits := rolloutpolicy.Changing(service) && list.Awaited(dependency.GetSpec().GetName()) != nil &&
		(rollout.GetTo() != service.GetRevision() || len(rollout.GetAwaited()) > 0)
	aborted := changes.List(dependency.GetChanges()).Current().GetCause() == changes.Abort
	switch {
	case waits && dependency.GetReverted() && list.Current().GetCause() == changes.Dependency:
		if earlier := changes.Target(s, service, service.GetRevision()); earlier != nil {
			return replaceTemplate(s, t, service, dependency, earlier, changes.Rollback)
		}
	case waits: // its new tasks will start after this change, too
	case aborted && list.RolledBack() != nil: // its restart has failed with the dependency
	default:
		current := s.Revision(service.GetMeta().GetId(), service.GetRevision())
		return replaceTemplate(s, t, service, dependency, current, changes.Dependency)
	}
	return nil
}

// replaceTemplate returns a service to the revision r or, for the cause Dependency, gives it a new revision
// with the same program as r. The program keeps the rights of its author.
func replaceTemplate(s state.Snapshot, t *state.Transaction, service, dependency *warrenv1.Service,
	r *warrenv1.Revision, cause warrenv1.ChangeCause,
) (changed *warrenv1.Service) {
	state.Amend(t, service, func(after *warrenv1.Service) {
		after.Spec = proto.CloneOf(after.GetSpec())
		if cause == changes.Dependency {
			after.Spec.Task.Force++
		} else {
			after.Spec.Task = proto.CloneOf(r.GetTask())
			specs.RestorePorts(after.GetSpec(), service, r.GetNumber())
		}
		after.WrittenBy, after.Trace, after.TemplateKept = dependency.GetWrittenBy(), dependency.GetTrace(), false
		Revise(s, t, service, after, changes.Next{Cause: cause}, Image{
			Platforms: r.GetImagePlatforms(), Chosen: r.GetChosenImage(),
			RightsOf: cmp.Or(r.GetRightsOf(), r.GetWrittenBy()),
		})
		changed = after
	})
	return changed
}

// awaited returns the services in depends_on that change at the same time as a service, and all that must
// complete. `written` contains the services of the transaction. A rollback waits for none.
func awaited(s state.Snapshot, written map[string]*warrenv1.Service, service *warrenv1.Service) (others []*warrenv1.Service) {
	if service.GetReverted() {
		return nil
	}
	for _, d := range service.GetSpec().GetDependsOn() {
		stored := s.ServiceByName(d.GetService())
		other := cmp.Or(written[d.GetService()], stored)
		completes := d.GetCondition() == warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED
		if other != nil && (completes || stored == nil || rolloutpolicy.Changing(other)) {
			others = append(others, other)
		}
	}
	return others
}
