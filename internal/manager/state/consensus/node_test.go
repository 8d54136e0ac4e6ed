package consensus

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// member is a node with its state.
type member struct {
	*Node
	store *state.Store
}

func open(t testing.TB, id, dir string, transport raft.Transport, tune func(*raft.Config)) *member {
	t.Helper()
	m, err := openMember(id, dir, transport, tune)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func openMember(id, dir string, transport raft.Transport, tune func(*raft.Config)) (*member, error) {
	store := state.NewStore()
	n, err := Open(memberOptions(id, dir, transport, tune), state.NewFSM(store))
	return &member{n, store}, err
}

func memberOptions(id, dir string, transport raft.Transport, tune func(*raft.Config)) Options {
	if transport == nil {
		_, transport = raft.NewInmemTransport(raft.ServerAddress(id))
	}
	return Options{ID: id, DataDir: dir, Transport: transport, Logger: slog.New(slog.DiscardHandler), Tune: tune}
}

// takeLead makes a sole member the leader and waits until all earlier writes are applied.
func (m *member) takeLead(ctx context.Context) error {
	if err := m.Bootstrap(""); err != nil && !errors.Is(err, ErrInitialized) {
		return err
	}
	for leads := range m.Leadership() {
		if leads {
			break
		}
	}
	return m.Barrier(ctx)
}

func startAlone(t testing.TB, dir string, tune func(*raft.Config)) *member {
	t.Helper()
	return startAloneWith(t, memberOptions("m1", dir, nil, tune))
}

func startAloneWith(t testing.TB, o Options) *member {
	t.Helper()
	store := state.NewStore()
	n, err := Open(o, state.NewFSM(store))
	if err != nil {
		t.Fatal(err)
	}
	m := &member{n, store}
	if err := m.takeLead(t.Context()); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *member) close(t testing.TB) {
	t.Helper()
	if err := m.Close(); err != nil {
		t.Error(err)
	}
}

func creation(id string) *state.Transaction {
	tx := state.New(time.Unix(0, 0))
	tx.Create(&warrenv1.Node{Meta: &warrenv1.Meta{Id: id}, Facts: &warrenv1.NodeFacts{Hostname: id}})
	return tx
}

func (m *member) create(ctx context.Context, ids ...string) error {
	var transactions []*state.Transaction
	for _, id := range ids {
		transactions = append(transactions, creation(id))
	}
	results, err := m.Propose(ctx, transactions...)
	return errors.Join(err, errors.Join(results...))
}

func (m *member) count() int {
	n := 0
	for range m.store.Snapshot().Nodes() {
		n++
	}
	return n
}

func TestRaftNodeRestartKeepsWrites(t *testing.T) {
	dir := t.TempDir()
	m := startAlone(t, dir, nil)
	if yes, err := m.Initialized(); err != nil || !yes {
		t.Errorf("initialized: got %v, %v", yes, err)
	}
	if err := m.create(t.Context(), "n1", "n2"); err != nil {
		t.Fatal(err)
	}
	if leader, addr := m.Leader(); !slices.Equal(m.Servers(), []Server{{"m1", "m1", true}}) || leader != "m1" || addr != "m1" || !m.Leading() {
		t.Errorf("got members %v, leader %q at %q", m.Servers(), leader, addr)
	}
	m.close(t)
	m = startAlone(t, dir, nil)
	defer m.close(t)
	if m.store.Snapshot().Node("n2") == nil || m.count() != 2 {
		t.Errorf("got %d objects, want 2", m.count())
	}
	if err := m.Bootstrap(""); !errors.Is(err, ErrInitialized) {
		t.Errorf("second bootstrap: got %v, want ErrInitialized", err)
	}
}

func TestSoleManagerBecomesLeaderImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for range 2 { // first as a new cluster, then after a restart
			begin := time.Now()
			m := startAlone(t, dir, nil)
			if took := time.Since(begin); took > 50*time.Millisecond {
				t.Errorf("the node led only after %v", took)
			}
			m.close(t)
		}
	})
}

func TestNewRaftNodeHasNoCluster(t *testing.T) {
	m := open(t, "m1", t.TempDir(), nil, nil)
	defer m.close(t)
	if yes, err := m.Initialized(); err != nil || yes {
		t.Errorf("initialized: got %v, %v", yes, err)
	}
	if err := m.create(t.Context(), "n1"); !errors.Is(err, ErrNotLeader) {
		t.Errorf("write: got %v", err)
	}
}

