package volumeops

import (
	"cmp"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// isLost reports whether the node of a copy is down.
func isLost(s state.Snapshot, c *warrenv1.VolumeCopy) bool {
	return s.Node(c.GetNodeId()).GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN
}

// successorNode returns the node for the copy that replaces a lost copy: the node that the user has
// named, or else a node on which the tasks can run. It prefers the node that has other volumes of these
// tasks, then nodes without faults, and then the node with the most free space.
func (r *volumeRestore) successorNode(s state.Snapshot) (*warrenv1.Node, error) {
	if err := admission.CheckFormatFor(s, &warrenv1.VolumeCopy{Superseded: true}); err != nil {
		return nil, refusal.NotPossible("%v; if the node is gone for good, run `warrenctl node rm`, and restore again", err)
	}
	if !r.start.GetReplace() {
		return nil, r.needsConsent(s, r.lost)
	}
	for c := range s.VolumeCopies(r.lost.GetVolumeId()) {
		if c.GetHold() != nil { // such as another restore
			return nil, r.hold.checkFree(s, c)
		}
	}
	lost := []*warrenv1.VolumeCopy{r.lost}
	fits := func(ref string) (*warrenv1.Node, error) {
		node, err := newCopyNode(s, ref)
		if err == nil {
			err = cmp.Or(canRunOn(s, lost, node), checkRoom(s, lost, node))
		}
		return node, err
	}
	if named, _ := requests.FindNode(s, r.start.GetNode()); r.start.GetNode() != "" && named.GetMeta().GetId() != r.lost.GetNodeId() {
		return fits(r.start.GetNode())
	}
	isConnected := connected(s)
	for c := range s.VolumeCopies("") {
		if state.Usable(c) && !isLost(s, c) && c.GetVolumeId() != r.lost.GetVolumeId() && isConnected(c, r.lost) {
			return fits(c.GetNodeId())
		}
	}
	var first error
	for _, n := range slices.SortedFunc(s.Nodes(), specs.CompareForData) {
		if requests.NotReady(n) != "" || s.VolumeCopy(r.lost.GetVolumeId(), n.GetMeta().GetId()) != nil {
			continue
		}
		node, err := fits(n.GetMeta().GetId())
		if err == nil {
			return node, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, cmp.Or[error](first, refusal.Errorf(refusal.Away, "no other node can receive the data: `warrenctl node ls` shows the nodes"))
}

func sharesSlot(a, b *warrenv1.VolumeCopy) bool {
	return slices.ContainsFunc(a.GetSlots(), func(slot string) bool { return slices.Contains(b.GetSlots(), slot) })
}

// needsConsent returns the error for a restore that would replace the copy c, although the user has not
// allowed this. It names the period whose changes would be lost.
func (r *volumeRestore) needsConsent(s state.Snapshot, c *warrenv1.VolumeCopy) error {
	const layout = "2006-01-02 15:04:05 UTC"
	node, until, where := s.Node(c.GetNodeId()), time.Now(), "has data on"
	state, period := "", "all changes since the backup"
	if isLost(s, c) {
		until, where = node.GetStatus().GetSince().AsTime(), "is on"
		state = ", which is down since " + until.UTC().Format(layout)
	}
	if r.backup != nil {
		from := r.backup.GetAt().AsTime()
		period = "the changes of " + texts.Age(until.Sub(from)) + " after the backup from " + from.UTC().Format(layout)
	}
	stop := ""
	if users := copyUsers(s, c); len(users) > 0 && !isLost(s, c) && !r.start.GetStop() {
		stop = ", and --stop to stop " + userNames(s, users) + " meanwhile"
	}
	return refusal.NotPossible("volume %s %s %s%s. A restore loses %s: to accept this, add --replace%s",
		c.GetVolumeName(), where, requests.NodeName(node), state, period, stop)
}

// supersede adds the writes after which no task uses the lost copy. The liveness loop marks the
// retired tasks as lost, and their slots get new tasks.
func (r *volumeRestore) supersede(s state.Snapshot, t *state.Transaction) error {
	users, err := Supersede(s, t, r.lost)
	for _, task := range users {
		stopping.ForTask(s, task, time.Now()).Stop(t, task, stopping.Failure)
	}
	return err
}

// Supersede marks copies on nodes that are down as replaced. The caller must stop the returned tasks.
func Supersede(s state.Snapshot, t *state.Transaction, lost ...*warrenv1.VolumeCopy) ([]*warrenv1.Task, error) {
	var replaced []*warrenv1.VolumeCopy
	checked := map[string]bool{}
	for _, c := range lost {
		node, old := s.Node(c.GetNodeId()), s.VolumeCopy(c.GetVolumeId(), c.GetNodeId())
		if node != nil && !isLost(s, c) {
			return nil, refusal.Errorf(refusal.Changed, "%s has returned during the restore, with newer data, so nothing was changed",
				requests.NodeName(node))
		}
		if old == nil || node == nil {
			continue // the node was removed, and its tasks wait for this restore, because they have no other data
		}
		if !checked[c.GetNodeId()] {
			t.Check(node)
		}
		replaced, checked[c.GetNodeId()] = append(replaced, old), true
		state.Amend(t, old, func(c *warrenv1.VolumeCopy) { c.Superseded, c.Slots, c.UsedAt = true, nil, state.LastUse(c) })
	}
	return copyUsers(s, replaced...), nil
}

// otherLostCopies returns the copies of other volumes that the tasks of the lost copy need, too.
func (r *volumeRestore) otherLostCopies(s state.Snapshot) []*warrenv1.VolumeCopy {
	if r.lost == nil {
		return nil
	}
	return movedTogether(s, r.lost)[1:]
}
