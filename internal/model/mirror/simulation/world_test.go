package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/arbiter"
	"github.com/cuemby/warren/internal/model/mirror/reconcile"
)

// code is the protocol under test. Tests remove a rule by wrapping these functions.
type code struct {
	decide  func(arbiter.Volume, arbiter.World) (arbiter.Volume, arbiter.Step)
	next    func(string, mirror.Record, *mirror.Report) reconcile.Action
	recover func(arbiter.Volume, string) arbiter.Volume
	token   func(mirror.Record) string
	// failWithoutData omits DRBD's option --on-no-data-accessible=suspend-io.
	failWithoutData bool
	// skipFlush makes a power cut erase the records that a node has stored since the formatting.
	skipFlush bool
	// continueResync lets a reattached copy continue its interrupted resync.
	continueResync bool
}

var product = code{decide: arbiter.Decide, next: reconcile.Next, recover: arbiter.Recover, token: mirror.Record.Token}

// violation is a kind of failure.
type violation string

const (
	lostWrite      violation = "a confirmed write is lost"
	twoWriters     violation = "two writers"
	formattedTwice violation = "formatted twice"
	unbidden       violation = "a task started without managers"
	kernelCrash    violation = "the kernel crashes"
	unequal        violation = "the copies differ"
	stuck          violation = "the volume does not recover"

	// These end a history that enters one of the windows of loss in docs/design/mirrors.md.
	stalePeer     violation = "the writer's disk fails just before a resync"
	bothDisksFail violation = "both disks fail during one write"
)

// world is a cluster of three nodes with its managers.
type world struct {
	code     code
	machines [3]*machine
	volumes  []*volume // all but the last are deleted
	noQuorum bool
	restores int
	uuids    int

	failure violation
	tracing bool
	trace   []string
	steps   map[arbiter.Step]int // counts the decisions if it is not nil

	scratch mirror.Report
	nodes   [3]arbiter.Node
}

// volume is a volume in the managers' state, with the facts that the checks need.
type volume struct {
	world    *world
	id       string
	replicas [3]*replica

	state   arbiter.Volume
	erased  bool
	backups []arbiter.Volume // every state that a restore can bring back
	// What users want, and the hold of a conversion.
	size                      int64
	moveTo, replacement, hold string
	slow                      bool
	plainStopped              bool

	used      blocks
	finished  bool // the final write has begun
	asked     bool // a user has accepted a copy
	confirmed blocks
	writer    *replica // the last one that was promoted
	served    bool
	accepts   int
	wiped     bool // a disk with a copy was replaced by an empty one
}

func newWorld(c code) *world {
	w := &world{code: c}
	for i := range w.machines {
		w.machines[i] = &machine{name: string(rune('A' + i))}
	}
	return w
}

func (w *world) log(format string, args ...any) {
	if w.tracing {
		w.trace = append(w.trace, "    "+fmt.Sprintf(format, args...))
	}
}

func (w *world) fail(v violation, format string, args ...any) {
	if w.failure == "" {
		w.failure = v
		w.log("FAILURE: %s: %s", v, fmt.Sprintf(format, args...))
		w.tracing = false
	}
}

func (w *world) uuid() int {
	w.uuids++
	return w.uuids
}

func (w *world) machine(name string) *machine { return w.machines[name[0]-'A'] }

func (w *world) volume() *volume { return w.volumes[len(w.volumes)-1] }

func (w *world) create(writer, peer, hold string) {
	v := w.addVolume("v" + strconv.Itoa(len(w.volumes)+1))
	v.hold = hold
	v.commit(arbiter.New(v.id, writer, peer, v.size, hold), "create")
}

func (w *world) addVolume(id string) *volume {
	v := &volume{world: w, id: id, size: 1, used: superblock | finalBlock}
	for i, m := range w.machines {
		v.replicas[i] = &replica{world: w, machine: m, volume: v}
		m.replicas = append(m.replicas, v.replicas[i])
	}
	w.volumes = append(w.volumes, v)
	return v
}

func (v *volume) on(node string) *replica { return v.replicas[node[0]-'A'] }

