package nodeops

import (
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// MarkIngressNodes implements warrenv1connect.NodeServiceHandler.
func (h *Handler) MarkIngressNodes(ctx context.Context, req *warrenv1.MarkIngressNodesRequest) (*warrenv1.MarkIngressNodesResponse, error) {
	return requests.Decide(ctx, h.Write, req, markIngress)
}

func markIngress(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.MarkIngressNodesRequest) (*warrenv1.MarkIngressNodesResponse, error) {
	res := &warrenv1.MarkIngressNodesResponse{}
	before := s.Cluster().GetWebKeys()
	after := &warrenv1.WebKeys{Restricted: true, Generation: before.GetGeneration()}
	for _, id := range before.GetNodes() {
		if s.Node(id) != nil {
			after.Nodes = append(after.Nodes, id)
		}
	}
	named := map[string]bool{}
	for _, ref := range req.GetRefs() {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		id := node.GetMeta().GetId()
		named[id] = true
		res.Nodes = append(res.Nodes, node)
		marked := slices.Index(after.GetNodes(), id)
		switch {
		case req.GetRemove() && marked >= 0:
			after.Nodes = slices.Delete(after.GetNodes(), marked, marked+1)
		case !req.GetRemove() && marked < 0:
			after.Nodes = append(after.Nodes, id)
		}
	}
	if req.GetRemove() && !before.GetRestricted() {
		return nil, refusal.NotPossible("no node is marked, so every node receives the keys of routes: mark those that may have them with `warrenctl node update --ingress NODE`")
	}
	if slices.Equal(before.GetNodes(), after.GetNodes()) && before.GetRestricted() {
		return res, nil
	}
	if !req.GetForce() {
		if err := checkIngressNodes(s, after, named); err != nil {
			return nil, err
		}
	}
	state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { c.WebKeys = after })
	return res, nil
}

// checkIngressNodes returns an error if nodes that answer web requests now would lose the keys of
// routes, although the user has not named them, or if no node would be left that answers.
func checkIngressNodes(s state.Snapshot, after *warrenv1.WebKeys, named map[string]bool) error {
	var lost []string
	left, before := false, false
	for n := range netconfig.IngressNodes(s) {
		before = true
		if netconfig.MayReceiveKeys(&warrenv1.Cluster{WebKeys: after}, n.GetMeta().GetId()) {
			left = true
		} else if !named[n.GetMeta().GetId()] {
			lost = append(lost, n.GetFacts().GetHostname())
		}
	}
	slices.Sort(lost)
	switch {
	case len(lost) > 0:
		return refusal.Errorf(refusal.NotPossibleNow, "warren-ingress also runs on %s, which would answer no HTTPS requests any more: name these nodes too, or use --force", strings.Join(lost, ", "))
	case before && !left:
		return refusal.Errorf(refusal.NotPossibleNow, "no node would be left that answers HTTPS requests: mark another node with warren-ingress first, or use --force")
	}
	return nil
}

// ingressMark returns whether a node may receive the private keys of routes.
func ingressMark(s state.Snapshot, n *warrenv1.Node) warrenv1.IngressMark {
	switch {
	case !s.Cluster().GetWebKeys().GetRestricted():
		return warrenv1.IngressMark_INGRESS_MARK_UNSPECIFIED
	case netconfig.MayReceiveKeys(s.Cluster(), n.GetMeta().GetId()):
		return warrenv1.IngressMark_INGRESS_MARK_ALLOWED
	}
	return warrenv1.IngressMark_INGRESS_MARK_REFUSED
}
