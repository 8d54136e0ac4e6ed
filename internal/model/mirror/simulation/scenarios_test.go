package simulation

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/arbiter"
)

// The tests in this file check what random histories do not: that the volume serves during a fault,
// what users are told, and which steps are taken.

// scenario is a world whose volume has the writer A and the current peer B.
type scenario struct {
	*world
	t       *testing.T
	a, b, c *machine
	random  *rand.PCG
}

func newScenario(t *testing.T, c code) *scenario {
	w := newWorld(c)
	s := &scenario{w, t, w.machines[0], w.machines[1], w.machines[2], rand.NewPCG(1, 2)}
	w.tracing = true
	w.create("A", "B", "")
	s.expect(arbiter.Healthy, "A")
	w.trace = nil
	return s
}

func (s *scenario) settle() {
	for range 40 {
		s.run(300, s.random)
	}
}

// expect lets time pass, and checks the state of the volume, the node that confirms writes, if any,
// and the nodes for which the volume waits.
func (s *scenario) expect(state arbiter.State, writer string, nodes ...string) {
	s.t.Helper()
	s.settle()
	before := s.trace
	s.trace = nil
	s.settle()
	var writers []string
	for _, m := range s.machines {
		if slices.Contains(s.trace, "    "+s.volume().on(m.name).String()+" confirms writes") {
			writers = append(writers, m.name)
		}
	}
	writing := strings.Join(writers, "")
	s.trace = slices.Compact(append(before, s.trace...))
	got := arbiter.Explain(s.volume().state, s.volume().inputs())
	if s.failure != "" || got.State != state || !slices.Equal(got.Nodes, nodes) || writing != writer {
		s.t.Fatalf("got %v with writer %q, want %s %v with writer %q\n%s",
			got, writing, state, nodes, writer, strings.Join(s.trace, "\n"))
	}
}

// expectActions checks all actions of a node so far, except those that only store a record.
func (s *scenario) expectActions(node, want string) {
	s.t.Helper()
	var got []string
	for _, line := range s.trace {
		if action, ok := strings.CutPrefix(line, "    "+node+"/v1: "); ok && action != "store" && action != "a task starts" {
			got = append(got, action)
		}
	}
	if strings.Join(got, ", ") != want {
		s.t.Errorf("%s has done: %s\nwant: %s", node, strings.Join(got, ", "), want)
	}
}

func TestTakeoverAndGivingUpFollowTheRecipe(t *testing.T) {
	s := newScenario(t, product)
	s.a.noPeers, s.a.noManagers = true, true
	s.expect(arbiter.Degraded, "B", "A")
	s.expectActions("B", "disconnect --force, mark, permit, primary, revoke, mount, offer")
	s.repair(s.a)
	s.expect(arbiter.Healthy, "B")
	s.expectActions("A", "withdraw, kill, disconnect --force, detach --force, resume-io, unmount, down, "+
		"up, mark, connect --discard-my-data")
}

func TestWriterContinuesWhenOnlyTheLinkIsCut(t *testing.T) {
	s := newScenario(t, product)
	s.b.noPeers = true
	s.expect(arbiter.Degraded, "A", "B")
	s.expectActions("A", "disconnect --force, mark, resume-io, connect")
}

func TestWriterFreezesWithoutMajority(t *testing.T) {
	s := newScenario(t, product)
	s.noQuorum, s.b.noPeers = true, true
	s.expect(arbiter.Switching, "")
	s.b.noPeers = false
	s.expect(arbiter.Healthy, "A")
	s.expectActions("A", "")
}

func TestRule1FailedDiskIsRemovedAtOnce(t *testing.T) {
	for failed, other := range map[string]string{"A": "B", "B": "A"} {
		s := newScenario(t, product)
		s.machine(failed).failDisk()
		s.machine(failed).diskFailed = true
		s.expect(arbiter.Degraded, other, failed)
	}
}

func TestWriterDropsPeerWithFailedDiskWithoutFreezing(t *testing.T) {
	s := newScenario(t, product)
	s.b.failDisk()
	s.b.diskFailed = true
	s.expect(arbiter.Degraded, "A", "B")
	s.expectActions("A", "disconnect, mark")
}

func TestHangingDiskOfWriterCausesTakeover(t *testing.T) {
	s := newScenario(t, product)
	s.a.diskHangs = true
	s.expect(arbiter.Degraded, "B", "A")
}

func TestOldCopyWaitsUntilUserAcceptsIt(t *testing.T) {
	s := newScenario(t, product)
	v := s.volume()
	if _, _, err := arbiter.Accept(v.state, v.inputs(), "B"); !errors.Is(err, arbiter.ErrNotWaiting) {
		t.Errorf("Accept of a healthy volume returned %v", err)
	}
	s.b.powerOff(true)
	s.expect(arbiter.Degraded, "A", "B")
	s.a.powerOff(true)
	s.repair(s.b)
	s.expect(arbiter.Waiting, "", "A")
	if _, _, err := arbiter.Accept(v.state, v.inputs(), "C"); !errors.Is(err, arbiter.ErrNoCopy) {
		t.Errorf("Accept of a node without a copy returned %v", err)
	}
	if _, loss, err := arbiter.Accept(v.state, v.inputs(), "B"); err != nil || loss != arbiter.LossSinceDrop {
		t.Errorf("Accept returned %v, %v", loss, err)
	}
	v.accept("B")
	s.expect(arbiter.Degraded, "B")
}

