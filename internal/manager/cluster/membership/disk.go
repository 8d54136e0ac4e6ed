package membership

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state/consensus"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withSince returns a copy of a disk problem with another start time, or nil if there is no problem.
func withSince(disk *warrenv1.ManagerDisk, since *timestamppb.Timestamp) *warrenv1.ManagerDisk {
	if disk == nil {
		return nil
	}
	disk = proto.CloneOf(disk)
	disk.Since = since
	return disk
}

// sameDisk reports whether two disk problems differ at most in their start times.
func sameDisk(a, b *warrenv1.ManagerDisk) bool {
	return proto.Equal(withSince(a, nil), withSince(b, nil))
}

func isFull(disk *warrenv1.ManagerDisk) bool {
	return disk.GetState() >= warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL
}

// LeaveFullDisk transfers the leadership to a manager with free space when this manager's disk is
// full. Otherwise a write would fail when the reserve is used up. It runs on the leader, until ctx
// ends.
func (m *Membership) LeaveFullDisk(ctx context.Context) error {
	node, err := m.o.Node.Get()
	if err != nil {
		return err
	}
	for {
		var stored <-chan struct{}
		measured := node.Changed()
		if isFull(node.DiskProblem()) {
			stored = m.o.Store.Changed()
			var full []string
			for member := range m.o.Store.Snapshot().Members() {
				if isFull(member.GetDisk()) {
					full = append(full, member.GetMeta().GetId())
				}
			}
			err := node.TransferLeadership(ctx, full...)
			if err != nil && ctx.Err() == nil && !errors.Is(err, consensus.ErrAlone) && !errors.Is(err, consensus.ErrNotLeader) {
				m.o.Logger.Warn("failed to transfer the leadership to a manager with free disk space", "error", err)
			}
		}
		select {
		case <-stored:
		case <-measured:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
