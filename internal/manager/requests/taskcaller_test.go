package requests

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A task has the rights of the user who deployed its revision, and never more than an operator.
func TestTaskCallsAsUserWhoDeployedIt(t *testing.T) {
	const (
		unset = warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED
		read  = warrenv1.DockerSocket_DOCKER_SOCKET_READ
		write = warrenv1.DockerSocket_DOCKER_SOCKET_WRITE
		node  = warrenv1.DockerSocket_DOCKER_SOCKET_NODE
	)
	mounted := []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: specs.DockerSocket, Target: "/d"}}
	for name, c := range map[string]struct {
		by       string
		access   warrenv1.DockerSocket
		mounts   []*warrenv1.Mount
		on       string
		role     warrenv1.Role
		readOnly bool
		refused  string
	}{
		"administrator":     {by: "ann", access: write, role: warrenv1.Role_ROLE_OPERATOR},
		"operator":          {by: "bob", access: write, role: warrenv1.Role_ROLE_OPERATOR},
		"user of a stack":   {by: "ci", access: write, role: warrenv1.Role_ROLE_STACK_OPERATOR},
		"root on a manager": {by: "root", access: write, role: warrenv1.Role_ROLE_OPERATOR},
		"only reads":        {by: "bob", access: read, role: warrenv1.Role_ROLE_OPERATOR, readOnly: true},
		"mounts the socket": {by: "bob", access: unset, mounts: mounted, role: warrenv1.Role_ROLE_OPERATOR, readOnly: true},
		"removed user":      {by: "eve", access: write, refused: "rights of eve"},
		"no access":         {by: "ann", access: unset, refused: "--docker-socket read"},
		"Docker of node":    {by: "ann", access: node, mounts: mounted, refused: "--docker-socket read"},
		"other node":        {by: "ann", access: write, on: "n2", refused: "no task t1"},
	} {
		t.Run(name, func(t *testing.T) {
			service := statetest.Replicated("web", 1)
			service.WrittenBy = "ann"
			revision := statetest.Revision(service)
			revision.WrittenBy = c.by
			revision.Task = &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "app", DockerSocket: c.access, Mounts: c.mounts}}
			s := statetest.New(t, service, statetest.Task("t1", "web", 1, "n1"),
				&warrenv1.User{Meta: &warrenv1.Meta{Id: "ann"}, Role: warrenv1.Role_ROLE_ADMIN},
				&warrenv1.User{Meta: &warrenv1.Meta{Id: "bob"}, Role: warrenv1.Role_ROLE_OPERATOR},
				&warrenv1.User{Meta: &warrenv1.Meta{Id: "ci"}, Role: warrenv1.Role_ROLE_STACK_OPERATOR, Stacks: []string{"shop"}})
			statetest.Put(t, s, revision)
			agent := caller.Caller{Role: warrenv1.Role_ROLE_AGENT, Name: "n1"}
			if c.on != "" {
				agent.Name = c.on
			}
			who, access, err := TaskCaller(s.Snapshot(), agent, "t1")
			if c.refused != "" {
				if err == nil || !strings.Contains(err.Error(), c.refused) {
					t.Errorf("got %v, want %s", err, c.refused)
				}
				return
			}
			if err != nil || who.Role != c.role || who.Name != c.by || (access == read) != c.readOnly || who.TaskService != "web" {
				t.Fatalf("got %+v, %v, %v", who, access, err)
			}
			if err := RefuseRemoved(s.Snapshot(), who); err != nil {
				t.Errorf("refused at once: %v", err)
			}
			if user := s.Snapshot().User(c.by); user != nil {
				statetest.Remove(t, s, state.KeyOf(user))
			}
			if err := RefuseRemoved(s.Snapshot(), who); (err == nil) != (c.by == "root") {
				t.Errorf("after the removal of the user: %v", err)
			}
		})
	}
}

func TestTasksOfRemovedNodeHaveNoRights(t *testing.T) {
	service := statetest.Replicated("web", 1)
	revision := statetest.Revision(service)
	revision.WrittenBy, revision.Task = "root", &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{DockerSocket: warrenv1.DockerSocket_DOCKER_SOCKET_WRITE}}
	founded, err := authority.Create(statetest.ClusterID, authority.NewKey(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s := statetest.New(t, service, revision, founded, statetest.Node("n1"), statetest.Task("t1", "web", 1, "n1"))
	agent := caller.Caller{Role: warrenv1.Role_ROLE_AGENT, Name: "n1"}
	who, _, err := TaskCaller(s.Snapshot(), agent, "t1")
	if err != nil {
		t.Fatal(err)
	}
	change := state.New(time.Now())
	authority.Remove(change, s.Snapshot(), "n1", time.Now())
	statetest.Commit(t, statetest.NewProposer(s), change)
	if _, _, err := TaskCaller(s.Snapshot(), agent, "t1"); err == nil {
		t.Error("a new request was accepted")
	}
	if err := RefuseRemoved(s.Snapshot(), who); err == nil {
		t.Error("an open stream continues")
	}
}

func TestRestartKeepsRightsOfAuthor(t *testing.T) {
	service := statetest.Replicated("web", 1)
	revision := statetest.Revision(service)
	revision.WrittenBy = "ci"
	s := statetest.New(t, service, revision, &warrenv1.User{Meta: &warrenv1.Meta{Id: "ci"}, Role: warrenv1.Role_ROLE_STACK_OPERATOR, Stacks: []string{"shop"}})
	for name, c := range map[string]struct {
		change func(*warrenv1.ServiceSpec)
		want   string
	}{
		"restart": {func(s *warrenv1.ServiceSpec) { s.Task.Force++ }, "ci"},
		"limits":  {func(s *warrenv1.ServiceSpec) { s.Task.Limits = &warrenv1.Resources{MemoryBytes: 1 << 20} }, "ci"},
		"image":   {func(s *warrenv1.ServiceSpec) { s.Task.Container = &warrenv1.ContainerSpec{Image: "other"} }, ""},
	} {
		after := proto.CloneOf(service.GetSpec())
		c.change(after)
		if got := RightsAfter(s.Snapshot(), AuthorOf(revision), service.GetSpec(), after, "ann"); got != c.want {
			t.Errorf("%s: got the rights of %q, want %q", name, got, c.want)
		}
	}
	// With another config, a user of one stack could control a program of an operator of the cluster.
	before := proto.CloneOf(service.GetSpec())
	before.Task.Container = &warrenv1.ContainerSpec{Secrets: []*warrenv1.SecretUse{{Name: "settings", Version: 1}}}
	after := proto.CloneOf(before)
	after.Task.Container.Secrets[0].Version = 2
	for by, want := range map[string]string{"root": "ci", "dev": ""} {
		if got := RightsAfter(s.Snapshot(), "ci", before, after, by); got != want {
			t.Errorf("another value from %s: got the rights of %q, want %q", by, got, want)
		}
	}
	statetest.Remove(t, s, state.KeyOf(s.Snapshot().User("ci")))
	if got := RightsAfter(s.Snapshot(), AuthorOf(revision), service.GetSpec(), service.GetSpec(), "ann"); got != "" {
		t.Errorf("after the removal of the user: got %q", got)
	}
}
