package imagecopies

import (
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Single is an image that only one node has, although tasks that use it could run on other nodes.
type Single struct {
	Image string
	Node  string
	// Other is a node that should have a second copy but cannot get it, and Reason says why. Both are
	// unset if the reason is not known.
	Other  string
	Reason *warrenv1.Reason
	// Postponed is set if the second copy waits for the end of a deploy.
	Postponed bool
}

// ExistsOnce returns the current image of a service if only one node has it, although other nodes may
// run the service. It returns false if this is not known for sure, because the agents of older versions
// do not report their images.
func ExistsOnce(s state.Snapshot, service *warrenv1.Service, r *Reports) (Single, bool) {
	images := ofService(s, service)
	if len(images) == 0 || images[0].Digest == "" || service.GetRemoving() {
		return Single{}, false
	}
	image := images[0]
	found, others := Single{Image: image.Name, Postponed: image.postponed()}, 0
	for n := range s.Nodes() {
		id := n.GetMeta().GetId()
		switch {
		case n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN || !image.Admits(n):
		case !shares(n):
			return Single{}, false
		case r.has(image, id):
			if found.Node != "" {
				return Single{}, false
			}
			found.Node = id
		case keeps(n):
			others++
			if reason := r.missing[image.Digest][id]; reason != nil {
				found.Other, found.Reason = id, reason
			}
		}
	}
	return found, found.Node != "" && others > 0
}
