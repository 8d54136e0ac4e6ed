package requestcheck

import (
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/cuemby/warren/internal/ingress/counts"
	"github.com/cuemby/warren/internal/manager/dispatch/requestcheck"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	oldRevision, newRevision = 1, 2

	before    = 600 // requests before the rollout, but those of at least 5 s
	monitor   = rolloutpolicy.DefaultMonitor
	taskStart = 500 * time.Millisecond
	// reaction is the time from a report until the ingress nodes have withdrawn the new tasks.
	reaction  = 100 * time.Millisecond
	suspicion = 30 * time.Second // how long a rollout waits for more requests
)

// step is a time of a rollout in which the same tasks serve.
type step struct {
	lasts    time.Duration
	old, new int    // tasks
	weight   uint32 // of the new revision in percent; 0: all tasks are equal
}

// shape is a kind of rollout.
type shape struct {
	name  string
	steps []step
	// alone is set if the revisions never serve at the same time.
	alone bool
	// prepare is how long the new task still serves while a rollback prepares the old one.
	prepare time.Duration
}

func startFirst(replicas int) shape {
	steps := []step{{lasts: monitor, old: replicas, new: 1}}
	for n := 1; n < replicas; n++ {
		steps = append(steps, step{lasts: taskStart, old: replicas - n, new: n})
	}
	if replicas > 1 {
		steps = append(steps, step{lasts: monitor, new: replicas})
	}
	return shape{name: "start-first-" + strconv.Itoa(replicas), steps: steps}
}

func stopFirst(replicas int) shape {
	var steps []step
	for n := 1; n <= replicas; n++ {
		steps = append(steps, step{lasts: taskStart, old: replicas - n, new: n - 1})
		if n == 1 || n == replicas {
			steps = append(steps, step{lasts: monitor, old: replicas - n, new: n})
		}
	}
	return shape{name: "stop-first-" + strconv.Itoa(replicas), steps: steps, alone: replicas == 1, prepare: 200 * time.Millisecond}
}

var (
	blueGreen = shape{name: "blue-green", alone: true, steps: []step{{lasts: monitor, new: 3}}}
	canary    = shape{name: "canary", steps: []step{
		{lasts: 10 * time.Second, old: 4, new: 1, weight: 10}, {lasts: 5 * time.Second, old: 4, new: 2, weight: 50}, {lasts: monitor, new: 4},
	}}
	shapes = []shape{startFirst(1), startFirst(3), startFirst(10), canary, blueGreen, stopFirst(3), stopFirst(1)}
)

// request is what decides about the status of a request.
type request struct {
	at     time.Duration // 0 is the start of the rollout
	new    bool          // the task has the new revision
	age    time.Duration // of the task
	client int
}

// world is one simulated rollout. Situations change its first fields.
type world struct {
	*rand.Rand
	shape   shape
	rate    float64 // requests a second
	clients int
	client  func(at time.Duration) int // nil: any of the clients
	status  func(request) int
	// The first ingress node is lost at lostNode, and the leader at lostLeader, unless these are 0.
	lostNode, lostLeader time.Duration

	now     time.Duration
	nodes   []*node
	tasks   []task
	started map[string]time.Duration // by task
	waiting []int                    // the clients of requests that wait for a task

	verdict      warrenv1.RequestVerdict
	suspectUntil time.Duration
	goneAt       time.Duration // when the rollback has withdrawn the new tasks; 0: no rollback
	failed       int           // requests of the new revision
}

type task struct {
	id     string
	new    bool
	weight float64
}

// node is an ingress node.
type node struct {
	counts   *counts.Service
	due      time.Duration // of the next report; 0: none
	received *warrenv1.RequestCounts
}

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func newWorld(seed uint64, s shape, rate float64) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 1)), shape: s, rate: rate, started: map[string]time.Duration{}}
	w.now = -time.Duration(max(5, before/rate) * float64(time.Second))
	w.clients = []int{5, 50, 5000}[w.IntN(3)]
	for range 1 + w.IntN(3) {
		n := &node{}
		n.counts = counts.NewService("web", func(_ *counts.Service, delay time.Duration) {
			n.due = min(cmp.Or(n.due, w.now+delay), w.now+delay)
		})
		w.nodes = append(w.nodes, n)
	}
	return w
}

// between returns a random time.
func (w *world) between(from, to time.Duration) time.Duration {
	return from + time.Duration(w.Int64N(int64(to-from)))
}

// fails returns the status 500 with a probability, and else 200.
func (w *world) fails(probability float64) int {
	if w.Float64() < probability {
		return 500
	}
	return 200
}

