package supervisor

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// After random events in random order: (attempt, state) never decreases; an ended task never runs
// again; at most one container of a task runs; only programs that run, are healthy and are not
// being stopped receive connections; and at the end the containers match the assignments.
func TestRandomEventsKeepTaskInvariants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rapid.Check(struct{ testing.TB }{t}, func(r *rapid.T) {
			n := makeNode(t)
			defer func() { n.stop() }()
			n.t = r
			w := &world{node: n, wanted: map[string]*warrenv1.Assignment{}}
			n.runtime.stepTime = rapid.SampledFrom([]time.Duration{0, time.Millisecond}).Draw(r, "step time")
			n.network.attachTime = rapid.SampledFrom([]time.Duration{0, 700 * time.Millisecond}).Draw(r, "attach time")
			n.network.size = rapid.IntRange(1, 20).Draw(r, "addresses")
			r.Repeat(map[string]func(*rapid.T){
				"assign": w.assign, "shutdown": w.shutdown, "remove": w.remove, "lose": w.lose,
				"exit": w.exit, "trouble": w.trouble, "pass": w.pass, "resync": w.resync,
				"kill": w.kill, "reboot": w.reboot, "full": w.full, "listen": w.listen, "overlay": w.overlay, "health": w.changeHealth,
				"": w.check,
			})
			w.calmDown()
			w.check(r)
		})
	})
}

type world struct {
	*node
	next   int
	wanted map[string]*warrenv1.Assignment // the current assignments
}

func (w *world) pick(r *rapid.T) *warrenv1.Assignment {
	if len(w.wanted) == 0 {
		r.Skip("no tasks")
	}
	ids := w.ids()
	return w.wanted[rapid.SampledFrom(ids).Draw(r, "task")]
}

