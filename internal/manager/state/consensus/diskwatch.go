package consensus

import (
	"cmp"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// The free space is measured after each diskCheckInterval, because Linux does not report when a
	// disk becomes full. It is also measured when the log has grown by diskCheckBytes, so that the
	// reserve is nearly complete whenever the disk becomes full.
	diskCheckInterval = 5 * time.Second
	diskCheckBytes    = 1 << 20
	// maxErrorBytes is below the limit of ManagerDisk.error.
	maxErrorBytes = 500
)

// diskWatch contains the problem of a node's disk.
type diskWatch struct {
	due      chan struct{} // requests a check
	written  atomic.Int64  // bytes that were added to the log since the last check
	checking sync.Mutex    // held during a check, which can wait for the disk

	mu      sync.Mutex
	space   *warrenv1.ManagerDisk // the result of the last check
	failure error                 // of the last write to the log
	problem atomic.Pointer[warrenv1.ManagerDisk]
}

// wrote records that the log has grown.
func (d *diskWatch) wrote(bytes int) {
	if d.written.Add(int64(bytes)) >= diskCheckBytes {
		signal(d.due)
	}
}

// watchDisk checks the disk until the channel `closing` is closed.
func (n *Node) watchDisk(closing <-chan struct{}) {
	for {
		select {
		case <-time.After(diskCheckInterval):
		case <-n.diskWatch.due:
		case <-closing:
			return
		}
		n.CheckDisk()
	}
}

// CheckDisk measures the free space now, so that the result of DiskProblem is up to date.
func (n *Node) CheckDisk() {
	if n.disk.Check == nil {
		return
	}
	d := &n.diskWatch
	d.checking.Lock()
	defer d.checking.Unlock()
	d.written.Store(0)
	space, err := n.disk.Check(n.DiskProblem() != nil)
	if err != nil { // if the disk is broken, the next write reports it
		n.options.Logger.Debug("failed to check the disk", "error", err)
		return
	}
	n.updateDiskProblem(func() { d.space = space })
}

// logFailure is called with an error when writes to the log start to fail, and with nil when they
// succeed again.
func (n *Node) logFailure(err error) {
	n.updateDiskProblem(func() { n.diskWatch.failure = err })
	signal(n.diskWatch.due)
	n.watcher.logFailure(err)
}

// updateDiskProblem calls a function that changes the result of the last check or the last write,
// and then combines both results.
func (n *Node) updateDiskProblem(change func()) {
	d := &n.diskWatch
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
	before, now := d.problem.Load(), proto.CloneOf(d.space)
	if d.failure != nil {
		now = &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FAILING}
		if !errors.Is(d.failure, syscall.ENOSPC) && d.space.GetState() < warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL {
			text := d.failure.Error()
			now.Error = strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
		}
	}
	if now != nil {
		now.Path, now.Since = strings.ToValidUTF8(n.options.DataDir, ""), cmp.Or(before.GetSince(), timestamppb.Now())
	}
	if proto.Equal(before, now) {
		return
	}
	d.problem.Store(now)
	if now == nil {
		n.options.Logger.Info("the disk of the data folder has room again", "path", n.options.DataDir)
	} else if d.failure == nil {
		n.options.Logger.Warn("the disk of the data folder is full or nearly full: free space on it",
			"path", now.GetPath(), "state", now.GetState().String(), "inodes", now.GetInodes())
	}
	n.watcher.mu.Lock()
	defer n.watcher.mu.Unlock()
	n.watcher.notify()
}

// DiskProblem returns why this node cannot write its log, or soon cannot. It returns nil if there is
// no problem. The caller must not change the result.
func (n *Node) DiskProblem() *warrenv1.ManagerDisk { return n.diskWatch.problem.Load() }