// lasts returns the duration of the rollout if it never waits.
func (w *world) lasts() (sum time.Duration) {
	for _, s := range w.shape.steps {
		sum += s.lasts
	}
	return sum
}

// run simulates the rollout, and reports whether it was rolled back.
func (w *world) run() bool {
	steps := w.shape.steps
	w.apply(step{old: max(1, steps[0].old)}, nil)
	compared := &warrenv1.ComparedRollout{From: oldRevision, To: newRevision}
	for next := time.Duration(0); ; {
		arrival := w.now + time.Duration(w.ExpFloat64()/w.rate*float64(time.Second))
		w.report(arrival)
		w.now = arrival
		waits := w.verdict == warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT && w.now < w.suspectUntil
		switch {
		case w.goneAt != 0 && w.now >= w.goneAt:
			return true
		case w.goneAt != 0 || waits || w.now < next:
		case len(steps) == 0:
			return false
		default:
			w.apply(steps[0], compared)
			next, steps = w.now+steps[0].lasts, steps[1:]
		}
		client := w.IntN(w.clients)
		if w.client != nil {
			client = w.client(w.now)
		}
		if w.waiting = append(w.waiting, client); len(w.tasks) > 0 {
			for _, client := range w.waiting {
				w.send(client)
			}
			w.waiting = w.waiting[:0]
		}
	}
}

// apply sends the tasks of a step to the ingress nodes.
func (w *world) apply(s step, compared *warrenv1.ComparedRollout) {
	w.tasks = nil
	web := &warrenv1.WebService{Compared: compared}
	add := func(revision uint64, n int, percent uint32) {
		group := &warrenv1.WebTaskGroup{Weight: uint32(n)}
		if s.weight > 0 {
			group.Weight = percent
		}
		for i := range n {
			id := strconv.Itoa(int(revision)*100 + i)
			group.Tasks = append(group.Tasks, &warrenv1.WebTask{TaskId: id, Revision: revision})
			w.tasks = append(w.tasks, task{id, revision == newRevision, float64(group.GetWeight()) / float64(n)})
			if _, known := w.started[id]; !known {
				w.started[id] = w.now
			}
		}
		web.Groups = append(web.Groups, group)
	}
	add(oldRevision, s.old, 100-s.weight)
	add(newRevision, s.new, s.weight)
	for _, n := range w.nodes {
		n.counts.Update(web)
	}
}

// send sends a request through a random node to a random task.
func (w *world) send(client int) {
	nodes := w.nodes
	if w.lostNode != 0 && w.now > w.lostNode {
		nodes = nodes[1:]
	}
	if len(nodes) == 0 {
		return
	}
	sum := 0.0
	for _, t := range w.tasks {
		sum += t.weight
	}
	left := w.Float64() * sum
	t := w.tasks[max(0, slices.IndexFunc(w.tasks, func(t task) bool { left -= t.weight; return left < 0 }))]
	r := request{at: w.now, new: t.new, client: client}
	if t.new {
		r.age = w.now - w.started[t.id]
	}
	status := w.status(r)
	if t.new && status >= 500 {
		w.failed++
	}
	address := netip.AddrFrom4([4]byte{198, 18, byte(client >> 8), byte(client)})
	nodes[w.IntN(len(nodes))].counts.Task(t.id).Begin(epoch.Add(w.now)).End(status, address)
}

// report lets the leader receive the reports that are due before a time.
func (w *world) report(until time.Duration) {
	const election = 2 * time.Second
	for i, n := range w.nodes {
		lost := i == 0 && w.lostNode != 0 && until > w.lostNode
		if w.lostLeader != 0 && until > w.lostLeader && w.now < w.lostLeader+election {
			// The next leader has no counts, until the agents connect one after the other.
			n.received, n.due = nil, w.lostLeader+election+time.Duration(i)*200*time.Millisecond
		}
		if n.due == 0 || n.due > until || lost || w.goneAt != 0 {
			continue
		}
		at := n.due
		n.received, n.due = n.counts.Report(), 0
		w.judge(at)
	}
}

func (w *world) judge(at time.Duration) {
	var reports []*warrenv1.RequestCounts
	for _, n := range w.nodes {
		if n.received != nil {
			reports = append(reports, n.received)
		}
	}
	switch w.verdict = requestcheck.Compare(reports).GetVerdict(); w.verdict {
	case warrenv1.RequestVerdict_REQUEST_VERDICT_WORSE:
		w.goneAt = at + reaction + w.shape.prepare
	case warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT:
		w.suspectUntil = cmp.Or(w.suspectUntil, at+suspicion)
	}
}
