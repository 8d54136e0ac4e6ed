package planning

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/scheduler"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Moves is the result of Rebalance: the tasks to move so that a service is spread evenly.
type Moves struct {
	// Tasks are the tasks to move.
	Tasks []*warrenv1.Task
	// Moving is the number of tasks that are already being moved, or will be replaced for another
	// reason.
	Moving int
}

// Rebalance finds the tasks of a replicated service that must move, so that the service is spread
// evenly: first over the values of its spread preferences, then over nodes. Evenly means that the
// numbers of tasks differ by at most one. Rebalance moves as few tasks as possible. It returns at
// most `limit` tasks. When these tasks have moved, another call returns further tasks.
//
// A task moves only to the node that the scheduler would choose for its replacement. This node, or
// its domain (such as its zone), must have at least two tasks fewer than the task's current node or
// domain.
func Rebalance(s state.Snapshot, service *warrenv1.Service, now time.Time, limit int) Moves {
	b := &balance{
		dueChecker: newDueChecker(s, service), snapshot: s, service: service, trial: scheduler.NewTrial(s, now),
		stopFirst: slot.StopFirst(service), counts: map[string]int{}, movable: map[string][]*warrenv1.Task{},
		domains: map[string][]string{},
	}
	if b.rules == nil {
		return Moves{}
	}
	b.countTasks()
	for len(b.moves.Tasks) < limit {
		task := b.nextMove()
		if task == nil {
			break
		}
		b.moves.Tasks = append(b.moves.Tasks, task)
	}
	return b.moves
}

// balance contains the data of a rebalancing: where the service's tasks are now, and where they
// will be after the moves.
type balance struct {
	dueChecker
	snapshot  state.Snapshot
	service   *warrenv1.Service
	trial     *scheduler.Trial
	stopFirst bool
	// counts is the number of tasks that will be on each node and in each failure domain, such as a
	// zone or a rack. A failure domain contains the nodes that have the same values for the first
	// few spread preferences.
	counts  map[string]int
	domains map[string][]string
	// movable contains the tasks that may move, by their current node. The newest task of each node
	// is last.
	movable map[string][]*warrenv1.Task
	moves   Moves
}

// countTasks counts the tasks on their nodes. A task that is being moved counts on its new node.
func (b *balance) countTasks() {
	var moving []slot.Slot
	for _, s := range slot.Of(b.snapshot, b.service.GetMeta().GetId()) {
		if !s.Fits(b.service) {
			continue
		}
		on := placedTasks(&s)
		stays := slices.IndexFunc(on, func(t *warrenv1.Task) bool { return !b.due(t) })
		switch {
		case stays >= 0:
			t := on[stays]
			b.count(t.GetNodeId(), 1)
			if len(s.Live) == 1 && b.snapshot.Node(t.GetNodeId()).GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY {
				b.movable[t.GetNodeId()] = append(b.movable[t.GetNodeId()], t)
			}
			if len(on) > 1 {
				b.moves.Moving++
			}
		case len(on) > 0:
			b.moves.Moving++
			if len(on) == len(s.Live) { // otherwise the replacement already exists and waits for a node
				moving = append(moving, s)
			}
		}
	}
	for _, s := range moving {
		if b.stopFirst {
			b.remove(s.Live[0])
		}
		if node, _ := b.trial.Place(b.service, b.service.GetRevision(), s.Key); node != "" {
			b.count(node, 1)
		}
	}
	for _, tasks := range b.movable {
		slices.SortFunc(tasks, func(x, y *warrenv1.Task) int {
			return cmp.Or(x.GetMeta().GetCreatedAt().AsTime().Compare(y.GetMeta().GetCreatedAt().AsTime()),
				strings.Compare(x.GetMeta().GetId(), y.GetMeta().GetId()))
		})
	}
}

