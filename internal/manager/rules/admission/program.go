package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Whoever decides which image a program runs has the rights of this program. So a pushed image does
// not become the image of a program that has more rights than the user who pushed it. Requests,
// automatic updates and schedules all ask Program.Distrusts.

// Program is what a revision, or the job of a schedule, runs.
type Program struct {
	// Stack is empty if the program belongs to none.
	Stack string
	Task  *warrenv1.TaskSpec
	// Author is the user whose rights the program has in Docker's API.
	Author string
	// Service or Schedule is the name of the object that runs the program.
	Service, Schedule string
}

// ProgramOf returns the program of a service's revision.
func ProgramOf(service *warrenv1.Service, r *warrenv1.Revision) Program {
	stack := service.GetSpec().GetLabels()[specs.StackLabel]
	return Program{Stack: stack, Task: r.GetTask(), Author: cmp.Or(r.GetRightsOf(), r.GetWrittenBy()), Service: service.GetSpec().GetName()}
}

// CurrentProgram returns the program of a service's current revision.
func CurrentProgram(s state.Snapshot, service *warrenv1.Service) Program {
	return ProgramOf(service, s.Revision(service.GetMeta().GetId(), service.GetRevision()))
}

// rank orders the roles that may push images. Other roles have the rank -1.
func rank(role warrenv1.Role) int {
	return slices.Index([]warrenv1.Role{
		warrenv1.Role_ROLE_STACK_DEPLOYER, warrenv1.Role_ROLE_STACK_OPERATOR,
		warrenv1.Role_ROLE_OPERATOR, warrenv1.Role_ROLE_ADMIN,
	}, role)
}

// Outranks reports whether the role a has more rights than the role b.
func Outranks(a, b warrenv1.Role) bool { return rank(a) > rank(b) }

// Role returns the lowest role that has all rights of the program, and describes these rights. The
// role is unspecified if every user who may deploy the program has them.
func (p Program) Role(s state.Snapshot) (role warrenv1.Role, rights string) {
	role, rights = p.ownRole(s)
	for _, other := range together.Reach(s, p.Service, p.Task) {
		if its, text := CurrentProgram(s, other).ownRole(s); Outranks(its, role) {
			role, rights = its, "shares namespaces with service "+other.GetSpec().GetName()+", which "+text
		}
	}
	for _, other := range p.callers(s) {
		if its, text := CurrentProgram(s, other).ownRole(s); its == warrenv1.Role_ROLE_ADMIN && its != role {
			role, rights = its, "answers for the routes of service "+other.GetSpec().GetName()+", which "+text
		}
	}
	return role, rights
}

// ownRole is like Role, without the rights that the program gets through other services.
func (p Program) ownRole(s state.Snapshot) (role warrenv1.Role, rights string) {
	if access := p.HostAccess(s); len(access) > 0 {
		rights = fmt.Sprintf("has access to its nodes (%s)", strings.Join(access, ", "))
		if s.Cluster().GetSpec().GetReserveHostAccess() {
			return warrenv1.Role_ROLE_ADMIN, rights + ", which this cluster reserves for admins"
		}
		return warrenv1.Role_ROLE_OPERATOR, rights
	}
	if specs.DockerAccess(p.Task.GetContainer(), false) == warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED {
		return warrenv1.Role_ROLE_UNSPECIFIED, ""
	}
	if role = s.User(p.Author).GetRole(); !pki.IsStackUser(role) {
		role = warrenv1.Role_ROLE_OPERATOR // tasks never have the rights of an admin
	}
	return role, "can use Docker's API with the rights of " + p.Author
}

// Distrusts returns which rights the program has that the user who pushed an image lacks, or "" if
// the program may get the image. The image may be nil.
func (p Program) Distrusts(s state.Snapshot, image *warrenv1.Image) string {
	if image == nil {
		return ""
	}
	needed, rights := p.Role(s)
	pusher := PusherRole(s, image)
	otherStack := func(stack string) bool {
		return stack != image.GetStack() && !slices.Contains(s.User(image.GetPushedBy()).GetStacks(), stack)
	}
	if Outranks(needed, pusher) ||
		pki.IsStackUser(needed) && pki.IsStackUser(pusher) && slices.ContainsFunc(s.User(p.Author).GetStacks(), otherStack) {
		return rights
	}
	return ""
}

