package restoreops

import (
	"cmp"
	"context"
	"sync"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// await calls `done` now and after each change of the state, until it reports true or fails.
func (f Finisher) await(ctx context.Context, done func(state.Snapshot) (bool, error)) error {
	for {
		changed := f.Write.Store.Changed()
		if ok, err := done(f.Write.Store.Snapshot()); ok || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// nodeOf returns the node that has the data of a target now. Staged files follow a takeover, because they
// are in the mirrored file system.
func nodeOf(s state.Snapshot, to *warrenv1.RestoreTarget) string {
	writer := mirroring.AsCopy(mirroring.Named(s, to.GetData().GetVolume().GetSpec().GetName()))
	return cmp.Or(writer.GetNodeId(), to.GetNodeId())
}

// checkTarget returns an error if the node of a target is lost, or another node has taken over.
func checkTarget(s state.Snapshot, to *warrenv1.RestoreTarget) error {
	if stackdata.IsLost(s, to.GetNodeId()) || nodeOf(s, to) != to.GetNodeId() {
		return refusal.Errorf(refusal.Away, "node %s is down, or no longer has %s: try again",
			cmp.Or(s.Hostname(to.GetNodeId()), to.GetNodeId()), describe(to.GetData()))
	}
	return nil
}

// ask sends a request to the node of a target, and lets `read` read the answer. It does not wait until
// the stream of a dead machine breaks.
func (f Finisher) ask(ctx context.Context, to *warrenv1.RestoreTarget, ask *warrenv1.OpenStream, read func(context.Context, *relay.Stream) error) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		cancel(f.await(ctx, func(s state.Snapshot) (bool, error) { return false, checkTarget(s, to) }))
	})
	stream, err := f.Exchange.Open(ctx, to.GetNodeId(), ask)
	if err == nil {
		defer stream.Close()
		err = read(ctx, stream)
	}
	if err != nil {
		return requests.StreamError(ctx, f.Write.Store, to.GetNodeId(), err, requests.ConnectionEnded)
	}
	return nil
}

func (f Finisher) askToFinish(ctx context.Context, to *warrenv1.RestoreTarget, restoreID string, discard bool) error {
	purpose := &warrenv1.FinishRestorePurpose{RestoreId: restoreID, Data: []*warrenv1.NodeData{to.GetData()}, Discard: discard}
	return f.ask(ctx, to, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_FinishRestore{FinishRestore: purpose}}, awaitDone)
}

func awaitDone(ctx context.Context, stream *relay.Stream) error {
	for {
		if m, err := stream.Receive(ctx); err != nil || m.GetBackup().GetDone() {
			return err
		}
	}
}
