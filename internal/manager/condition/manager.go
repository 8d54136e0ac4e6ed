package condition

import (
	"cmp"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OfManager returns the condition of a manager. Only the leader knows which managers are reachable,
// so the result comes from what the leader has stored.
func (s Judge) OfManager(m *warrenv1.Manager) *warrenv1.Condition {
	var all causes
	member := s.Member(m.GetId())
	name := cmp.Or(member.GetHostname(), m.GetId())
	switch since := member.GetUnreachableSince(); {
	case since != nil:
		all.add(cause{
			rank: nodeDown, state: Down, at: since.AsTime().UnixNano(), message: "the leader cannot reach it" + s.since(since),
			remedy: "start warren-manager there, and with autolock unlock it; " +
				"or remove a manager that is lost: `warrenctl manager rm " + name + "`",
		})
	case !m.GetVoter():
		all.add(cause{rank: inProgress, state: Changing, message: "is catching up with the state, and has no vote yet"})
	}
	return s.fromCauses(all, time.Time{})
}
