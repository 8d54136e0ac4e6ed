package consensus_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/consensus/consensustest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// cluster is a set of managers on a network in memory.
type cluster struct {
	t          *testing.T
	network    *consensustest.Network
	members    map[string]*member
	tune       func(*raft.Config)
	multiplier int
}

// member is the raft node of one manager. The disk keeps its contents when the node stops.
type member struct {
	*consensus.Node
	id    string
	store *state.Store
	disk  *consensustest.Disk
	stop  func()
}

func newCluster(t *testing.T) *cluster {
	return &cluster{t: t, network: consensustest.NewNetwork(), members: map[string]*member{}}
}

// begin starts managers with these ids, as voters of one cluster.
func (c *cluster) begin(ids ...string) {
	for i, id := range ids {
		c.start(id)
		if i == 0 {
			if err := c.members[id].Bootstrap(""); err != nil {
				c.t.Fatal(err)
			}
			continue
		}
		if err := c.leader().AddVoter(c.t.Context(), id, id); err != nil {
			c.t.Fatal(err)
		}
	}
	c.await("all to know each other", func() bool {
		for _, m := range c.members {
			if len(m.Servers()) != len(ids) {
				return false
			}
		}
		return true
	})
	c.leader()
}

func (c *cluster) options(id string, disk *consensustest.Disk) consensus.Options {
	return consensus.Options{
		ID: id, Transport: c.network.Transport(id), Disk: disk.Open(), Logger: slog.New(slog.DiscardHandler), DataDir: c.t.TempDir(), Tune: c.tune,
		Multiplier: c.multiplier,
	}
}

// start starts a manager, with its old disk if it ran before.
func (c *cluster) start(id string) *member {
	c.t.Helper()
	disk := consensustest.NewDisk()
	if before := c.members[id]; before != nil {
		disk = before.disk
	}
	m := &member{id: id, store: state.NewStore(), disk: disk}
	var err error
	if m.Node, err = consensus.Open(c.options(id, disk), state.NewFSM(m.store)); err != nil {
		c.t.Fatal(err)
	}
	stopped, drained := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(drained)
		for {
			select {
			case <-m.Leadership():
			case <-stopped:
				return
			}
		}
	}()
	m.stop = func() {
		m.stop = func() {}
		if err := m.Close(); err != nil {
			c.t.Error(err)
		}
		close(stopped)
		<-drained
	}
	c.members[id] = m
	return m
}

func (c *cluster) close() {
	for _, m := range c.members {
		m.stop()
	}
}

// leader waits until a manager is the leader and has applied all earlier writes, and returns this
// manager. It ignores the managers whose ids are passed as arguments.
func (c *cluster) leader(but ...string) *member {
	c.t.Helper()
	var found *member
	c.await("a leader", func() bool {
		for id, m := range c.members {
			if slices.Contains(but, id) || !m.Leading() {
				continue
			}
			if m.VerifyLeader(context.Background()) == nil {
				found = m
				return true
			}
		}
		return false
	})
	return found
}

// follower returns a manager that is not the leader.
func (c *cluster) follower() *member {
	leader := c.leader()
	for _, m := range c.members {
		if m != leader {
			return m
		}
	}
	return nil
}

// await waits for a condition, for at most a minute of virtual time.
func (c *cluster) await(what string, is func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); !is(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timeout after one minute: %s", what)
		}
	}
}

func creation(ids ...string) *state.Transaction {
	tx := state.New(time.Unix(0, 0))
	for _, id := range ids {
		tx.Create(&warrenv1.Node{Meta: &warrenv1.Meta{Id: id}, Facts: &warrenv1.NodeFacts{Hostname: id}})
	}
	return tx
}

func (m *member) create(id string) error {
	results, err := m.Propose(context.Background(), creation(id))
	return errors.Join(err, errors.Join(results...))
}

func (m *member) has(id string) bool { return m.store.Snapshot().Node(id) != nil }

