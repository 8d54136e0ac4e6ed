package consensustest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/times"
)

// Disk is a disk in memory. It keeps its contents when the node that uses it is closed.
type Disk struct {
	*raft.InmemStore // stores the term and the vote
	snapshots        *snapshots
	voteDelay        atomic.Int64 // see DelayVotes

	mu    sync.Mutex
	full  bool
	hangs chan struct{} // closed when the disk answers again; nil if it does not hang
	logs  []*raft.Log   // ordered by index; indexes may be missing, as on a real disk
}

// NewDisk returns an empty disk.
func NewDisk() *Disk { return &Disk{InmemStore: raft.NewInmemStore(), snapshots: &snapshots{}} }

// Open returns the disk as the storage of a new node.
func (d *Disk) Open() *consensus.Disk {
	return &consensus.Disk{
		Log: d, Stable: d, Snapshots: d.snapshots,
		Reserve: func() error { return d.StoreLogs(nil) },
		Close:   func() error { return nil },
	}
}

// Fill makes all writes to the log fail, as on a full disk. If `full` is false, the writes succeed
// again.
func (d *Disk) Fill(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

// Hang makes all writes to the log wait until the returned function is called.
func (d *Disk) Hang() (end func()) {
	hangs := make(chan struct{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hangs = hangs
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.hangs = nil
		close(hangs)
	}
}

// DelayVotes makes each write of a new term, and each of the two writes of a vote, take this long.
func (d *Disk) DelayVotes(delay time.Duration) { d.voteDelay.Store(int64(delay)) }

// Set implements raft.StableStore.
func (d *Disk) Set(key, value []byte) error {
	times.Wait(context.Background(), time.Duration(d.voteDelay.Load()))
	return d.InmemStore.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (d *Disk) SetUint64(key []byte, value uint64) error {
	if stored, _ := d.GetUint64(key); stored != value { // 0 if there is no value
		times.Wait(context.Background(), time.Duration(d.voteDelay.Load()))
	}
	return d.InmemStore.SetUint64(key, value)
}

// StoreLog implements raft.LogStore.
func (d *Disk) StoreLog(log *raft.Log) error { return d.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (d *Disk) StoreLogs(logs []*raft.Log) error {
	d.mu.Lock()
	if hangs := d.hangs; hangs != nil {
		d.mu.Unlock()
		<-hangs
		d.mu.Lock()
	}
	defer d.mu.Unlock()
	if d.full {
		return syscall.ENOSPC
	}
	for _, log := range logs {
		at, there := d.find(log.Index)
		if there {
			d.logs[at] = log
		} else {
			d.logs = slices.Insert(d.logs, at, log)
		}
	}
	return nil
}

// find returns the position of an entry, and whether the entry exists.
func (d *Disk) find(index uint64) (int, bool) {
	return slices.BinarySearchFunc(d.logs, index, func(l *raft.Log, i uint64) int { return cmp.Compare(l.Index, i) })
}

// GetLog implements raft.LogStore.
func (d *Disk) GetLog(index uint64, log *raft.Log) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, there := d.find(index)
	if !there {
		return raft.ErrLogNotFound
	}
	*log = *d.logs[at]
	return nil
}

// FirstIndex implements raft.LogStore.
func (d *Disk) FirstIndex() (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.logs) == 0 {
		return 0, nil
	}
	return d.logs[0].Index, nil
}

// LastIndex implements raft.LogStore.
func (d *Disk) LastIndex() (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.logs) == 0 {
		return 0, nil
	}
	return d.logs[len(d.logs)-1].Index, nil
}

// DeleteRange implements raft.LogStore.
func (d *Disk) DeleteRange(from, to uint64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	first, _ := d.find(from)
	end, there := d.find(to)
	if there {
		end++
	}
	d.logs = slices.Delete(d.logs, first, end)
	return nil
}

// retained is the maximum number of stored snapshots.
const retained = 2

// snapshots stores the newest complete snapshots.
type snapshots struct {
	mu   sync.Mutex
	kept []*sink // newest first
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{store: s, meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term,
		Configuration: members, ConfigurationIndex: membersIndex,
	}}, nil
}

// List implements raft.SnapshotStore.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*raft.SnapshotMeta
	for _, k := range s.kept {
		meta := k.meta
		all = append(all, &meta)
	}
	return all, nil
}

// Open implements raft.SnapshotStore.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.kept {
		if meta := k.meta; meta.ID == id {
			return &meta, io.NopCloser(bytes.NewReader(k.content.Bytes())), nil
		}
	}
	return nil, nil, fmt.Errorf("there is no snapshot %s", id)
}

// sink is a snapshot that is being written.
type sink struct {
	store   *snapshots
	meta    raft.SnapshotMeta
	content bytes.Buffer
}

// Write implements raft.SnapshotSink.
func (s *sink) Write(p []byte) (int, error) { return s.content.Write(p) }

// ID implements raft.SnapshotSink.
func (s *sink) ID() string { return s.meta.ID }

// Cancel implements raft.SnapshotSink.
func (s *sink) Cancel() error { return nil }

// Close implements raft.SnapshotSink.
func (s *sink) Close() error {
	s.meta.Size = int64(s.content.Len())
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.store.kept = append(s.store.kept, s)
	slices.SortStableFunc(s.store.kept, func(a, b *sink) int {
		return cmp.Or(cmp.Compare(b.meta.Term, a.meta.Term), cmp.Compare(b.meta.Index, a.meta.Index))
	})
	s.store.kept = s.store.kept[:min(len(s.store.kept), retained)]
	return nil
}
