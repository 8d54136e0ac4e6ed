package requests

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// root is the name of the user who has deployed a service through the unix socket of a manager.
const root = "root"

// TaskCaller returns the caller as whom a task calls the managers through Docker's API: the user who
// deployed the current revision of its service. `agent` is the agent that passes the task's request on.
// `access` is what the task may do with these rights: read, read-all or write.
func TaskCaller(s state.Snapshot, agent caller.Caller, id string) (who caller.Caller, access warrenv1.DockerSocket, err error) {
	if authority.IsRemoved(s.Authority(), agent.Name) {
		return who, access, authority.RefuseNode(s, agent.Name)
	}
	task := s.Task(id)
	if task == nil || task.GetNodeId() != agent.Name {
		return who, access, refusal.Errorf(refusal.Forbidden, "node %s has no task %s", agent.Name, id)
	}
	revision := s.Revision(task.GetServiceId(), task.GetRevision())
	access = specs.DockerAccess(revision.GetTask().GetContainer(), false)
	if access == warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED {
		return who, access, refusal.Errorf(refusal.Forbidden, "service %s may not use Docker's API: change that with `warrenctl service update %[1]s --docker-socket read`", task.GetServiceName())
	}
	name := AuthorOf(revision)
	role := taskRole(s, name)
	if role == warrenv1.Role_ROLE_UNSPECIFIED {
		return who, access, refusal.Errorf(refusal.Forbidden, "service %s has the rights of %s, who is no user of the cluster: update the service as a user, or as root on a manager", task.GetServiceName(), name)
	}
	return caller.Caller{Role: role, Name: name, Addr: agent.Addr, Task: id, TaskService: task.GetServiceName()}, access, nil
}

// AuthorOf returns the user whose rights the tasks of a revision, or the jobs of a schedule, have.
func AuthorOf(o interface {
	GetRightsOf() string
	GetWrittenBy() string
}) string {
	return cmp.Or(o.GetRightsOf(), o.GetWrittenBy())
}

// RightsAfter returns the field rights_of of the revision that a user creates with a change of a service, or
// of the schedule that a user has changed. If the change only restarts the same program, or gives it other
// resources, the program keeps the rights of its author. Otherwise a user of one stack would get more rights
// when an operator restarts a service. The same is true for new values of secrets and configs from an
// operator of the cluster. A user of one stack could use them to control a program with more rights. The user
// takes over a service whose author was removed.
func RightsAfter(s state.Snapshot, author string, before, after *warrenv1.ServiceSpec, by string) string {
	if author == by || taskRole(s, author) == warrenv1.Role_ROLE_UNSPECIFIED ||
		!sameProgram(before, after, taskRole(s, by) == warrenv1.Role_ROLE_OPERATOR) {
		return ""
	}
	return author
}

// sameProgram reports whether two specs run the same program. The parameter `anyValue` permits different values
// of its secrets and configs.
func sameProgram(a, b *warrenv1.ServiceSpec, anyValue bool) bool {
	a, b = withoutAmounts(a), withoutAmounts(b)
	if anyValue {
		for _, spec := range []*warrenv1.ServiceSpec{a, b} {
			for _, u := range spec.GetTask().GetContainer().GetSecrets() {
				u.Version = 0
			}
		}
	}
	return proto.Equal(a, b)
}

// CheckUserName refuses the name root for users who are not admins. Tasks that root has deployed on a
// manager's machine have an operator's rights, and the tasks of such a user would get these rights when
// the user is removed.
func CheckUserName(name string, role warrenv1.Role) error {
	if name == root && role != warrenv1.Role_ROLE_ADMIN {
		return refusal.InvalidField("name", "root also stands for the account root on the managers, so only an admin can have this name: choose another one")
	}
	return nil
}

// taskRole returns the role of tasks that a user has deployed, or the unspecified role if there is no such
// user. People who have signed in are no users, whatever their name at the identity provider: see
// caller.With.
func taskRole(s state.Snapshot, name string) warrenv1.Role {
	role := s.User(name).GetRole()
	if role == warrenv1.Role_ROLE_ADMIN || role == warrenv1.Role_ROLE_UNSPECIFIED && name == root {
		return warrenv1.Role_ROLE_OPERATOR
	}
	return role
}

// refuseTask returns an error if the node of a task was removed, or if the user who deployed the task was
// removed or has another role now.
func refuseTask(s state.Snapshot, who caller.Caller) error {
	if node := s.Task(who.Task).GetNodeId(); authority.IsRemoved(s.Authority(), node) {
		return authority.RefuseNode(s, node)
	}
	now := taskRole(s, who.Name)
	reads := who.Role == warrenv1.Role_ROLE_VIEWER && now != warrenv1.Role_ROLE_UNSPECIFIED && !pki.IsStackUser(now)
	if now != who.Role && !reads {
		return authority.ErrUserRemoved
	}
	return nil
}