// story runs a test in virtual time, with a cluster of these managers.
func story(t *testing.T, ids []string, tell func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		defer c.close()
		c.begin(ids...)
		tell(t, c)
	})
}

var three = []string{"m1", "m2", "m3"}

func TestWriteReplicatedToAllManagers(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader := c.leader()
		if err := leader.create("n1"); err != nil {
			t.Fatal(err)
		}
		for _, m := range c.members {
			if err := m.AwaitApplied(t.Context(), leader.store.Snapshot().Index()); err != nil || !m.has("n1") {
				t.Errorf("%s does not have the write: %v", m.id, err)
			}
			if id, addr := m.Leader(); id != leader.id || addr != leader.id {
				t.Errorf("%s: got leader %q at %q", m.id, id, addr)
			}
			if len(m.Servers()) != 3 {
				t.Errorf("%s: got members %v", m.id, m.Servers())
			}
			if m != leader {
				if err := m.create("x"); !errors.Is(err, consensus.ErrNotLeader) {
					t.Errorf("write on follower %s: got %v, want ErrNotLeader", m.id, err)
				}
				if err := m.VerifyLeader(t.Context()); !errors.Is(err, consensus.ErrNotLeader) {
					t.Errorf("VerifyLeader on follower %s: got %v, want ErrNotLeader", m.id, err)
				}
			}
		}
	})
}

func TestLeaderFailoverKeepsWrites(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		first := c.leader()
		if err := first.create("n1"); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		first.stop()
		second := c.leader(first.id)
		if err := second.create("n2"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the next write succeeded only after %v", took)
		}
		if !second.has("n1") {
			t.Error("an earlier write is lost")
		}
		back := c.start(first.id)
		if err := back.AwaitApplied(t.Context(), second.store.Snapshot().Index()); err != nil || !back.has("n2") {
			t.Errorf("the restarted manager has not caught up: %v", err)
		}
	})
}

func TestIsolatedLeaderCannotWrite(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		first := c.leader()
		c.network.Isolate(first.id)
		// The leader does not know yet that it is isolated. It accepts the write, but cannot know
		// whether the write will take effect.
		if err := first.create("lost"); !errors.Is(err, consensus.ErrUnknownOutcome) {
			t.Errorf("write on the isolated leader: got %v", err)
		}
		if err := first.create("late"); !errors.Is(err, consensus.ErrNotLeader) {
			t.Errorf("write on the former leader: got %v", err)
		}
		second := c.leader(first.id)
		if err := second.create("n1"); err != nil {
			t.Fatal(err)
		}
		c.network.MendAll()
		if err := first.AwaitApplied(t.Context(), second.store.Snapshot().Index()); err != nil {
			t.Fatal(err)
		}
		for _, m := range c.members {
			if m.has("lost") || m.has("late") {
				t.Errorf("%s has a write of the isolated leader", m.id)
			}
		}
		if !first.has("n1") {
			t.Error("the former leader did not catch up")
		}
	})
}

func TestNewLeaderElectedAfterOneWayNetworkFailure(t *testing.T) {
	for _, way := range []string{"to the followers", "from the followers"} {
		t.Run(way, func(t *testing.T) {
			story(t, three, func(t *testing.T, c *cluster) {
				first := c.leader()
				for id := range c.members {
					if way == "to the followers" {
						c.network.Cut(first.id, id)
					} else {
						c.network.Cut(id, first.id)
					}
				}
				began := time.Now()
				second := c.leader(first.id)
				if err := second.create("n1"); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began); took > 5*time.Second { // the leader's lease, then the others' timeout
					t.Errorf("the next write succeeded only after %v", took)
				}
			})
		})
	}
}

