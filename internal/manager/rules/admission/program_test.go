package admission

import (
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestProgramDistrustsImage(t *testing.T) {
	user := func(name string, role warrenv1.Role, stacks ...string) *warrenv1.User {
		return &warrenv1.User{Meta: &warrenv1.Meta{Id: name}, Role: role, Stacks: stacks}
	}
	const deployer, operator = warrenv1.Role_ROLE_STACK_DEPLOYER, warrenv1.Role_ROLE_OPERATOR
	s := statetest.New(t, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.ReserveHostAccess = true }),
		user("ada", warrenv1.Role_ROLE_ADMIN), user("olga", operator), user("dev", warrenv1.Role_ROLE_STACK_OPERATOR, "shop"),
		user("ci", deployer, "shop"), user("ci2", deployer, "shop"), user("both", deployer, "shop", "bank")).Snapshot()
	docker := func(author string) Program {
		return Program{"shop", &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{DockerSocket: warrenv1.DockerSocket_DOCKER_SOCKET_WRITE}}, author, "", ""}
	}
	plain := Program{"shop", &warrenv1.TaskSpec{}, "ada", "", ""}
	privileged := Program{"shop", &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Privileged: true}}, "ada", "", ""}
	ofStack := &warrenv1.Image{PushedBy: "ci", PushedAs: deployer, Stack: "shop"}
	for name, c := range map[string]struct {
		program Program
		image   *warrenv1.Image
		trusted bool
	}{
		"no special rights":           {plain, ofStack, true},
		"own rights":                  {docker("ci"), ofStack, true},
		"same rights":                 {docker("ci2"), ofStack, true},
		"author with further stack":   {docker("both"), ofStack, false},
		"operator of the stack":       {docker("dev"), ofStack, false},
		"root":                        {docker("root"), ofStack, false},
		"tasks are never admins":      {docker("ada"), &warrenv1.Image{PushedBy: "olga", PushedAs: operator}, true},
		"pushed before a promotion":   {privileged, &warrenv1.Image{PushedBy: "ada", PushedAs: operator}, false},
		"older version, admin":        {privileged, &warrenv1.Image{PushedBy: "ada"}, true},
		"older version, root":         {privileged, &warrenv1.Image{PushedBy: "root"}, true},
		"older version, operator":     {privileged, &warrenv1.Image{PushedBy: "olga"}, false},
		"older version, removed user": {privileged, &warrenv1.Image{PushedBy: "gone"}, false},
		"older version, stack":        {docker("olga"), &warrenv1.Image{PushedBy: "gone", Stack: "shop"}, false},
	} {
		if got := c.program.Distrusts(s, c.image); (got == "") != c.trusted {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

// Each run of a schedule looks up the tag again.
func TestScheduledJobGetsNoImageOfOperator(t *testing.T) {
	for role, want := range map[warrenv1.Role]bool{
		warrenv1.Role_ROLE_OPERATOR: false, warrenv1.Role_ROLE_ADMIN: true, warrenv1.Role_ROLE_UNSPECIFIED: true,
	} {
		s := statetest.New(t, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.ReserveHostAccess = true }),
			&warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/report:1"}, Digest: "sha256:1", PushedBy: "olga", PushedAs: role}).Snapshot()
		job := &warrenv1.ServiceSpec{
			Name: "report-1", Labels: map[string]string{specs.ScheduleLabel: "report"},
			Task: &warrenv1.TaskSpec{Network: warrenv1.NetworkMode_NETWORK_MODE_HOST, Container: &warrenv1.ContainerSpec{Image: "report:1"}},
		}
		_, err := Create(s, state.New(time.Now()), "id", job, "root", "root", "")
		if want && err != nil || !want && (err == nil || !strings.Contains(err.Error(), "report:1@sha256:1")) {
			t.Errorf("pushed as %v: got %v", role, err)
		}
	}
}
