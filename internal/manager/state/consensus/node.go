package consensus

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/state"
)

// Node is a running raft node. The caller must close it.
type Node struct {
	id        raft.ServerID
	options   Options
	raft      *raft.Raft
	disk      *Disk
	log       *checkedLog
	transport *ackTransport
	fsm       *fsm
	commits   *committer
	verifier  *verifier
	watcher   *watcher
	diskWatch diskWatch
	timings   raft.ReloadableConfig // the normal timeouts
	timing    sync.Mutex            // held while the timeouts are changed
	changing  chan struct{}         // semaphore for membership changes and leadership transfers
	offers    offers                // guarded by changing
	lead      chan bool
	replacing atomic.Bool // set while ReplaceLeader runs
}

// Open starts the node with the contents of its data folder. If the folder is empty, the node waits
// until it is bootstrapped, or added by a leader. The store of the FSM must be new, unless the data
// folder contains a snapshot, which then replaces the store's contents. When the node is the leader
// and Barrier has returned, the store contains everything that was committed earlier.
func Open(o Options, m *state.FSM) (*Node, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	disk, err := o.disk()
	if err != nil {
		return nil, err
	}
	n := &Node{
		id: raft.ServerID(o.ID), options: o, disk: disk, watcher: newWatcher(o),
		changing: make(chan struct{}, 1), lead: make(chan bool, 16), diskWatch: diskWatch{due: make(chan struct{}, 1)},
	}
	n.CheckDisk()
	n.log = &checkedLog{
		LogStore: disk.Log, reserve: disk.Reserve, onFailure: n.logFailure, onWrite: n.diskWatch.wrote,
		needed: func() (uint64, error) { return secondNewest(disk.Snapshots) },
	}
	n.transport = newAckTransport(o.Transport, func() bool { return n.log.hangs(hangingTimeouts * o.electionTimeout()) })
	cached, err := raft.NewLogCache(logCacheEntries, n.log)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open raft log: %w", err), disk.Close())
	}
	n.fsm = newFSM(m, n.watcher)
	if err := n.start(cached); err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), disk.Close())
	}
	n.timings = n.raft.ReloadableConfig()
	n.watcher.start(n)
	n.commits = startCommitter(n.raft, o.Wrote)
	n.verifier = newVerifier(n)
	if err := n.electSoleVoter(); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// start starts raft with the contents of the disk.
func (n *Node) start(log raft.LogStore) error {
	run := func() (err error) {
		n.raft, err = raft.NewRaft(n.options.config(NewRaftLogger(n.options.Logger), n.lead), n.fsm, log, n.disk.Stable, snapshotStore{n.disk.Snapshots}, n.transport)
		return err
	}
	files, ok := n.disk.Snapshots.(*fileSnapshots)
	if ok {
		if err := files.check(); err != nil {
			return err
		}
	}
	err := run()
	if ok && err != nil && files.failed.Load() {
		// Raft could load no snapshot. Perhaps the log still contains everything.
		if err := files.replaceNewer(0); err != nil {
			return err
		}
		err = run()
	}
	if err != nil {
		return err
	}
	n.hideOldEntries()
	return nil
}

// hideOldEntries hides the entries that raft had deleted before the start.
func (n *Node) hideOldEntries() {
	snapshot, _ := strconv.ParseUint(n.raft.Stats()["last_snapshot_index"], 10, 64) // 0 hides nothing
	if last, trailing := n.raft.LastIndex(), n.raft.ReloadableConfig().TrailingLogs; last > trailing {
		n.log.first.Store(min(snapshot, last-trailing) + 1)
	}
}

// electSoleVoter starts an election immediately if this node is the only voter. Otherwise raft
// would first wait an election timeout for messages from another leader, which cannot exist.
func (n *Node) electSoleVoter() error {
	if voters := n.voters(); len(voters) != 1 || voters[0].ID != n.id {
		return nil
	}
	return n.checkLeaderNow()
}

// Initialized reports whether the node belongs to a cluster.
func (n *Node) Initialized() (bool, error) { return len(n.servers()) > 0, nil }

// Bootstrap creates a new cluster with this node as the only member. Other members will reach the
// node at addr. Bootstrap returns ErrInitialized if the node already belongs to a cluster.
func (n *Node) Bootstrap(addr string) error {
	err := n.raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: n.id, Address: n.address(addr)}}}).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return ErrInitialized
	}
	if err != nil {
		return fmt.Errorf("bootstrap raft: %w", err)
	}
	return n.electSoleVoter()
}

// address returns addr as an address for raft, or the transport's own address if addr is empty.
func (n *Node) address(addr string) raft.ServerAddress {
	if addr == "" {
		return n.transport.LocalAddr()
	}
	return raft.ServerAddress(addr)
}

// Leadership returns a channel that receives true when the node becomes the leader, and false when
// it stops being the leader, in order. The caller must read the channel, because raft waits for the
// reader.
func (n *Node) Leadership() <-chan bool { return n.lead }

// Leading reports whether this node assumes that it is the leader.
func (n *Node) Leading() bool { return n.raft.State() == raft.Leader }

// Barrier waits until everything that was committed before the call is applied to the state. It
// returns ErrNotLeader if the node is not the leader.
func (n *Node) Barrier(ctx context.Context) error {
	term := n.raft.CurrentTerm()
	if err := await(ctx, n.raft.Barrier(0)); err != nil {
		return readError(err)
	}
	n.verifier.ready.Store(term)
	return nil
}

// VerifyLeader asks the other members whether this node is still the leader. If it returns nil, the
// node's state contains all writes that were acknowledged before the call, so data that the caller
// then reads from the state is not outdated. The check costs one round trip to a majority of the
// members, which concurrent callers share. It costs nothing for a sole member. VerifyLeader returns
// ErrNotLeader if the node is not the leader.
func (n *Node) VerifyLeader(ctx context.Context) error { return n.verifier.verify(ctx) }

// AppliedIndex returns the index of the newest entry in this node's state.
func (n *Node) AppliedIndex() uint64 { return n.fsm.applied.get() }

// AwaitApplied waits until the entry with the given index is applied to this node's state.
func (n *Node) AwaitApplied(ctx context.Context, index uint64) error {
	return n.fsm.applied.await(ctx, index)
}

// Propose writes the transactions. It returns when each of them is durable and applied, or refused.
//
// The returned slice is nil if all transactions were applied. Otherwise it contains, at the index
// of each refused transaction, an error that wraps one of package state's errors.
//
// The returned error applies to all transactions. After ErrUnknownOutcome or an error of ctx, the
// transactions may have taken effect, or may take effect later. After ErrNotLeader, ErrStalled and
// ErrClosed, no transaction took effect and none will. Check for ErrUnknownOutcome first, because
// it may wrap one of these three errors.
func (n *Node) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	return n.commits.propose(ctx, transactions)
}

// Close stops the node within a few seconds. Queued writes fail with ErrClosed. The current write
// fails with ErrUnknownOutcome if it is not committed in this time.
func (n *Node) Close() error {
	n.commits.stop()
	n.verifier.stop()
	n.watcher.stop()
	err := n.raft.Shutdown().Error()
	return errors.Join(err, n.transport.Close(), n.disk.Close())
}

// await waits until a raft future completes or ctx ends.
func await(ctx context.Context, future raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