// remove removes a task from the trial, as if the task had ended. The trial predicts the
// scheduler's decisions. The next tasks that the trial places can use the resources of the removed
// task.
func (b *balance) remove(t *warrenv1.Task) {
	b.trial.Retire(t)
	b.trial.Remove(t)
}

// count adds n to the number of tasks on a node and in each failure domain of the node.
func (b *balance) count(node string, n int) {
	for _, domain := range b.domainsOf(node) {
		b.counts[domain] += n
	}
}

// domainsOf returns the failure domains to which a node belongs, such as its zone and its rack. The
// widest domain comes first, and the node itself comes last.
func (b *balance) domainsOf(node string) []string {
	if domains, known := b.domains[node]; known {
		return domains
	}
	n := b.snapshot.Node(node)
	var domains []string
	var values strings.Builder
	for _, p := range b.rules.Spread() {
		values.WriteString("\x00" + valueOf(p, n))
		domains = append(domains, values.String())
	}
	b.domains[node] = append(domains, node)
	return b.domains[node]
}

// valueOf returns the value that a node has for a spread preference. A removed node has the same
// value as nodes without the label.
func valueOf(p placement.Preference, n *warrenv1.Node) string {
	if n == nil {
		return ""
	}
	return p.Of(n)
}

// nextMove finds the next task whose move improves the balance, and records the move. It returns
// nil if there is no such task. Each call tries the newest movable task of every node again,
// because an earlier move may have made room for this task.
func (b *balance) nextMove() *warrenv1.Task {
	for _, from := range b.fullest() {
		task := b.movable[from][len(b.movable[from])-1]
		key := slot.KeyOf(task)
		if b.stopFirst {
			b.remove(task)
		}
		to, _ := b.trial.Place(b.service, b.service.GetRevision(), key)
		if to != "" && b.improves(from, to) {
			return b.recordMove(from, to)
		}
		if to != "" {
			b.trial.Undo(b.service, b.service.GetRevision(), key, to)
		}
		if b.stopFirst {
			b.trial.Restore(task)
		}
	}
	return nil
}

// fullest returns the nodes with movable tasks. Nodes of the fullest domains come first, and within
// a domain the fullest nodes.
func (b *balance) fullest() []string {
	nodes := make([]string, 0, len(b.movable))
	for node, tasks := range b.movable {
		if len(tasks) > 0 {
			nodes = append(nodes, node)
		}
	}
	slices.SortFunc(nodes, b.compare)
	return nodes
}

// compare defines the order in which the method `fullest` sorts nodes: the node with more tasks
// comes first. It compares the numbers of tasks in the widest domains in which x and y differ. If
// both nodes are in the same domains, it compares the numbers of tasks on the nodes themselves.
func (b *balance) compare(x, y string) int {
	px, py := b.domainsOf(x), b.domainsOf(y)
	for i := range px {
		if c := cmp.Or(cmp.Compare(b.counts[py[i]], b.counts[px[i]]), strings.Compare(px[i], py[i])); c != 0 {
			return c
		}
	}
	return 0
}

// improves reports whether a move from one node to the other improves the balance: the target must
// have at least two tasks fewer. It compares the numbers of tasks in the widest domains in which
// the two nodes differ. If both nodes are in the same domains, it compares the numbers of tasks on
// the nodes themselves.
func (b *balance) improves(from, to string) bool {
	there := b.domainsOf(to)
	for i, here := range b.domainsOf(from) {
		if here != there[i] {
			return b.counts[here]-b.counts[there[i]] >= 2
		}
	}
	return false
}

// recordMove records that the newest movable task of the node `from` moves to the node `to`, and
// returns this task. In the trial, the task is already on its new node.
func (b *balance) recordMove(from, to string) *warrenv1.Task {
	tasks := b.movable[from]
	task := tasks[len(tasks)-1]
	b.movable[from] = tasks[:len(tasks)-1]
	b.count(from, -1)
	b.count(to, 1)
	return task
}
