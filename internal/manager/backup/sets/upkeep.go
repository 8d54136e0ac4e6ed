package sets

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"
)

// A prune reads the folder lists of all snapshots, and backups wait for it. So it runs only once in
// pruneInterval, or when the records that were deleted since the last prune amount to a quarter of the
// list. A new leader also prunes after its first backup, because it does not know whether the previous
// leader has completed its prune.
const (
	pruneInterval = 24 * time.Hour
	pruneRetry    = time.Hour
)

// upkeep decides when a set is pruned. Store.mu guards its fields.
type upkeep struct {
	writers   int
	forgotten int // the records that were deleted since the last prune
	dueAt     time.Time
	failure   error // of the last prune
	// The remaining fields describe the latest prune. It is queued while another set is pruned.
	queued    bool
	interrupt context.CancelFunc
	ended     chan struct{}
}

// awaitPrune waits for a running prune of the set. No other one starts until the Writer is closed.
func (w *Writer) awaitPrune(ctx context.Context) error {
	w.store.mu.Lock()
	u := cmp.Or(w.store.upkeep[w.name], &upkeep{})
	w.store.upkeep[w.name], w.upkeep = u, u
	u.writers++
	if u.queued {
		u.interrupt()
	}
	ended := u.ended
	w.store.mu.Unlock()
	return await(ctx, ended)
}

// interruptPrunes ends the prunes of a stack's sets. No other one starts until `release` is called,
// which is also necessary after an error.
func (s *Store) interruptPrunes(ctx context.Context, stack string) (release func(), _ error) {
	var running []chan struct{}
	s.mu.Lock()
	s.readers[stack]++
	for name, u := range s.upkeep {
		if stackOf(name) == stack && u.ended != nil {
			u.interrupt()
			running = append(running, u.ended)
		}
	}
	s.mu.Unlock()
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.readers[stack]--
		maps.DeleteFunc(s.readers, func(_ string, n int) bool { return n == 0 })
	}), await(ctx, running...)
}

func await(ctx context.Context, prunes ...chan struct{}) error {
	for _, ended := range prunes {
		if ended != nil {
			select {
			case <-ended:
			case <-ctx.Done():
			}
		}
	}
	return context.Cause(ctx)
}

// Close ends the use of the set, and starts a prune if one is due. Close all sessions first.
func (w *Writer) Close() {
	s, u := w.store, w.upkeep
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.closed {
		return
	}
	w.closed = true
	u.writers--
	if w.committed != "" && len(w.records) == 1 { // the first backup of the set
		u.dueAt = time.Now().Add(pruneInterval)
	}
	due := time.Now().After(u.dueAt) || 4*u.forgotten >= len(w.records)
	// Do not prune after a failed backup, because the next backup can reuse the uploaded data. The
	// exception is a full disk, on which no backup can succeed until a prune has freed space.
	due = due && w.committed != "" || w.full.Load()
	if !due || u.writers+s.readers[stackOf(w.name)] > 0 || s.leadership == nil || w.source.temporary {
		w.tree.Close()
		return
	}
	leadership := s.leadership
	ctx, interrupt := context.WithCancel(leadership)
	queued, ended := !s.pruning.TryAcquire(1), make(chan struct{})
	u.queued, u.interrupt, u.ended = queued, interrupt, ended
	s.background.Go(func() {
		defer close(ended)
		defer interrupt()
		defer w.tree.Close()
		if queued && s.pruning.Acquire(ctx, 1) != nil {
			return
		}
		defer s.pruning.Release(1)
		s.mu.Lock()
		u.queued = false
		s.mu.Unlock()
		if err := (pruner{w, leadership}).prune(ctx); ctx.Err() == nil {
			w.recordPrune(err)
		}
	})
}

func (w *Writer) recordPrune(err error) {
	wait := pruneInterval
	if err != nil {
		wait = pruneRetry
		w.store.o.Logger.Warn("could not prune backups", "location", w.location(), "error", err)
	} else {
		w.store.o.Logger.Info("pruned backups", "location", w.location())
	}
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	w.upkeep.forgotten, w.upkeep.dueAt, w.upkeep.failure = 0, time.Now().Add(wait), err
}