// run performs random steps of all parts that work. Each run favours other parts.
func (w *world) run(steps int, random *rand.PCG) {
	slow := random.Uint64() // one bit for each job of each machine
	for range 2 {
		slow &= random.Uint64()
	}
	for ; steps > 0 && w.failure == ""; steps-- {
		n := int(random.Uint64() >> 8)
		v := w.volume()
		if n&3 == 0 {
			v = w.volumes[n>>2&15%len(w.volumes)]
		}
		job, i := n>>6&15, n>>10&255%3
		if slow>>(i*16+job)&1 == 0 || n>>18&7 == 0 {
			v.step(v.replicas[i], job, n>>21)
		}
	}
}

func (v *volume) step(r *replica, job, n int) {
	m := r.machine
	switch {
	case job == 0:
		v.decide()
	case job == 1:
		if n%4 == 0 {
			m.down = !m.inSession()
		}
		v.writePlain(n%8 == 1)
	case !m.runs():
	case job <= 3 && m.inSession():
		r.receive(n)
	case job <= 5 && m.inSession():
		r.report(n)
	case job <= 9:
		r.stepDaemon()
	case job <= 13:
		r.tellPartner()
		if r.partner != nil {
			r.partner.tellPartner()
		}
		r.stepKernel(n)
	case job == 14:
		r.stepJob()
	default:
		r.stepTask(n%2 == 0)
	}
}

// inputs returns what the control loop would pass to the arbiter.
func (v *volume) inputs() arbiter.World {
	for i, r := range v.replicas {
		m := r.machine
		v.world.nodes[i] = arbiter.Node{ID: m.name, Down: m.down, Removed: m.removed, Report: r.reported}
	}
	return arbiter.World{
		Nodes: v.world.nodes[:], Size: v.size, MoveTo: v.moveTo, Replacement: v.replacement, Hold: v.hold, Slow: v.slow,
	}
}

func (v *volume) decide() {
	if v.world.noQuorum || v.erased {
		return
	}
	changed, step := v.world.code.decide(v.state, v.inputs())
	if step == arbiter.None {
		return
	}
	if v.world.steps != nil {
		v.world.steps[step]++
	}
	if v.asked && v.state.Accepted && changed.Epoch != v.state.Epoch && changed.Recovery == "" {
		v.accepted(v.on(changed.Writer.Node))
	}
	v.erased = step == arbiter.Erase
	v.commit(changed, string(step))
}

func (v *volume) commit(changed arbiter.Volume, why string) {
	v.state, v.backups = changed, append(v.backups, changed)
	if v.world.tracing {
		v.world.log("managers: %s: %s", why, describe(changed))
	}
	for _, r := range v.replicas {
		v.send(r)
	}
}

// send puts the record on its way to a holder that does not have it.
func (v *volume) send(r *replica) {
	m := message{v.state.Record, v.world.restores, v.accepts}
	if r.wanted != m && !v.erased && (v.state.Member(r.machine.name) || slices.Contains(v.state.Retired, r.machine.name)) {
		r.inbox = append(r.inbox, m)
	}
}

func describe(v arbiter.Volume) string {
	number := func(n uint64) string { return fmt.Sprintf("%d.%d", n>>32, uint32(n)) }
	parts := []string{fmt.Sprintf("%s version %s epoch %s writer %s peer %q %v",
		v.Volume, number(v.Version), number(v.Epoch), v.Writer.Node, v.Peer.Node, v.Stage)}
	for _, flag := range []struct {
		set  bool
		text string
	}{
		{v.Next != "", "next " + v.Next}, {v.Accepted, "accepted"}, {v.Meeting, "meeting"}, {v.Release, "release"},
		{!v.Formatted, "unformatted"}, {v.Deleted, "deleted"}, {v.Recovery != "", "recovering"},
		{len(v.Retired) > 0, fmt.Sprint("retired ", v.Retired)},
	} {
		if flag.set {
			parts = append(parts, flag.text)
		}
	}
	return strings.Join(parts, ", ")
}
