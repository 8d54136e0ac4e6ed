// Package leadership tracks which manager is the leader of the cluster, and runs the leader's work
// while this manager is the leader.
//
// Start with Leadership.Run. The work of one leadership ends completely before the work of the next
// one begins, and before the raft node is replaced. Other packages read the State, or wait with
// Await until this manager is the leader.
package leadership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/manager/cluster/raftnode"
	"github.com/cuemby/warren/internal/manager/state/consensus"
)

// If the leader's work fails, the manager waits before it starts the work again: first for
// firstRestartWait, and then twice as long after each failure, up to lastRestartWait.
const (
	firstRestartWait = 100 * time.Millisecond
	lastRestartWait  = 5 * time.Second
)

// Work is a part of the leader's work. It runs until ctx ends. Returning earlier is a failure.
type Work func(ctx context.Context) error

// Options configures a Leadership. All fields are required.
type Options struct {
	Node *raftnode.Holder
	// Work returns the parts of the leader's work for a leadership that begins at the time `since`.
	// It is called when this manager has applied all log entries that were committed before its
	// leadership.
	Work func(since time.Time) []Work
	// Changed is called after the leader, or the role of this manager, has changed.
	Changed func()
	Logger  *slog.Logger
}

// Leadership contains the current leader and the role of this manager. It is safe for concurrent
// use.
type Leadership struct {
	options Options
	since   atomic.Pointer[time.Time] // nil while this manager is not the leader

	mu      sync.Mutex
	state   State
	changed chan struct{} // closed at the next change
}

// New returns a Leadership. It has no leader until Run is called.
func New(o Options) *Leadership {
	return &Leadership{options: o, state: State{Since: time.Now()}, changed: make(chan struct{})}
}

// Since returns the time at which this manager's leadership began, and whether this manager is the
// leader. A manager counts as the leader only when it has applied all log entries that were
// committed before its leadership.
func (l *Leadership) Since() (time.Time, bool) {
	if since := l.since.Load(); since != nil {
		return *since, true
	}
	return time.Time{}, false
}

// Run tracks the leadership until ctx ends, or until the raft node cannot continue. Only Run
// replaces the raft node. Before a replacement, Run stops the leader's work.
func (l *Leadership) Run(ctx context.Context) error {
	stop := func() {}
	defer func() { stop() }()
	l.reset()
	for {
		var gained <-chan bool
		var changed <-chan struct{}
		if node, err := l.options.Node.Get(); err == nil {
			gained, changed = node.Leadership(), node.Changed()
			l.setLeader(node.Leader())
		}
		select {
		case leads := <-gained:
			stop()
			stop = func() {}
			if leads {
				stop = l.start(ctx)
			}
		case <-changed:
			l.options.Changed()
		case r := <-l.options.Node.Replacements():
			stop()
			stop = func() {}
			if err := l.options.Node.Perform(r, l.reset); err != nil { // the new node has no leader
				return err
			}
			l.options.Changed()
		case <-ctx.Done():
			return nil
		}
	}
}

// start starts the leader's work. The returned function stops it and waits until it has ended.
func (l *Leadership) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		l.keepLeading(ctx)
		l.setRole(Following)
		l.options.Changed()
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// keepLeading runs the leader's work until ctx ends. It restarts the work when a part of it fails.
func (l *Leadership) keepLeading(ctx context.Context) {
	for wait := firstRestartWait; ; wait = min(2*wait, lastRestartWait) {
		started := time.Now()
		err := l.lead(ctx)
		if ctx.Err() != nil {
			return
		}
		if time.Since(started) > lastRestartWait {
			wait = firstRestartWait
		}
		l.options.Logger.Error("the leader's work has failed and is started again", "error", err, "wait", wait)
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

// lead waits until this manager has applied all log entries that were committed before its
// leadership. It then runs the leader's work until a part of this work ends. It always returns an
// error.
func (l *Leadership) lead(ctx context.Context) error {
	node, err := l.options.Node.Get()
	if err == nil {
		err = node.Barrier(ctx)
	}
	if err != nil {
		return fmt.Errorf("apply all changes that earlier leaders have committed: %w", err)
	}
	since := time.Now()
	l.since.Store(&since)
	defer l.since.Store(nil)
	group, ctx := errgroup.WithContext(ctx)
	for _, work := range l.options.Work(since) {
		group.Go(func() error { return work(ctx) })
	}
	l.setRole(Leading)
	l.options.Changed()
	l.options.Logger.Info("became leader")
	if err := group.Wait(); err != nil {
		return err
	}
	return errors.New("a part of the leader's work ended without a request to stop")
}

// HandOver transfers the leadership to another manager, if this manager is the leader. It fails
// with consensus.ErrAlone if there is no other manager.
func (l *Leadership) HandOver(ctx context.Context) error {
	node, err := l.options.Node.Get()
	if err != nil || !node.Leading() {
		return nil //nolint:nilerr // without a node this manager does not lead
	}
	return node.TransferLeadership(ctx)
}

// Await waits until this manager is the leader. It fails with consensus.ErrClosed when the manager
// stops, with consensus.ErrNotLeader when the wait takes longer than atMost, or with the error of
// ctx. If `self` is this manager's id, Await also fails with consensus.ErrNotLeader as soon as
// another manager is the leader. If `self` is empty, Await continues to wait in this case.
func (l *Leadership) Await(ctx context.Context, atMost time.Duration, self string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, atMost, consensus.ErrNotLeader)
	defer cancel()
	for {
		now, changed := l.State()
		switch {
		case now.Role == Leading:
			return nil
		case now.Role == Stopping:
			return consensus.ErrClosed
		case self != "" && now.LeaderID != "" && now.LeaderID != self:
			return consensus.ErrNotLeader
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