// With two managers, the leader needs the answers of the second manager. A busy machine may delay
// these answers, above all shortly after the second manager has become a voter. The leader must
// keep its leadership despite the delay.
func TestLeaderKeepsLeadershipWithSlowFollower(t *testing.T) {
	story(t, []string{"m1", "m2"}, func(t *testing.T, c *cluster) {
		leader, other := c.leader(), c.follower()
		term := leader.Stats().Term
		c.network.Delay(func(from, _ string) time.Duration {
			if from == other.id {
				return 300 * time.Millisecond
			}
			return 0
		})
		time.Sleep(10 * time.Second)
		if now := leader.Stats(); !now.Leading || now.Term != term {
			t.Errorf("term %d: leading is %v; the term was %d before", now.Term, now.Leading, term)
		}
	})
}

func TestVerifyLeaderIgnoresAnswersToEarlierMessages(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader := c.leader()
		c.network.Delay(func(string, string) time.Duration { return 10 * time.Millisecond })
		for range 100 {
			began := time.Now()
			if err := leader.VerifyLeader(t.Context()); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took < 20*time.Millisecond || took > 60*time.Millisecond {
				t.Errorf("confirmed after %v, want at least a round trip of 20 ms", took)
			}
			time.Sleep(3 * time.Millisecond)
		}
	})
}

func TestVerifyLeaderFailsOnFormerLeader(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		believed := 0
		for i := range 100 {
			// At first, the answers to the leader are late. Then the leader's messages do not reach
			// the other managers any more, while late answers still arrive.
			first, written := c.leader(), fmt.Sprintf("n%d", i)
			c.network.Delay(func(_, to string) time.Duration {
				if to == first.id {
					return 150*time.Millisecond + rand.N(80*time.Millisecond)
				}
				return rand.N(time.Millisecond)
			})
			time.Sleep(2 * time.Second)
			for id := range c.members {
				c.network.Cut(first.id, id)
			}
			if err := c.leader(first.id).create(written); err != nil {
				t.Fatal(err)
			}
			if first.Leading() {
				believed++
			}
			if err := first.VerifyLeader(t.Context()); err == nil && !first.has(written) {
				t.Error("a read that misses a later write was confirmed")
			}
			c.network.Delay(func(string, string) time.Duration { return 0 })
			c.network.MendAll()
			c.await("the first to catch up", func() bool { return first.has(written) })
		}
		t.Logf("the first still believed to lead %d times", believed)
		if believed == 0 {
			t.Error("the test made no reads")
		}
	})
}

func TestVerifyLeaderWithThousandConcurrentCallers(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader := c.leader()
		results := make(chan error, 1000)
		for range cap(results) {
			go func() { results <- leader.VerifyLeader(context.Background()) }()
		}
		for range cap(results) {
			if err := <-results; err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestFollowerCatchesUpBySnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.tune = func(r *raft.Config) {
			r.SnapshotThreshold, r.SnapshotInterval, r.TrailingLogs = 4096, 100*time.Millisecond, 1024
		}
		defer c.close()
		c.begin(three...)
		leader, away := c.leader(), c.follower()
		away.stop()
		const writes = 20_000
		for i := range writes {
			if err := leader.create(fmt.Sprintf("n%d", i)); err != nil {
				t.Fatal(err)
			}
			if i%2000 == 0 {
				time.Sleep(time.Second)
			}
		}
		if first, err := leader.disk.FirstIndex(); err != nil || first < writes/2 {
			t.Fatalf("got first log index %d: %v", first, err)
		}
		back := c.start(away.id)
		index := leader.store.Snapshot().Index()
		if err := back.AwaitApplied(t.Context(), index); err != nil {
			t.Fatal(err)
		}
		if !back.has("n0") || !back.has(fmt.Sprintf("n%d", writes-1)) || back.AppliedIndex() < index {
			t.Errorf("got applied index %d, want %d", back.AppliedIndex(), index)
		}
	})
}