func TestCopiesMeetAfterBothLosePower(t *testing.T) {
	s := newScenario(t, product)
	s.a.powerOff(true)
	s.b.powerOff(true)
	s.repair(s.a)
	s.expect(arbiter.Waiting, "", "B")
	s.repair(s.b)
	s.expect(arbiter.Healthy, "A")
}

func TestMoveKillsNoTask(t *testing.T) {
	s := newScenario(t, product)
	s.volume().moveTo = "B"
	s.expect(arbiter.Healthy, "B")
	s.expectActions("A", "withdraw, unmount, secondary, disconnect --force, mark, connect --discard-my-data")
}

func TestShutdownHandsOver(t *testing.T) {
	s := newScenario(t, product)
	s.a.leaving = true
	s.expect(arbiter.Degraded, "B", "A")
	s.expectActions("A", "withdraw, unmount, secondary, disconnect --force, down")
}

func TestReplacedCopyStaysUntilNewOneIsCurrent(t *testing.T) {
	s := newScenario(t, product)
	s.volume().replacement, s.c.noPeers = "C", true
	s.expect(arbiter.Degraded, "A", "C")
	if s.volume().on("B").files == nil {
		t.Fatal("B has removed its copy")
	}
	s.repair(s.c)
	s.expect(arbiter.Healthy, "A")
	if s.volume().on("B").files != nil {
		t.Error("B still has its copy")
	}
}

func TestRestoredManagersWaitButWritesContinue(t *testing.T) {
	s := newScenario(t, product)
	s.b.noManagers = true
	s.volume().backups = s.volume().backups[:1] // before the formatting
	s.restore(0)
	s.expect(arbiter.Recovering, "A", "B")
	if _, err := arbiter.Delete(s.volume().state); !errors.Is(err, arbiter.ErrRecovering) {
		t.Errorf("Delete returned %v", err)
	}
	s.repair(s.b)
	s.expect(arbiter.Healthy, "A")
}

func TestVolumeGrowsWhenWriterHasRoom(t *testing.T) {
	s := newScenario(t, product)
	v := s.volume()
	v.size, s.a.diskFull = 2, true
	s.expect(arbiter.Healthy, "A")
	s.repair(s.a)
	s.expect(arbiter.Healthy, "A")
	if a, b := v.on("A").files.fileSystemSize, v.on("B").files.deviceSize; a != 2 || b != 2 {
		t.Errorf("the sizes are %d and %d", a, b)
	}
}

func TestDeletionWaitsForNodeUntilItIsRemoved(t *testing.T) {
	s := newScenario(t, product)
	v := s.volume()
	s.b.powerOff(true)
	deleted, _ := arbiter.Delete(v.state)
	v.commit(deleted, "delete")
	s.expect(arbiter.Deleting, "", "A", "B")
	if v.erased || v.on("A").files != nil || v.state.Home() != "" {
		t.Fatalf("erased: %v, files on A: %v, home: %q", v.erased, v.on("A").files, v.state.Home())
	}
	s.b.removed = true
	if s.settle(); !v.erased {
		t.Error("the volume still waits for a removed node")
	}
}

func TestManagersNoticeThatTheirStateWasRolledBack(t *testing.T) {
	s := newScenario(t, product)
	v := s.volume()
	old := v.state
	v.moveTo = "B"
	s.expect(arbiter.Healthy, "B")
	v.moveTo = ""
	v.commit(old, "rollback")
	s.expect(arbiter.Healthy, "B")
	if home := v.state.Home(); home != "B" {
		t.Errorf("tasks are placed on %q", home)
	}
}

func TestPeerWithUnrelatedHistoryBeginsAgain(t *testing.T) {
	s := newScenario(t, product)
	s.b.powerOff(true)
	s.expect(arbiter.Degraded, "A", "B")
	files := s.volume().on("B").files
	files.current, files.history = s.uuid(), [2]int{}
	s.repair(s.b)
	s.expect(arbiter.Healthy, "A")
}

func TestTokenKeepsDeletedVolumeOut(t *testing.T) {
	constant := product
	constant.token = func(mirror.Record) string { return "" }
	for _, c := range []code{product, constant} {
		s := newScenario(t, c)
		old := s.volume()
		s.b.noManagers, s.b.daemonStopped = true, true // B keeps trying to connect to A
		deleted, _ := arbiter.Delete(old.state)
		old.commit(deleted, "delete")
		s.settle()
		s.c.noPeers = true
		s.create("A", "C", "")
		s.settle()
		leaked := s.volume().on("A").files.data&old.confirmed != 0
		if hasToken := c.token(old.state.Record) != ""; leaked == hasToken {
			t.Errorf("token: %v, but the new volume has the old data: %v", hasToken, leaked)
		}
	}
}
