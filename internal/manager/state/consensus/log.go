package consensus

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// checkedLog is a raft log that reports when writes fail. After a failed write, it makes sure that
// the log on disk contains the entries that raft expects.
//
// It also keeps old entries that raft deletes, as long as the older snapshot needs them. It hides
// these entries from raft. Otherwise a leader would send them, one after the other, to a manager
// that needs them, instead of the snapshot, which is much smaller.
type checkedLog struct {
	raft.LogStore
	needed    func() (uint64, error) // returns the index after which entries must be kept
	first     atomic.Uint64          // the first entry that raft sees; 0 if it sees all
	reserve   func() error           // makes sure that there is disk space for the next write
	onFailure func(error)            // called when writes start to fail, and with nil when they succeed again
	onWrite   func(bytes int)        // called for each entry that was written; may be nil
	failing   atomic.Bool
	writing   atomic.Pointer[time.Time] // when the current write has begun; nil if there is none

	mu        sync.Mutex
	from, to  uint64 // entries of a failed write, to be deleted; none if from is 0
	truncated bool   // the end of the log was deleted, and the next write will replace it
}

// StoreLog implements raft.LogStore.
func (l *checkedLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l *checkedLog) StoreLogs(logs []*raft.Log) error {
	began := time.Now()
	l.writing.Store(&began)
	defer l.writing.Store(nil)
	l.mu.Lock()
	err := l.store(logs)
	l.mu.Unlock()
	l.notify(err)
	if err == nil && l.onWrite != nil {
		for _, log := range logs {
			l.onWrite(len(log.Data))
		}
	}
	return err
}

// hangingTimeouts is how many election timeouts a write of the leader may take before another
// manager should become the leader. A disk that is only busy, for example with a backup, can need
// several seconds for a sync.
const hangingTimeouts = 4

// hangs reports whether the current write has lasted for longer than the given time.
func (l *checkedLog) hangs(longer time.Duration) bool {
	began := l.writing.Load()
	return began != nil && time.Since(*began) > longer
}

func (l *checkedLog) notify(err error) {
	if failing := err != nil; l.failing.Swap(failing) != failing {
		l.onFailure(err)
	}
}

func (l *checkedLog) store(logs []*raft.Log) error {
	if err := l.deleteFailedWrite(); err != nil {
		return err
	}
	err := l.LogStore.StoreLogs(logs)
	if err != nil && l.truncated {
		// Raft still assumes that its log contains the deleted entries, and could win an election
		// because of them. Only a restart makes raft read the log again.
		panic(fmt.Errorf("replace conflicting entries of the raft log: %w: the manager must be restarted", err))
	}
	if err != nil && len(logs) > 0 {
		l.from, l.to = logs[0].Index, logs[len(logs)-1].Index
	}
	l.truncated = false
	return err
}

// deleteFailedWrite deletes entries that a failed write may have left in the log. Raft assumes that
// these entries do not exist. But after a restart, raft would read them, although they may follow
// entries of a later term.
func (l *checkedLog) deleteFailedWrite() error {
	if l.from == 0 {
		return nil
	}
	last, err := l.LogStore.LastIndex()
	if err == nil && last >= l.from {
		err = l.LogStore.DeleteRange(l.from, l.to)
	}
	if err == nil {
		l.from, l.to = 0, 0
	}
	return err
}

// DeleteRange implements raft.LogStore. When raft deletes the end of its log, it immediately writes
// other entries in its place. If only the deletion succeeded, raft would not know which entries the
// log contains. DeleteRange therefore first reserves disk space for the next write.
func (l *checkedLog) DeleteRange(from, to uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	last, err := l.LogStore.LastIndex()
	if err != nil {
		return err
	}
	if to < last {
		return l.hide(to)
	}
	if err := l.reserve(); err != nil {
		l.notify(err)
		return err
	}
	if err := l.LogStore.DeleteRange(from, to); err != nil {
		return err
	}
	l.truncated = true
	return nil
}

// hide hides all entries up to an index from raft, and deletes those that are not needed any more.
func (l *checkedLog) hide(to uint64) error {
	l.first.Store(max(l.first.Load(), to+1))
	needed, err := l.needed()
	if err != nil {
		return fmt.Errorf("delete old entries of the raft log: %w", err)
	}
	return l.LogStore.DeleteRange(0, min(to, needed))
}

// FirstIndex implements raft.LogStore.
func (l *checkedLog) FirstIndex() (uint64, error) {
	first, err := l.LogStore.FirstIndex()
	if err != nil || first == 0 { // the log is empty
		return first, err
	}
	return max(first, l.first.Load()), nil
}

// GetLog implements raft.LogStore.
func (l *checkedLog) GetLog(index uint64, log *raft.Log) error {
	if index < l.first.Load() {
		return raft.ErrLogNotFound
	}
	return l.LogStore.GetLog(index, log)
}