func TestAddManagerAsNonvoterThenVoter(t *testing.T) {
	story(t, []string{"m1"}, func(t *testing.T, c *cluster) {
		leader := c.leader()
		if err := leader.create("n1"); err != nil {
			t.Fatal(err)
		}
		changed := leader.Changed()
		m2 := c.start("m2")
		waiting := m2.Changed()
		index, err := leader.AddNonvoter(t.Context(), "m2", "m2")
		if err != nil {
			t.Fatal(err)
		}
		<-changed
		<-waiting
		if err := m2.AwaitApplied(t.Context(), index); err != nil || !m2.has("n1") {
			t.Fatalf("the new manager has not caught up: %v", err)
		}
		want := []consensus.Server{{ID: "m1", Addr: "m1", Voter: true}, {ID: "m2", Addr: "m2"}}
		if !slices.Equal(leader.Servers(), want) {
			t.Errorf("got members %v", leader.Servers())
		}
		if m2.Leading() || m2.TransferLeadership(t.Context()) == nil {
			t.Error("a manager without a vote leads")
		}
		if err := leader.TransferLeadership(t.Context()); !errors.Is(err, consensus.ErrAlone) {
			t.Errorf("transfer to a manager without a vote: got %v", err)
		}
		if err := leader.AddVoter(t.Context(), "m2", "m2"); err != nil {
			t.Fatal(err)
		}
		if servers := leader.Servers(); !servers[1].Voter {
			t.Errorf("got members %v", servers)
		}
		c.await("the newcomer to know", func() bool { s := m2.Servers(); return len(s) == 2 && s[1].Voter })
	})
}

func TestClusterRefusesEighthManager(t *testing.T) {
	story(t, []string{"m1", "m2", "m3", "m4", "m5", "m6", "m7"}, func(t *testing.T, c *cluster) {
		leader := c.leader()
		if err := leader.AddVoter(t.Context(), "m8", "m8"); !errors.Is(err, consensus.ErrTooMany) {
			t.Errorf("adding an eighth manager: got %v", err)
		}
		if _, err := leader.AddNonvoter(t.Context(), "m8", "m8"); !errors.Is(err, consensus.ErrTooMany) {
			t.Errorf("adding an eighth manager as a voter: got %v", err)
		}
		if leader.id == "m7" {
			if err := leader.TransferLeadership(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		c.members["m7"].stop()
		if err := c.leader("m7").AddVoter(t.Context(), "m7", "elsewhere"); err != nil {
			t.Errorf("changing the address of the seventh manager: %v", err)
		}
		c.members["m6"].stop()
		leader = c.leader("m6", "m7")
		if err := leader.create("n1"); err != nil {
			t.Errorf("write after the loss of two of seven managers: %v", err)
		}
	})
}

func TestConcurrentManagerAdditionsAndRemovalsSucceed(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader := c.leader()
		results := make(chan error, 4)
		for i := range 2 {
			id := fmt.Sprintf("m%d", 4+i)
			c.start(id)
			go func() { results <- leader.AddVoter(context.Background(), id, id) }()
		}
		for id := range c.members {
			if slices.Contains(three, id) && id != leader.id {
				go func() { results <- leader.Remove(context.Background(), id) }()
			}
		}
		for range cap(results) {
			if err := <-results; err != nil {
				t.Error(err)
			}
		}
		if len(leader.Servers()) != 3 {
			t.Errorf("got members %v", leader.Servers())
		}
	})
}

func TestRemoveLeaderElectsNewLeader(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		first := c.leader()
		changed := first.Changed()
		if err := first.Remove(t.Context(), first.id); err != nil {
			t.Fatal(err)
		}
		<-changed
		second := c.leader(first.id)
		if err := second.create("n1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if first.Leading() || !second.Leading() || len(second.Servers()) != 2 {
			t.Errorf("first leads: %v, second leads: %v, members %v", first.Leading(), second.Leading(), second.Servers())
		}
		if err := second.Remove(t.Context(), "nobody"); err != nil {
			t.Errorf("removing an unknown manager: %v", err)
		}
	})
}

