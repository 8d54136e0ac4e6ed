package condition

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OfService returns the condition of a service. If the caller has the service's progress, it passes
// it as p, and otherwise nil.
func (s Judge) OfService(service *warrenv1.Service, p *warrenv1.ServiceProgress) *warrenv1.Condition {
	s.own(service, p)
	return changed(s.withDependencies(service), func(c *warrenv1.Condition) {
		if c.GetState() == Down || c.GetState() == Failed {
			affect(c, s.affectedServices(slices.DeleteFunc(s.dependents(service), s.downByItself)))
		}
	})
}

// withDependencies returns the condition of a service without the objects that it affects. The
// caller must not change the result.
func (s Judge) withDependencies(service *warrenv1.Service) *warrenv1.Condition {
	return s.withRoutes(service, s.withOutage(service, s.withDependsOn(service)))
}

// withDependsOn is like withDependencies, but ignores the auth services and the maintenance of routes.
func (s Judge) withDependsOn(service *warrenv1.Service) *warrenv1.Condition {
	own := s.own(service, nil)
	state := own.GetState()
	if state != Working && state != Changing && state != Degraded || service.GetRemoving() {
		return own
	}
	root, recovered := s.dependencies(service)
	if root == nil {
		if state == Working && recovered.After(own.GetSince().AsTime()) {
			return changed(own, func(c *warrenv1.Condition) { c.Since = timestamppb.New(recovered) })
		}
		return own
	}
	why := s.dependencyCause(root)
	if state == Degraded { // a missing dependency can fail all requests, so it comes first
		return changed(own, func(c *warrenv1.Condition) { c.Reason = why.message + "; " + c.GetReason() })
	}
	if state = Degraded; specs.AwaitsDependencies(service) {
		state = Down
	}
	return s.condition(state, s.own(root, nil).GetSince().AsTime(), because(why.message, why.remedy))
}

// changed returns a changed copy of a condition, without the objects that it affects. proto.Clone is too
// slow for lists.
func changed(of *warrenv1.Condition, change func(*warrenv1.Condition)) *warrenv1.Condition {
	c := &warrenv1.Condition{
		State: of.GetState(), Reason: of.GetReason(), Remedy: of.GetRemedy(), Since: of.GetSince(),
		ValidUntil: of.GetValidUntil(), Stopped: of.GetStopped(),
	}
	change(c)
	return c
}

func (s Judge) dependencyCause(root *warrenv1.Service) cause {
	name, verb := root.GetSpec().GetName(), "is down"
	if c := s.own(root, nil); c.GetStopped() {
		verb = "was stopped"
	} else if c.GetState() == Failed {
		verb = "has failed"
	}
	return cause{
		rank: otherService, key: "dependency",
		message: fmt.Sprintf("depends on %s, which %s", name, verb), remedy: "see `warrenctl why " + name + "`",
	}
}

// BrokenDependency returns a service that is down or has failed, and that the given service needs,
// directly or through others. It returns nil if there is none. A service that has started does not
// need its migrations any more, and a service without replicas needs nothing.
func (s Judge) BrokenDependency(service *warrenv1.Service) *warrenv1.Service {
	broken, _ := s.dependencies(service)
	return broken
}

// dependencies returns the result of BrokenDependency, or else since when all needed services work.
func (s Judge) dependencies(service *warrenv1.Service) (broken *warrenv1.Service, working time.Time) {
	replicated := service.GetSpec().GetReplicated()
	if len(service.GetSpec().GetDependsOn()) == 0 || replicated != nil && replicated.GetReplicas() == 0 {
		return nil, working
	}
	seen := map[string]bool{service.GetSpec().GetName(): true}
	for next := []*warrenv1.Service{service}; len(next) > 0; next = next[1:] {
		for _, d := range next[0].GetSpec().GetDependsOn() {
			other := s.ServiceByName(d.GetService())
			over := d.GetCondition() == warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED &&
				!specs.AwaitsDependencies(next[0])
			if other == nil || over || d.GetOptional() || seen[d.GetService()] ||
				!scope.MayName(service.GetSpec(), other.GetSpec()) {
				continue
			}
			if c := s.own(other, nil); c.GetState() == Down || c.GetState() == Failed {
				return other, time.Time{}
			} else if c.GetState() == Working {
				working = times.Later(working, c.GetSince().AsTime())
			}
			seen[d.GetService()], next = true, append(next, other)
		}
	}
	return nil, working
}

// dependents returns the services that lack a dependency, and depend on the given service, directly
// or through others.
func (s Judge) dependents(service *warrenv1.Service) []*warrenv1.Service {
	all, seen := []*warrenv1.Service{service}, map[*warrenv1.Service]bool{service: true}
	for i := 0; i < len(all); i++ {
		for _, other := range s.indexes().dependents[all[i].GetSpec().GetName()] {
			if !seen[other] && scope.MayName(service.GetSpec(), other.GetSpec()) && s.BrokenDependency(other) != nil {
				seen[other], all = true, append(all, other)
			}
		}
	}
	return all[1:]
}

// affectedServices returns the name and the state of each given service. It skips duplicates and nil.
func (s Judge) affectedServices(services []*warrenv1.Service) (objects []*warrenv1.AffectedObject) {
	seen := map[*warrenv1.Service]bool{nil: true}
	for _, service := range services {
		if !seen[service] {
			seen[service] = true
			objects = append(objects, &warrenv1.AffectedObject{
				Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Name: service.GetSpec().GetName(),
				State: s.withDependencies(service).GetState(),
			})
		}
	}
	return objects
}
