package restoreops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// retryInterval is the pause after a node has failed to replace data.
	retryInterval = 5 * time.Second
	// discardTimeout limits the wait for nodes to delete staged data. They also delete it by themselves later.
	discardTimeout = 30 * time.Second
)

// Finisher completes the restores that are committed, and abandons others.
type Finisher struct {
	Write    requests.Writer
	Exchange *relay.Exchange
}

// Work returns the function that completes restores on the leader. Call Work at the start of the
// leadership. The function abandons the restores that are uncommitted at that moment, because the
// requests that ran them have ended with the previous leadership.
func (f Finisher) Work() func(context.Context) error {
	inherited := f.Write.Store.Snapshot()
	return func(ctx context.Context) error {
		working, ctx := errgroup.WithContext(ctx)
		started := map[string]string{} // the ids of restores, by stack
		for stack := range inherited.Stacks() {
			if r := stack.GetRestore(); r != nil {
				working.Go(func() error { return f.abandon(ctx, stack.GetMeta().GetId(), r.GetId()) })
			}
		}
		err := f.await(ctx, func(s state.Snapshot) (bool, error) {
			for stack := range s.Stacks() {
				if name, r := stack.GetMeta().GetId(), stack.GetRestore(); r.GetCommitted() && started[name] != r.GetId() {
					started[name] = r.GetId()
					working.Go(func() error { return f.finish(ctx, name, r.GetId()) })
				}
			}
			return false, nil
		})
		return cmp.Or(working.Wait(), err)
	}
}

// finish lets the nodes replace their data, until all have done so, or a user has ended the restore.
func (f Finisher) finish(ctx context.Context, stack, restoreID string) error {
	for {
		changed, s := f.Write.Store.Changed(), f.Write.Store.Snapshot()
		record := proto.CloneOf(s.Stack(stack).GetRestore())
		if record.GetId() != restoreID {
			return nil
		}
		failed := f.exchange(ctx, s, record)
		_, err := f.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
			switch now := s.Stack(stack); {
			case now.GetRestore().GetId() != restoreID:
			case len(record.GetTargets()) == 0:
				end(s, t, now)
			case !proto.Equal(now.GetRestore(), record):
				state.Update(t, now, func(after *warrenv1.Stack) { after.Restore = record })
			}
			return ctx.Err()
		})
		if err != nil {
			return err
		}
		var retry <-chan time.Time
		if failed {
			changed, retry = nil, time.After(retryInterval)
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// exchange asks the nodes that are ready to replace their data, and notes the results in the record. It
// reports whether one of them has failed.
func (f Finisher) exchange(ctx context.Context, s state.Snapshot, record *warrenv1.StackRestore) (failed bool) {
	var left []*warrenv1.RestoreTarget
	record.Problem = ""
	for _, to := range record.GetTargets() {
		to.NodeId = nodeOf(s, to)
		mirror := mirroring.Named(s, to.GetData().GetVolume().GetSpec().GetName())
		switch node := s.Node(to.GetNodeId()); {
		case requests.NotReady(node) == "":
			err := f.askToFinish(ctx, to, record.GetId(), false)
			if err == nil {
				continue
			}
			failed = true
			if told, _ := errors.AsType[*refusal.Error](err); told == nil || told.Kind != refusal.Away {
				record.Problem = reason.Clip(fmt.Sprintf("%s cannot be replaced: %v", describe(to.GetData()), err))
			}
		case mirror != nil && mirror.GetStatus().GetState() != warrenv1.MirrorState_MIRROR_STATE_WAITING: // a takeover follows
		case node == nil:
			record.Problem = "the node with " + describe(to.GetData()) + " was removed"
		case stackdata.IsLost(s, to.GetNodeId()):
			record.Problem = requests.NodeName(node) + " has " + describe(to.GetData()) + ", and is down"
		}
		left = append(left, to)
	}
	record.Targets = left
	return failed
}

// end removes the pending tasks of the replaced deploy, and then ends the restore, so that tasks
// can start. No control loop can add another such task after the commit, because the commit has
// changed the task's service.
func end(s state.Snapshot, t *state.Transaction, stack *warrenv1.Stack) {
	rules := stopping.At(s, t.Now())
	for _, task := range tasksOf(s, stack.GetMeta().GetId()) {
		service := s.Service(task.GetServiceId())
		unwanted := service.GetRemoving() || service.GetJobOrders().GetStoppedRevision() == task.GetRevision()
		if slot.Unassigned(task) && (unwanted || changes.Outdated(service, task)) {
			rules(task).Stop(t, task, stopping.UserOrder)
		}
		if t.Len() >= state.MaxOperations {
			return // the next transaction continues
		}
	}
	volumeops.StackHold(stack.GetRestore().GetId()).Release(s, t)
	state.Update(t, stack, clearRestore)
}

// clearRestore also removes a stack that has existed only for the restore.
func clearRestore(stack *warrenv1.Stack) {
	stack.Restore, stack.Removing = nil, stack.GetDeploy() == 0
	stack.RemovingVolumes = stack.GetRemoving() && stack.GetCopy() != nil
}

// abandon undoes a restore, unless it is committed. The tasks then start again with their old data.
func (f Finisher) abandon(ctx context.Context, name, restoreID string) error {
	ctx = asManager(ctx)
	if err := f.removeLoaders(ctx, name, slot.RestorePrefix(restoreID)); err != nil {
		return err
	}
	var staged []*warrenv1.RestoreTarget
	after, err := f.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		stack := s.Stack(name)
		record := stack.GetRestore()
		if staged = nil; record.GetId() != restoreID || record.GetCommitted() {
			return nil
		}
		staged = proto.CloneOf(record).GetTargets()
		for _, to := range staged {
			if volume := s.Volume(to.GetData().GetVolume().GetMeta().GetId()); volume != nil && to.GetCreated() && onlyStaged(s, volume) {
				_ = volumeops.Discard(s, t, volume) // an empty mirror that cannot be deleted yet stays
			}
		}
		volumeops.StackHold(restoreID).Release(s, t)
		if record.GetProblem() == "" {
			state.Update(t, stack, clearRestore)
		} else { // the restore before it is still incomplete
			state.Update(t, stack, func(after *warrenv1.Stack) { after.Restore.Targets = nil })
		}
		return nil
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, discardTimeout)
	defer cancel()
	var discarding sync.WaitGroup
	for _, to := range staged {
		to.NodeId = nodeOf(after, to)
		if !to.GetCreated() || !to.GetData().GetVolume().GetSpec().GetMirrored() {
			discarding.Go(func() { _ = f.askToFinish(ctx, to, restoreID, true) })
		}
	}
	discarding.Wait()
	return nil
}

// asManager returns a context for cleaning up. Operators of stacks may not delete volumes, and the user may
// have lost all rights in the meantime.
func asManager(ctx context.Context) context.Context {
	return caller.With(ctx, caller.Caller{Role: warrenv1.Role_ROLE_MANAGER})
}

// onlyStaged reports whether a volume that the restore has created contains only staged data, which
// means that no task has created a usable copy of the volume in the meantime.
func onlyStaged(s state.Snapshot, volume *warrenv1.Volume) bool {
	return !slices.ContainsFunc(slices.Collect(s.VolumeCopies(volume.GetMeta().GetId())), state.Usable)
}
