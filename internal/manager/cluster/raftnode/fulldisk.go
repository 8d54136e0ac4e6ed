package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// cleanUpTime is how long control loops and agents may use the end of the reserve after a user's
// change, to carry the change out. They may also use it after a start, so that agents can connect.
const cleanUpTime = 2 * time.Minute

// cleanUp is the period in which everything may be written, although little of the reserve is left.
type cleanUp struct {
	mu       sync.Mutex
	until    time.Time
	extended chan struct{} // closed by the next call of extend
}

func (c *cleanUp) extend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.extended != nil {
		close(c.extended)
	}
	c.until, c.extended = time.Now().Add(cleanUpTime), make(chan struct{})
}

func (c *cleanUp) running() (running bool, extended <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Before(c.until), c.extended
}

// admitChange decides about the transactions of a user. If a write needs the reserve of a manager,
// it refuses new objects, so that the reserve is left for commands that free space.
func (h *Holder) admitChange(node *consensus.Node, transactions []*state.Transaction) error {
	if _, disk := h.bottleneck(node); disk.GetState() < warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL {
		return nil
	}
	if anyOperation(transactions, addsObject) {
		node.CheckDisk() // the user may just have freed space
		if id, disk := h.bottleneck(node); disk.GetState() >= warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL {
			return refusal.Errorf(refusal.Full, "nothing can be created while a disk is full: %s", h.describe(id, disk))
		}
	}
	h.cleanUp.extend()
	return nil
}

// awaitRoom delays the transactions of control loops and agents while a write needs the end of a
// manager's reserve. Otherwise, tasks that crash on the full disk would use up the reserve with their
// status reports. The managers' reports about their disks never wait, because they end the wait.
func (h *Holder) awaitRoom(ctx context.Context, node *consensus.Node, transactions []*state.Transaction) error {
	scarce := func() bool {
		_, disk := h.bottleneck(node)
		return disk.GetState() >= warrenv1.ManagerDiskState_MANAGER_DISK_STATE_RESERVE_LOW
	}
	for scarce() && !anyOperation(transactions, updatesManager) {
		stored, measured := h.options.Store.Changed(), node.Changed()
		running, extended := h.cleanUp.running()
		if running || !scarce() { // it may have ended before the channels were taken
			break
		}
		select {
		case <-stored:
		case <-measured:
		case <-extended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func anyOperation(transactions []*state.Transaction, is func(*statev1.Operation) bool) bool {
	return slices.ContainsFunc(transactions, func(t *state.Transaction) bool {
		return slices.ContainsFunc(t.Message().GetOperations(), is)
	})
}

// addsObject reports whether an operation creates an object. Copies of volumes do not count, because
// moving a volume to another node frees space.
func addsObject(op *statev1.Operation) bool {
	return op.GetCreate() != nil && op.GetCreate().GetVolumeCopy() == nil
}

func updatesManager(op *statev1.Operation) bool { return op.GetUpdate().GetMember() != nil }

// bottleneck returns the worst disk that a write needs, and the id of its manager. A write needs a
// majority of the voters. The disk is nil if a reachable majority has no disk problem, or if this
// manager is not the leader.
func (h *Holder) bottleneck(node *consensus.Node) (id string, disk *warrenv1.ManagerDisk) {
	s, self := h.options.Store.Snapshot(), h.options.ID()
	disks := map[string]*warrenv1.ManagerDisk{}
	for member := range s.Members() {
		if id := member.GetMeta().GetId(); id != self && member.GetDisk() != nil {
			disks[id] = member.GetDisk()
		}
	}
	if own := node.DiskProblem(); own != nil {
		disks[self] = own
	}
	if len(disks) == 0 {
		return "", nil
	}
	return worstNeeded(node.Servers(), node.Reachable(), disks)
}

// worstNeeded returns the worst disk in the best majority of reachable voters.
func worstNeeded(
	servers []consensus.Server, reachable map[string]bool, disks map[string]*warrenv1.ManagerDisk,
) (id string, disk *warrenv1.ManagerDisk) {
	voters := slices.DeleteFunc(servers, func(s consensus.Server) bool { return !s.Voter })
	quorum := len(voters)/2 + 1
	voters = slices.DeleteFunc(voters, func(s consensus.Server) bool { return !reachable[s.ID] })
	if len(voters) < quorum {
		return "", nil
	}
	slices.SortStableFunc(voters, func(a, b consensus.Server) int {
		return cmp.Compare(disks[a.ID].GetState(), disks[b.ID].GetState())
	})
	id = voters[quorum-1].ID
	return id, disks[id]
}

// describe returns the problem of a manager's disk and the remedy, for an error.
func (h *Holder) describe(id string, disk *warrenv1.ManagerDisk) string {
	name := h.options.Store.Snapshot().Member(id).GetHostname()
	if name == "" && id == h.options.ID() { // after a start, the state is empty until there is a leader
		name, _ = os.Hostname()
	}
	name = cmp.Or(name, id)
	message, remedy := condition.DescribeManagerDisk(name, disk)
	return "manager " + name + ": " + message + "; " + remedy
}

// DiskProblem returns why this manager cannot write its log, or soon cannot. It returns nil if there
// is no problem, or no node.
func (h *Holder) DiskProblem() *warrenv1.ManagerDisk {
	node, err := h.Get()
	if err != nil {
		return nil
	}
	return node.DiskProblem()
}

// WriteFailure returns an error that names the disk and the remedy if this manager cannot write its
// log, and otherwise nil.
func (h *Holder) WriteFailure() error {
	disk := h.DiskProblem()
	if disk.GetState() != warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FAILING {
		return nil
	}
	return &refusal.Error{Kind: refusal.Away, Text: h.describe(h.options.ID(), disk), Unexecuted: true}
}

// NameDisk adds the cause to an error that means that this manager is not the leader any more, if
// the cause is that it cannot write its log. It returns other errors unchanged.
func (h *Holder) NameDisk(err error) error {
	if err == nil {
		return nil
	}
	switch failure := h.WriteFailure(); {
	case failure == nil:
	case errors.Is(err, consensus.ErrUnknownOutcome):
		return fmt.Errorf("%w: %s", consensus.ErrUnknownOutcome, failure.Error())
	case errors.Is(err, consensus.ErrNotLeader):
		return failure
	}
	return err
}