func (w *world) ids() []string {
	var ids []string
	for id := range w.wanted {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

func (w *world) assign(r *rapid.T) {
	w.next++
	a := assignment(fmt.Sprintf("t%d", w.next), policy(&warrenv1.RestartPolicy{
		Condition: warrenv1.RestartCondition(rapid.IntRange(0, 3).Draw(r, "condition")),
	}))
	if rapid.Bool().Draw(r, "bounded") {
		a.Spec.Restart.MaxAttempts = new(uint32(rapid.IntRange(0, 2).Draw(r, "attempts")))
	}
	a.Spec.Container.StopGracePeriod = durationpb.New(time.Second)
	a.Spec.Network = warrenv1.NetworkMode(rapid.IntRange(0, 3).Draw(r, "network"))
	a.Spec.Container.DrainPeriod = durationpb.New(time.Duration(rapid.IntRange(0, 1).Draw(r, "drain")) * time.Second)
	if rapid.Bool().Draw(r, "declares ports") {
		w.network.change(func() { w.network.declaring[a.Task.Meta.Id] = true })
	}
	if rapid.Bool().Draw(r, "probed") {
		a.Spec.Health = tcpCheck(warrenv1.UnhealthyAction(rapid.IntRange(1, 2).Draw(r, "on failure")))
	}
	w.wanted[a.Task.Meta.Id] = a
	w.node.assign(a)
}

// tcpCheck returns a check that marks a failing program as unhealthy after two seconds.
func tcpCheck(then warrenv1.UnhealthyAction) *warrenv1.HealthCheck {
	return &warrenv1.HealthCheck{
		Probe:    &warrenv1.HealthCheck_Tcp{Tcp: &warrenv1.TcpProbe{Port: 80}},
		Interval: durationpb.New(time.Second), Retries: 2, OnFailure: then,
	}
}

// changeHealth makes the probes of a program fail or succeed.
func (w *world) changeHealth(r *rapid.T) {
	ids := w.runtime.running()
	if len(ids) == 0 {
		r.Skip("nothing runs")
	}
	w.runtime.sicken(rapid.SampledFrom(ids).Draw(r, "container"), rapid.SampledFrom([]string{"", "ill", "very ill"}).Draw(r, "with"))
	w.settle()
}

// change assigns a changed copy of a task. It makes a copy, because messages that were sent must
// not be modified.
func (w *world) change(a *warrenv1.Assignment, f func(*warrenv1.Task)) {
	a = proto.CloneOf(a)
	f(a.Task)
	w.wanted[a.Task.Meta.Id] = a
	w.node.assign(a)
}

func (w *world) shutdown(r *rapid.T) {
	w.change(w.pick(r), func(t *warrenv1.Task) { t.Desired = wantShutdown })
}

func (w *world) lose(r *rapid.T) {
	w.change(w.pick(r), func(t *warrenv1.Task) { t.Status = &warrenv1.TaskStatus{State: lost} })
}

func (w *world) remove(r *rapid.T) {
	id := w.pick(r).GetTask().GetMeta().GetId()
	delete(w.wanted, id)
	w.node.remove(id)
}

func (w *world) exit(r *rapid.T) {
	ids := w.runtime.running()
	if len(ids) == 0 {
		r.Skip("nothing runs")
	}
	w.runtime.end(rapid.SampledFrom(ids).Draw(r, "container"), uint32(rapid.IntRange(0, 2).Draw(r, "code")), false)
	w.settle()
}

func (w *world) trouble(r *rapid.T) {
	method := rapid.SampledFrom(troublesome).Draw(r, "method")
	var err error
	if rapid.Bool().Draw(r, "on") {
		err = workload.Transient(fmt.Errorf("%s does not work now", method))
	}
	w.setTrouble(method, err)
}

// troublesome contains the methods of the runtime and the network that may fail.
var troublesome = []string{"create", "start", "remove", "list", "attach", "detach", "attached"}

func (w *world) setTrouble(method string, err error) {
	w.runtime.setTrouble(method, err)
	w.network.setTrouble(method, err)
}

// listen makes a program listen on its ports.
func (w *world) listen(r *rapid.T) {
	ids := w.runtime.running()
	if len(ids) == 0 {
		r.Skip("nothing runs")
	}
	id := rapid.SampledFrom(ids).Draw(r, "container")
	w.network.change(func() { w.network.listens[id] = true })
	w.settle()
}

// overlay starts or stops the overlay.
func (w *world) overlay(r *rapid.T) {
	w.network.setUp(rapid.Bool().Draw(r, "up"))
	w.settle()
}

func (w *world) pass(r *rapid.T) {
	w.node.pass(time.Duration(rapid.SampledFrom([]int{1, 500, 1500, 60_000}).Draw(r, "ms")) * time.Millisecond)
}

func (w *world) resync(*rapid.T) {
	w.runtime.tell(workload.Resync{})
	w.settle()
}

func (w *world) kill(*rapid.T) {
	w.node.kill()
	w.node.start()
}

func (w *world) reboot(*rapid.T) {
	w.node.reboot()
	w.node.start()
}

func (w *world) full(*rapid.T) {
	var all []*warrenv1.Assignment
	for _, id := range w.ids() {
		all = append(all, w.wanted[id])
	}
	w.assignAll(all...)
}

func (w *world) check(r *rapid.T) {
	if violations := w.violations(); len(violations) > 0 {
		r.Fatalf("%q", violations)
	}
	select {
	case <-w.supervisor.listed:
	default:
		return // the containers are not listed yet
	}
	alive := map[string]bool{}
	for _, id := range w.runtime.running() {
		alive[taskOf(id)] = true
	}
	w.supervisor.mu.Lock()
	defer w.supervisor.mu.Unlock()
	for id := range w.supervisor.tasks {
		if w.network.serves(id) && !alive[id] {
			r.Fatalf("connections are sent to %s, which does not run", id)
		}
	}
	for id, status := range w.told {
		health := status.GetHealth().GetState()
		if len(status.GetIncidents()) > maxIncidents || status.GetServing() && health != healthHealthy && health != 0 {
			r.Fatalf("task %s is reported as %v", id, status)
		}
		if w.network.serves(id) && health != healthHealthy && health != 0 && status.GetState() == running {
			r.Fatalf("connections are sent to %s, which is not healthy: %v", id, status)
		}
	}
}

// calmDown ends all errors and checks that the containers match the assignments.
func (w *world) calmDown() {
	for _, method := range troublesome {
		w.setTrouble(method, nil)
	}
	w.network.setUp(true)
	for _, id := range w.runtime.all() {
		w.runtime.sicken(id, "")
	}
	w.runtime.tell(workload.Resync{})
	w.full(nil)
	w.node.pass(10 * time.Minute)
	w.network.change(func() {
		for _, id := range w.runtime.running() {
			w.network.listens[id] = true
		}
	})
	w.settle()
	want, placed := []string{}, []string{}
	for _, id := range w.ids() {
		switch status := w.reported[id]; {
		case w.wanted[id].GetTask().GetStatus().GetState() == lost:
			// The manager has marked the task as lost, so the agent does not report its status any
			// more.
		case status.GetState() == running:
			want = append(want, id)
			on := specs.OnOverlay(w.wanted[id].GetSpec())
			if on {
				placed = append(placed, id)
			}
			if probed := w.wanted[id].GetSpec().GetHealth() != nil; probed != (status.GetHealth().GetState() == healthHealthy) {
				w.t.Fatalf("the final status of task %s is %v", id, status)
			}
			if !status.GetServing() || status.GetMessage() != "" || (status.GetAddress() != "") != on || w.network.serves(id) != on {
				w.t.Fatalf("the final status of task %s is %v, served %v", id, status, w.network.serves(id))
			}
		case status.GetState() < complete:
			w.t.Fatalf("the final status of task %s is %v", id, status)
		}
	}
	got := []string{}
	for _, id := range w.runtime.all() {
		got = append(got, taskOf(id))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		w.t.Fatalf("got containers of %q, want %q", got, want)
	}
	if volumes, err := (fakeVolumes{w.runtime}).List(); err != nil || !slices.Equal(volumes, want) {
		w.t.Fatalf("got volumes of %q (error %v), want %q", volumes, err, want)
	}
	if attached, err := w.network.Attached(w.supervisor.ctx); err != nil || !slices.Equal(attached, placed) {
		w.t.Fatalf("got attached tasks %q (error %v), want %q", attached, err, placed)
	}
}
