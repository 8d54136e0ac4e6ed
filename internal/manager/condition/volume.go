package condition

import (
	"strings"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OfVolume returns the condition of a volume. It is down if all its data is on nodes that are down.
func (s Judge) OfVolume(volume *warrenv1.Volume) *warrenv1.Condition {
	all, users := s.volumeCauses(volume)
	c := s.fromCauses(all, volume.GetMeta().GetCreatedAt().AsTime())
	affect(c, s.affectedServices(users))
	return c
}

// volumeCauses returns the problems of a volume, and the services that need data which is away.
func (s Judge) volumeCauses(volume *warrenv1.Volume) (all causes, users []*warrenv1.Service) {
	var away []*warrenv1.VolumeCopy
	state := Down
	for c := range s.VolumeCopies(volume.GetMeta().GetId()) {
		switch {
		case c.GetDeleting():
		case isDown(s.Node(c.GetNodeId())):
			away = append(away, c)
		case c.GetHold() != nil:
			all.add(cause{
				rank: inProgress, state: Changing, at: c.GetMeta().GetUpdatedAt().AsTime().UnixNano(),
				message: "a " + texts.Enum(c.GetHold().GetOperation()) + " is in progress on node " + s.NodeName(c.GetNodeId()),
			})
			fallthrough
		default:
			state = Degraded
		}
	}
	for _, c := range away {
		name, since := s.NodeName(c.GetNodeId()), s.Node(c.GetNodeId()).GetStatus().GetSince()
		all.add(cause{
			rank: nodeDown, state: state, at: since.AsTime().UnixNano(),
			message: "has data on node " + name + ", which is down" + s.since(since), remedy: "bring " + name + " back",
		})
		for _, slot := range c.GetSlots() {
			users = append(users, s.ServiceByName(slot[:max(0, strings.LastIndexByte(slot, '.'))]))
		}
	}
	return all, users
}
