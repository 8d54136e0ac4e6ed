package dispatch

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// onNetworks returns a service on some networks, with or without a published port.
func onNetworks(name string, published bool, networks ...string) *warrenv1.Service {
	return statetest.Replicated(name, 1, func(s *warrenv1.Service) { attach(s, published, networks...) })
}

func attach(s *warrenv1.Service, published bool, networks ...string) {
	s.Spec.Networks, s.Endpoint = nil, &warrenv1.ServiceEndpoint{Vip: "10.224.0.9"}
	for _, n := range networks {
		s.Spec.Networks = append(s.Spec.Networks, &warrenv1.NetworkAttachment{Network: n})
	}
	if published {
		s.Endpoint.Ports = []*warrenv1.PublishedPort{{Published: 80, Target: 80}}
	}
}

func (r *fixture) onlyUsedServices(only bool) {
	change := state.New(time.Now())
	state.Update(change, r.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) { c.Spec = &warrenv1.ClusterSpec{OnlyUsedServices: only} })
	statetest.Commit(r.t, r.proposer, change)
}

func TestNodeReceivesOnlyServicesThatItsTasksCanUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		web, db, site, other := onNetworks("web", false, "shop"), onNetworks("db", false, "shop"), onNetworks("site", true, "blog"), onNetworks("other", false, "blog")
		r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2"), web, db, site, other,
			statetest.Revision(web), servingTask("t1", "db", 1, "n2"), servingTask("t2", "site", 1, "n2"), servingTask("t3", "other", 1, "n2"))
		r.onlyUsedServices(true)
		a := r.dial("n1")
		var k networkView
		check := func(when string, services, tasks []string) {
			t.Helper()
			a.readNetwork(&k)
			if got := slices.Sorted(maps.Keys(k.vips)); !slices.Equal(got, services) {
				t.Errorf("%s: got services %q, want %q", when, got, services)
			}
			if got := slices.Sorted(maps.Keys(k.tasks)); !slices.Equal(got, tasks) {
				t.Errorf("%s: got tasks %q, want %q", when, got, tasks)
			}
		}
		check("without tasks", []string{"site"}, []string{"t2"})

		change := state.New(time.Now())
		change.Create(servingTask("t4", "web", 1, "n1"))
		statetest.Commit(t, r.proposer, change)
		check("with a task", []string{"db", "site", "web"}, []string{"t1", "t2", "t4"})

		r.onlyUsedServices(false)
		check("with all services", []string{"db", "other", "site", "web"}, []string{"t1", "t2", "t3", "t4"})
	})
}

// An agent resets the connections to a removed task.
func TestTaskOfServiceNoLongerNeededRemovedWhenItEnds(t *testing.T) {
	for name, db := range map[string]*warrenv1.Service{
		"network removed": onNetworks("db", false, "shop", "blog"),
		"port removed":    onNetworks("db", true, "blog"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				web := onNetworks("web", false, "shop")
				r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2"), web, db,
					statetest.Revision(web), servingTask("t1", "web", 1, "n1"), servingTask("t2", "db", 1, "n2"))
				r.onlyUsedServices(true)
				a := r.dial("n1")
				var k networkView
				a.readNetwork(&k)
				change := state.New(time.Now())
				state.Update(change, r.store.Snapshot().Service("db"), func(s *warrenv1.Service) { attach(s, false, "blog") })
				statetest.Commit(t, r.proposer, change)
				a.readNetwork(&k)
				if _, known := k.tasks["t2"]; !known || k.vips["db"] != "" {
					t.Errorf("got services %v and tasks %v, want the task without its service", k.vips, k.tasks)
				}
				r.edit("t2", func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_COMPLETE })
				a.readNetwork(&k)
				if _, known := k.tasks["t2"]; known {
					t.Error("the task has ended, but was not removed")
				}
			})
		})
	}
}

func TestTaskStopsWithoutNodesThatDoNotKnowIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		web := onNetworks("web", false, "shop")
		r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2"), web, statetest.Revision(web), servingTask("t1", "web", 1, "n1"))
		r.onlyUsedServices(true)
		a, b, k := r.dial("n1"), r.dial("n2"), &networkView{}
		a.welcome()
		a.assignments()
		b.welcome()
		a.acknowledge(k)
		r.edit("t1", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
		a.acknowledge(k)
		a.expectStop("t1")
	})
}

// After any changes, a node knows the current endpoints of all services that its tasks can use, and no
// outdated ones.
func TestNodeKnowsServicesOfItsTasksAfterRandomChanges(t *testing.T) {
	for seed := range uint64(50) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { changeRandomly(t, rand.New(rand.NewPCG(seed, 1))) })
		})
	}
}

func changeRandomly(t *testing.T, random *rand.Rand) {
	networks, services := []string{"a", "b", "c", "d"}, []string{"s1", "s2", "s3", "s4", "s5"}
	some := func() []string { return networks[random.IntN(3):][:1+random.IntN(2)] }
	objects := []state.Object{overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2")}
	for _, name := range services {
		s := onNetworks(name, random.IntN(2) == 0, some()...)
		objects = append(objects, s, statetest.Revision(s))
	}
	r := newFixture(t, objects...)
	r.onlyUsedServices(true)
	a := r.dial("n1")
	var k networkView
	for step := range 60 {
		s, change := r.store.Snapshot(), state.New(time.Now())
		switch tasks := slices.Collect(s.Tasks()); random.IntN(4) {
		case 0:
			change.Create(servingTask(fmt.Sprintf("t%d", step+1), services[random.IntN(len(services))], uint32(step+1), []string{"n1", "n2", "n2"}[random.IntN(3)]))
		case 1:
			state.Update(change, s.Service(services[random.IntN(len(services))]), func(s *warrenv1.Service) { attach(s, random.IntN(2) == 0, some()...) })
		case 2:
			if len(tasks) > 0 {
				state.Update(change, tasks[random.IntN(len(tasks))], func(t *warrenv1.Task) { t.Status.Serving = !t.Status.Serving })
			}
		case 3:
			if len(tasks) > 3 {
				change.Delete(tasks[random.IntN(len(tasks))])
			}
		}
		statetest.Commit(t, r.proposer, change)
		if random.IntN(3) > 0 {
			continue // several changes at once
		}
		a.readNetwork(&k)
		s = r.store.Snapshot()
		groups := netconfig.Groups(s, "n1")
		for task := range s.Tasks() {
			serving, known := k.tasks[task.GetMeta().GetId()]
			if needed := netconfig.Needs(s.Cluster(), groups, s.Service(task.GetServiceId())); needed && !known || known && serving != task.GetStatus().GetServing() {
				t.Fatalf("step %d: task %v is needed: %v, known: %v, serving: %v", step, task, needed, known, serving)
			}
		}
		for id := range k.tasks {
			if s.Task(id) == nil {
				t.Fatalf("step %d: the deleted task %s is still known", step, id)
			}
		}
	}
}
