package membership

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

const (
	// firstHeartbeats is how long a new leader may need to notice that a manager is away. Until then, it
	// keeps what the previous leader has recorded, unless it knows that the manager is back.
	firstHeartbeats = 30 * time.Second
	// recordWait is the wait before a failed write is tried again.
	recordWait = time.Second
)

// raftNode reports which managers the leader can reach. *consensus.Node implements it.
type raftNode interface {
	state.Proposer
	Changed() <-chan struct{}
	Reachable() map[string]bool
	Servers() []consensus.Server
}

// TrackReachable records in the state since when the leader cannot reach managers with a vote. It runs
// on the leader, until ctx ends.
func (m *Membership) TrackReachable(ctx context.Context) error {
	node, err := m.o.Node.Get()
	if err != nil {
		return err
	}
	return trackReachable(ctx, node, m.o.Self(), m.o.Store)
}

func trackReachable(ctx context.Context, node raftNode, self string, store *state.Store) error {
	settled := time.NewTimer(firstHeartbeats)
	defer settled.Stop()
	sure, known := false, map[string]bool{self: true}
	for {
		changed := node.Changed()
		var retry <-chan time.Time
		if t := recordReachable(node, store.Snapshot(), sure, known, time.Now()); t.Len() > 0 {
			if refused, err := node.Propose(ctx, t); err != nil || refused != nil {
				retry = time.After(recordWait)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-settled.C:
			sure = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// recordReachable returns the changes of the list of managers. Unless `sure` is true, managers that
// seem to be reachable may only not have been missed yet. This does not apply to those in `known`, to
// which the function adds the managers that are missed: only their answer makes them reachable again.
func recordReachable(node raftNode, s state.Snapshot, sure bool, known map[string]bool, now time.Time) *state.Transaction {
	t, reachable := state.New(now), node.Reachable()
	if reachable == nil { // this manager is not the leader any more
		return t
	}
	away, voters := map[string]bool{}, 0
	for _, server := range node.Servers() {
		if !server.Voter {
			continue
		}
		if voters++; !reachable[server.ID] {
			away[server.ID], known[server.ID] = true, true
		}
	}
	// If the quorum needs all remaining voters, the transaction is written only if all of them answer.
	sure = sure || voters-len(away) <= voters/2+1
	for member := range s.Members() {
		switch recorded := member.GetUnreachableSince() != nil; {
		case away[member.GetMeta().GetId()] && !recorded:
			state.Update(t, member, func(after *statev1.Member) { after.UnreachableSince = timestamppb.New(now) })
		case !away[member.GetMeta().GetId()] && recorded && (sure || known[member.GetMeta().GetId()]):
			state.Update(t, member, func(after *statev1.Member) { after.UnreachableSince = nil })
		}
	}
	return t
}
