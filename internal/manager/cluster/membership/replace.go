package membership

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/version"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// A manager replaces a lost one in three steps: it receives the state without a vote (Enlist), the lost
// manager is removed, and the new one gets its vote (both in Promote). So the number of voters never
// grows while one of them is lost, and no step needs more managers for a majority than the cluster needed
// before. The new manager's record names the lost one, so that any leader can continue after any step.

// Names reports whether a user's reference means the replaced manager, which may be nil.
func Names(ref string, replaced *statev1.ReplacedManager) bool {
	return replaced != nil && (ref == replaced.GetHostname() || strings.HasPrefix(replaced.GetId(), ref))
}

// prepareReplacement checks that the joining manager may replace the manager that `ref` refers to, and
// records this manager in `joining`.
func (m *Membership) prepareReplacement(ctx context.Context, node *consensus.Node, joining *statev1.Member, ref string) error {
	id, s, reachable := joining.GetMeta().GetId(), m.o.Store.Snapshot(), node.Reachable()
	if reachable == nil {
		return consensus.ErrNotLeader
	}
	old := s.Member(id).GetReplaces()
	if !Names(ref, old) {
		// An interrupted replacement may have left a manager with the same name as the lost one.
		found, err := m.find(node.Servers(), ref, reachable, func(other string) bool { return other == id || m.catchesUpToReplace(node, other) })
		if err != nil {
			found, err = m.find(node.Servers(), ref, reachable, func(other string) bool { return other == id })
		}
		if err != nil {
			return err
		}
		old = &statev1.ReplacedManager{Id: found, Hostname: cmp.Or(s.Member(found).GetHostname(), found)}
	}
	if reachable[old.GetId()] {
		return refusal.NotPossible("%s answers, and only a lost manager can be replaced: add the new manager without --replace, "+
			"and then run `warrenctl cluster leave --manager` on the old machine", m.NameOf(old.GetId()))
	}
	var abandoned []string
	for member := range s.Members() {
		switch other := member.GetMeta().GetId(); {
		case other == id || other == old.GetId():
		case member.GetReplaces().GetId() == old.GetId() && m.catchesUpToReplace(node, other):
			if reachable[other] {
				return refusal.NotPossible("%s already replaces manager %s: repeat the command for that machine, "+
					"or run `warrenctl cluster leave --manager --force` on it", m.NameOf(other), old.GetHostname())
			}
			abandoned = append(abandoned, other)
		case reachable[other] && len(dataformat.Newer(&statev1.Member{Replaces: old}, state.FormatOf(member))) > 0:
			// As the leader, it would not remove the lost manager. The cluster's format cannot decide
			// this, because it waits for the lost manager.
			return refusal.NotPossible("%s runs version %s, which cannot replace managers: run `warrenctl manager rm %s`, and then join without --replace",
				m.NameOf(other), version.Display(member.GetVersion()), old.GetId())
		}
	}
	for _, other := range abandoned {
		if _, err := m.Remove(ctx, other, false, false); err != nil {
			return err
		}
	}
	joining.Replaces = old
	return nil
}

// catchesUpToReplace reports whether a manager has joined to replace another one, and has no vote yet.
func (m *Membership) catchesUpToReplace(node *consensus.Node, id string) bool {
	votes := slices.ContainsFunc(node.Servers(), func(s consensus.Server) bool { return s.ID == id && s.Voter })
	return !votes && m.o.Store.Snapshot().Member(id).GetReplaces() != nil
}

// releaseAddr takes the address from a lost manager whose replacement has the same one, because raft
// refuses two members with one address. The lost manager keeps its vote.
func releaseAddr(ctx context.Context, node *consensus.Node, id, addr string) error {
	if !slices.ContainsFunc(node.Servers(), func(s consensus.Server) bool { return s.ID == id && s.Addr == addr }) {
		return nil
	}
	_, err := node.AddNonvoter(ctx, id, id) // for an existing member, this changes only the address
	return err
}

// removeReplaced removes the manager that the manager `id` replaces, if there is one.
func (m *Membership) removeReplaced(ctx context.Context, node *consensus.Node, id string) error {
	s := m.o.Store.Snapshot()
	old := s.Member(id).GetReplaces().GetId()
	answers, listed := node.Reachable()[old]
	if !listed && s.Member(old) == nil {
		return nil
	}
	if answers {
		return refusal.NotPossible("%s answers again, so it was not removed: to keep it, run `warrenctl cluster leave --manager --force` "+
			"on the new machine; to replace it, stop it and repeat the command", m.NameOf(old))
	}
	_, err := m.Remove(ctx, old, false, false)
	return err
}