func TestTransferLeadershipToReachableManager(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader, away := c.leader(), c.follower()
		away.stop()
		c.await("the leader to notice", func() bool { return !leader.Reachable()[away.id] })
		if err := leader.TransferLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if next := c.leader(); next == leader || next == away || time.Since(began) > 100*time.Millisecond {
			t.Errorf("%s leads after %v, the leader before was %s", next.id, time.Since(began), leader.id)
		}
		if _, cause, previous := c.leader().Election(0); cause != statev1.ElectionCause_ELECTION_CAUSE_TRANSFER || previous != leader.id {
			t.Errorf("got cause %v after leader %q", cause, previous)
		}
		if err := leader.TransferLeadership(t.Context()); !errors.Is(err, consensus.ErrNotLeader) {
			t.Errorf("transfer on a follower: got %v, want ErrNotLeader", err)
		}
	})
}

func TestLeaderReportsReachableManagers(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader, away := c.leader(), c.follower()
		if r := leader.Reachable(); len(r) != 3 || !r["m1"] || !r["m2"] || !r["m3"] {
			t.Errorf("got reachable managers %v", r)
		}
		if r := away.Reachable(); r != nil {
			t.Errorf("on a follower: got reachable managers %v, want nil", r)
		}
		c.network.Isolate(away.id)
		c.await("one to be away", func() bool { return !leader.Reachable()[away.id] })
		c.network.MendAll()
		c.await("it to be back", func() bool { return leader.Reachable()[away.id] })
		if !leader.Leading() {
			t.Error("the leadership changed when a manager reconnected")
		}
	})
}

func TestRecoverClusterFromSoleSurvivor(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		if err := c.leader().create("n1"); err != nil {
			t.Fatal(err)
		}
		survivor := c.follower()
		c.await("the survivor to have what the others have", func() bool { return survivor.has("n1") })
		for _, m := range c.members {
			m.stop()
		}
		if err := consensus.Recover(c.options(survivor.id, survivor.disk), survivor.id, func(state.Snapshot) *state.Transaction { return creation("changed") }); err != nil {
			t.Fatal(err)
		}
		alone := c.start(survivor.id)
		if alone != c.leader() || !slices.Equal(alone.Servers(), []consensus.Server{{ID: alone.id, Addr: alone.id, Voter: true}}) {
			t.Errorf("got members %v", alone.Servers())
		}
		if err := alone.create("n2"); err != nil || !alone.has("n1") || !alone.has("changed") {
			t.Errorf("the recovered manager has n1: %v, the change: %v, %v", alone.has("n1"), alone.has("changed"), err)
		}
		if err := consensus.Recover(c.options("m9", consensustest.NewDisk()), "m9", nil); err == nil || !strings.Contains(err.Error(), "belongs to no cluster") {
			t.Errorf("recovering a manager without a cluster: got %v", err)
		}
	})
}

func TestRestoreBackupReplacesStateOnAllManagers(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader := c.leader()
		if err := leader.create("kept"); err != nil {
			t.Fatal(err)
		}
		var backup bytes.Buffer
		saved := leader.store.Snapshot()
		if err := saved.Save(&backup); err != nil {
			t.Fatal(err)
		}
		if err := leader.create("gone"); err != nil {
			t.Fatal(err)
		}
		damaged := backup.Bytes()[:backup.Len()-3]
		if err := leader.RestoreState(t.Context(), bytes.NewReader(damaged)); err == nil || !leader.has("gone") {
			t.Errorf("restoring a damaged state: got %v", err)
		}
		if err := c.follower().RestoreState(t.Context(), bytes.NewReader(backup.Bytes())); !errors.Is(err, consensus.ErrNotLeader) {
			t.Errorf("restoring on a follower: got %v", err)
		}
		if err := leader.RestoreState(t.Context(), bytes.NewReader(backup.Bytes())); err != nil {
			t.Fatal(err)
		}
		if err := leader.create("new"); err != nil {
			t.Fatal(err)
		}
		if v := leader.store.Snapshot().Node("new").GetMeta().GetVersion(); v <= saved.Index()+1 {
			t.Errorf("got version %d of a new object, want more than %d", v, saved.Index())
		}
		for _, m := range c.members {
			if err := m.AwaitApplied(t.Context(), leader.store.Snapshot().Index()); err != nil {
				t.Fatal(err)
			}
			if !m.has("kept") || !m.has("new") || m.has("gone") {
				t.Errorf("%s: has kept: %v, new: %v, gone: %v", m.id, m.has("kept"), m.has("new"), m.has("gone"))
			}
		}
	})
}