func TestRaftDataFolderRefusesSecondManager(t *testing.T) {
	dir := t.TempDir()
	m := open(t, "m1", dir, nil, nil)
	defer m.close(t)
	if _, err := openMember("m1", dir, nil, nil); err == nil || !strings.Contains(err.Error(), "another warren-manager") {
		t.Errorf("second manager on the same folder: got %v", err)
	}
}

func TestProposeReturnsResultPerTransaction(t *testing.T) {
	m := startAlone(t, t.TempDir(), nil)
	defer m.close(t)
	results, err := m.Propose(t.Context(), creation("a"), creation("a"), creation("b"))
	if err != nil || len(results) != 3 || results[0] != nil || !errors.Is(results[1], state.ErrExists) || results[2] != nil {
		t.Errorf("got results %v, %v", results, err)
	}
	if results, err := m.Propose(t.Context(), creation("c")); results != nil || err != nil {
		t.Errorf("got results %v, %v", results, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := m.Propose(ctx, creation("d")); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("canceled proposal: got %v", err)
	}
}

func TestConcurrentProposalsWrittenTogether(t *testing.T) {
	m := startAlone(t, t.TempDir(), nil)
	defer m.close(t)
	before := m.store.Snapshot().Index()
	const proposers, each = 64, 20
	var all sync.WaitGroup
	for p := range proposers {
		all.Go(func() {
			for i := range each {
				if err := m.create(t.Context(), fmt.Sprintf("n%d.%d", p, i)); err != nil {
					t.Error(err)
					return
				}
				if m.store.Snapshot().Node(fmt.Sprintf("n%d.%d", p, i)) == nil {
					t.Error("an acknowledged write is not in the state yet")
				}
			}
		})
	}
	all.Wait()
	if m.count() != proposers*each {
		t.Errorf("got %d objects, want %d", m.count(), proposers*each)
	}
	if entries := m.store.Snapshot().Index() - before; entries > proposers*each/2 {
		t.Errorf("got %d entries for %d writes: they were not grouped", entries, proposers*each)
	}
}

func TestProposalsEndWhenRaftNodeCloses(t *testing.T) {
	m := startAlone(t, t.TempDir(), nil)
	var all sync.WaitGroup
	begun := make(chan struct{}, 1)
	for p := range 32 {
		all.Go(func() {
			for i := 0; ; i++ {
				err := m.create(context.Background(), fmt.Sprintf("n%d.%d", p, i))
				select {
				case begun <- struct{}{}:
				default:
				}
				if err != nil {
					if !errors.Is(err, ErrClosed) && !errors.Is(err, ErrNotLeader) {
						t.Error(err)
					}
					return
				}
			}
		})
	}
	<-begun
	m.close(t)
	all.Wait()
}

func TestRaftNodeRestartFromSnapshot(t *testing.T) {
	dir := t.TempDir()
	often := func(c *raft.Config) {
		c.SnapshotThreshold, c.TrailingLogs, c.SnapshotInterval = 20, 5, 10*time.Millisecond
	}
	m := startAlone(t, dir, often)
	_, feed := m.store.Watch()
	for i := range 100 {
		if err := m.create(t.Context(), fmt.Sprintf("n%d", i)); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		t.Fatal(err)
	}
	if b := feed.Take(); b.Reset || len(b.Changes) != 100 {
		t.Errorf("the change feed was disturbed by snapshots: reset %v, %d changes", b.Reset, len(b.Changes))
	}
	m.close(t)
	kept, err := filepath.Glob(filepath.Join(dir, "snapshots", "*-*"))
	if err != nil || len(kept) == 0 || len(kept) > snapshotsRetained {
		t.Fatalf("got snapshots %v, %v", kept, err)
	}
	m = open(t, "m1", dir, nil, often)
	defer m.close(t)
	if m.count() != 100 {
		t.Errorf("got %d objects from the snapshot, want 100", m.count())
	}
	if first, err := m.disk.Log.FirstIndex(); err != nil || first < 50 {
		t.Errorf("got first log index %d: %v", first, err)
	}
	if err := m.takeLead(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := m.create(t.Context(), "n100"); err != nil || m.count() != 101 {
		t.Errorf("got %d objects, %v", m.count(), err)
	}
}

// childDir is an environment variable that contains a data folder. It is set for a copy of this
// test process, which the test then kills.
const childDir = "WARREN_CONSENSUS_TEST_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(childDir); dir != "" {
		if err := writeUntilKilled(dir, os.Getenv("WARREN_CONSENSUS_TEST_ROUND")); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	os.Exit(m.Run())
}

// writeUntilKilled writes from many goroutines and prints the acknowledged ids.
func writeUntilKilled(dir, round string) error {
	m, err := openMember("m1", dir, nil, func(c *raft.Config) {
		c.SnapshotThreshold, c.TrailingLogs, c.SnapshotInterval = 64, 16, 20*time.Millisecond
	})
	if err != nil {
		return err
	}
	ctx := context.Background()
	if err := m.takeLead(ctx); err != nil {
		return err
	}
	failed := make(chan error)
	for writer := range 8 {
		go func() {
			for i := 0; ; i++ {
				id := fmt.Sprintf("r%s.w%d.%d", round, writer, i)
				if err := m.create(ctx, id); err != nil {
					failed <- err
					return
				}
				fmt.Println(id)
			}
		}()
	}
	return <-failed
}

func TestAcknowledgedWritesSurviveKilledManager(t *testing.T) {
	dir := t.TempDir()
	acknowledged := map[string]bool{}
	for round := range 4 {
		child := exec.CommandContext(t.Context(), os.Args[0])
		child.Env = append(os.Environ(), childDir+"="+dir, fmt.Sprintf("WARREN_CONSENSUS_TEST_ROUND=%d", round))
		var stderr strings.Builder
		child.Stderr = &stderr
		out, err := child.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := child.Start(); err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewReader(out)
		for n := 0; ; n++ {
			line, err := lines.ReadString('\n')
			if err != nil {
				break // an incomplete line does not acknowledge a write
			}
			acknowledged[strings.TrimSpace(line)] = true
			if n == 100*(round+1) {
				if err := child.Process.Kill(); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := child.Wait(); err == nil || stderr.Len() > 0 {
			t.Fatalf("the child was not killed: %v %s", err, stderr.String())
		}
	}
	m := startAlone(t, dir, nil)
	defer m.close(t)
	for id := range acknowledged {
		if m.store.Snapshot().Node(id) == nil {
			t.Errorf("acknowledged write %s is lost", id)
		}
	}
	if len(acknowledged) < 1000 {
		t.Errorf("got only %d acknowledged writes", len(acknowledged))
	}
}

// heartbeatTransport gives the test raft's handler for heartbeats.
type heartbeatTransport struct {
	*raft.InmemTransport
	beat func(raft.RPC)
}

func (h *heartbeatTransport) SetHeartbeatHandler(beat func(raft.RPC)) { h.beat = beat }

// slowVotes needs a second to store the term.
type slowVotes struct{ raft.StableStore }

func (s slowVotes) SetUint64(key []byte, value uint64) error {
	time.Sleep(time.Second)
	return s.StableStore.SetUint64(key, value)
}

func TestCloseWaitsForHeartbeatThatStoresTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, inMemory := raft.NewInmemTransport("m1")
		transport := &heartbeatTransport{InmemTransport: inMemory}
		o := memberOptions("m1", t.TempDir(), transport, nil)
		disk, err := o.disk()
		if err != nil {
			t.Fatal(err)
		}
		disk.Stable, o.Disk = slowVotes{disk.Stable}, disk
		n, err := Open(o, state.NewFSM(state.NewStore()))
		if err != nil {
			t.Fatal(err)
		}
		answers := make(chan raft.RPCResponse, 2)
		beat := raft.RPC{RespChan: answers, Command: &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{Addr: []byte("m2")}, Term: 7}}
		go transport.beat(beat)
		synctest.Wait()
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		if answer := <-answers; answer.Error != nil {
			t.Errorf("the heartbeat before Close: %v", answer.Error)
		}
		transport.beat(beat)
		if answer := <-answers; !errors.Is(answer.Error, raft.ErrTransportShutdown) {
			t.Errorf("the heartbeat after Close: %v", answer.Error)
		}
	})
}