// PusherRole returns the role with which an image was pushed. Older versions did not record it: then
// the current role of the user counts, and a user who no longer exists counts as an operator.
func PusherRole(s state.Snapshot, image *warrenv1.Image) warrenv1.Role {
	user := s.User(image.GetPushedBy())
	switch {
	case image.GetPushedAs() != warrenv1.Role_ROLE_UNSPECIFIED:
		return image.GetPushedAs()
	case image.GetStack() != "" && pki.IsStackUser(user.GetRole()):
		return user.GetRole()
	case image.GetStack() != "":
		return warrenv1.Role_ROLE_STACK_DEPLOYER
	case user.GetRole() == warrenv1.Role_ROLE_ADMIN, user == nil && image.GetPushedBy() == "root":
		return warrenv1.Role_ROLE_ADMIN
	}
	return warrenv1.Role_ROLE_OPERATOR
}

// Distrust describes why a program does not get a pushed image. `rights` is the result of Distrusts.
func Distrust(s state.Snapshot, image *warrenv1.Image, rights string) string {
	return fmt.Sprintf("%s, and %s has pushed the image as %s",
		rights, image.GetPushedBy(), pki.RoleName(PusherRole(s, image)))
}

// RefuseImage returns the error for a program that does not get a pushed image. `what` names the
// program, `name` is the image as the program's template has it, and `rights` is the result of
// Distrusts.
func RefuseImage(s state.Snapshot, what, name string, image *warrenv1.Image, rights string) error {
	tagged, _, pinned := strings.Cut(name, "@")
	if !pinned {
		name = specs.WithDigest(name, image.GetDigest())
	}
	return refusal.NotPossible("%s cannot get image %s: it %s: push the image yourself, remove it with "+
		"`warrenctl image rm`, or, if you trust it, choose it by its digest: %s (with Docker's clients: without the tag)",
		what, tagged, Distrust(s, image, rights), name)
}

// checkScheduledImages refuses the job of a schedule if one of its tags means a pushed image that the
// job must not get. Images that an older version has stored are exempt: the schedule has used them
// before, and users with fewer rights could not replace them.
func checkScheduledImages(s state.Snapshot, p Program) error {
	for _, name := range specs.Images(p.Task) {
		image := s.PushedFor(p.Stack, name)
		if strings.Contains(name, "@") || image.GetPushedAs() == warrenv1.Role_ROLE_UNSPECIFIED {
			continue
		}
		if rights := p.Distrusts(s, image); rights != "" {
			return RefuseImage(s, "it", name, image, rights)
		}
	}
	return nil
}

// HostAccess returns the settings that give the program access to its node.
func (p Program) HostAccess(s state.Snapshot) []string {
	spec := &warrenv1.ServiceSpec{Name: p.Service, Task: p.Task}
	if p.Schedule != "" {
		return reach.HostAccess(s, &warrenv1.ScheduleSpec{Name: p.Schedule, Action: &warrenv1.ScheduleSpec_Job{Job: spec}})
	}
	return reach.HostAccess(s, spec)
}

// SharedAccess is like HostAccess, but also returns the access that the program gets through other
// services: those with which it shares namespaces, and its callers.
func (p Program) SharedAccess(s state.Snapshot) []string {
	access := p.HostAccess(s)
	add := func(other *warrenv1.Service, how string) {
		its := Program{Service: other.GetSpec().GetName(), Task: other.GetSpec().GetTask()}
		settings := its.HostAccess(s)
		if r := other.GetRollout(); len(settings) == 0 && rolloutpolicy.Underway(r) { // old tasks may still run
			settings = ProgramOf(other, s.Revision(other.GetMeta().GetId(), r.GetFrom())).HostAccess(s)
		}
		for _, setting := range settings {
			access = append(access, setting+" of service "+its.Service+how)
		}
	}
	for _, other := range together.Reach(s, p.Service, p.Task) {
		add(other, "")
	}
	for _, other := range p.callers(s) {
		add(other, ", whose routes call it")
	}
	return access
}

// callers returns the other services whose routes use the program as their auth service, or for their
// error pages. The program decides who can use them, or which scripts run under their host names. This
// counts only if the cluster reserves host access for admins: otherwise one bind mount behind a shared
// auth service would lock out the users of this service's stack.
func (p Program) callers(s state.Snapshot) (all []*warrenv1.Service) {
	if p.Service == "" || !s.Cluster().GetSpec().GetReserveHostAccess() {
		return nil
	}
	calls := func(r *warrenv1.Route) bool {
		for b := range specs.RouteBackends(r) {
			if b.GetService() == p.Service && b.GetStack() == p.Stack {
				return true
			}
		}
		return false
	}
	for other := range s.Services() {
		if spec := other.GetSpec(); spec.GetName() != p.Service && slices.ContainsFunc(spec.GetRoutes(), calls) {
			all = append(all, other)
		}
	}
	return all
}