func TestFullDiskOnLeaderCausesFailover(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		for i := range 30 {
			first := c.leader()
			first.disk.Fill(true)
			began := time.Now()
			if err := first.create("lost"); !errors.Is(err, consensus.ErrUnknownOutcome) || !strings.Contains(err.Error(), "no space left") {
				t.Errorf("write on a full disk: got %v", err)
			}
			second := c.leader(first.id)
			if err := second.create(fmt.Sprintf("n%d", i)); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the next write succeeded only after %v", took)
			}
			// The manager's disk stays full. The manager must not disturb the other managers.
			time.Sleep(20 * time.Second)
			if !second.Leading() {
				t.Error("the new leader lost its leadership")
			}
			first.disk.Fill(false)
			began = time.Now()
			if err := first.AwaitApplied(t.Context(), second.store.Snapshot().Index()); err != nil || first.has("lost") {
				t.Errorf("the manager with the full disk did not catch up: %v", err)
			}
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("the manager caught up only after %v", took)
			}
		}
	})
}

func TestHangingDiskOnLeaderCausesFailover(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		first := c.leader()
		answer := first.disk.Hang()
		lost := make(chan error, 1)
		go func() { lost <- first.create("lost") }()
		began := time.Now()
		second := c.leader(first.id)
		if err := second.create("n1"); err != nil || time.Since(began) > 11*time.Second {
			t.Errorf("after %v, the next write got %v", time.Since(began), err)
		}
		time.Sleep(time.Minute)
		if !second.Leading() {
			t.Error("the new leader lost its leadership")
		}
		answer()
		if err := <-lost; !errors.Is(err, consensus.ErrUnknownOutcome) {
			t.Errorf("the write on the hanging disk got %v", err)
		}
		if err := first.AwaitApplied(t.Context(), second.store.Snapshot().Index()); err != nil || first.has("lost") || !first.has("n1") {
			t.Errorf("the manager with the hanging disk did not catch up: %v", err)
		}
	})
}

func TestSoleManagerRecoversFromFullDisk(t *testing.T) {
	story(t, []string{"m1"}, func(t *testing.T, c *cluster) {
		only := c.leader()
		only.disk.Fill(true)
		if err := only.create("lost"); !errors.Is(err, consensus.ErrUnknownOutcome) {
			t.Errorf("write on a full disk: got %v", err)
		}
		time.Sleep(10 * time.Second)
		only.disk.Fill(false)
		began := time.Now()
		if err := c.leader().create("n1"); err != nil || time.Since(began) > 4*time.Second {
			t.Errorf("write %v after the disk had space again: %v", time.Since(began), err)
		}
	})
}

func TestWritesFailIfMostDisksAreFull(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader := c.leader()
		for _, m := range c.members {
			if m != leader {
				m.disk.Fill(true)
			}
		}
		if err := leader.create("n1"); !errors.Is(err, consensus.ErrUnknownOutcome) || !errors.Is(err, consensus.ErrStalled) {
			t.Errorf("write with full disks: got %v", err)
		}
		began := time.Now()
		if err := leader.create("n2"); errors.Is(err, consensus.ErrUnknownOutcome) || !errors.Is(err, consensus.ErrStalled) || time.Since(began) > time.Millisecond {
			t.Errorf("later write after %v: got %v", time.Since(began), err)
		}
		for _, m := range c.members {
			m.disk.Fill(false)
		}
		c.await("the write to be done after all", func() bool { return leader.has("n1") })
		if err := leader.create("n3"); err != nil {
			t.Error(err)
		}
	})
}
