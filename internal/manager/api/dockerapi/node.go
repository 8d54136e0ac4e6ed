package dockerapi

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// architectures contains the names that Docker uses for the processors of nodes (uname -m).
var architectures = map[string]string{"amd64": "x86_64", "arm64": "aarch64", "arm": "armv7l", "386": "i686"}

func architecture(name string) string {
	if known, ok := architectures[name]; ok {
		return known
	}
	return name
}

var nodeStates = map[warrenv1.NodeState]swarm.NodeState{
	warrenv1.NodeState_NODE_STATE_READY:        swarm.NodeStateReady,
	warrenv1.NodeState_NODE_STATE_UNKNOWN:      swarm.NodeStateUnknown,
	warrenv1.NodeState_NODE_STATE_DISCONNECTED: swarm.NodeStateDisconnected,
	warrenv1.NodeState_NODE_STATE_DOWN:         swarm.NodeStateDown,
}

var availabilities = map[warrenv1.NodeAvailability]swarm.NodeAvailability{
	warrenv1.NodeAvailability_NODE_AVAILABILITY_UNSPECIFIED: swarm.NodeAvailabilityActive,
	warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE:      swarm.NodeAvailabilityActive,
	warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE:       swarm.NodeAvailabilityPause,
	warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:       swarm.NodeAvailabilityDrain,
}

// toNode converts a node. A machine with a manager and an agent is one node in Docker, so the node of
// such a machine also shows the state of its manager. The argument `trust` describes the cluster's CA.
func toNode(n *warrenv1.Node, managers []*warrenv1.Manager, trust swarm.TLSInfo) swarm.Node {
	facts := n.GetFacts()
	to := swarm.Node{
		ID: n.GetMeta().GetId(), Meta: meta(n.GetMeta()),
		Spec: swarm.NodeSpec{Annotations: swarm.Annotations{Labels: orEmpty(n.GetSpec().GetLabels())}, Role: swarm.NodeRoleWorker, Availability: availabilities[n.GetSpec().GetAvailability()]},
		Description: swarm.NodeDescription{
			Hostname: facts.GetHostname(), Platform: swarm.Platform{Architecture: architecture(facts.GetArch()), OS: facts.GetOs()},
			Resources: swarm.Resources{NanoCPUs: facts.GetResources().GetNanoCpus(), MemoryBytes: facts.GetResources().GetMemoryBytes()},
			Engine:    swarm.EngineDescription{EngineVersion: facts.GetAgentVersion(), Labels: orEmpty(facts.GetEngineLabels()), Plugins: enginePlugins()},
			TLSInfo:   trust,
		},
		Status: swarm.NodeStatus{State: nodeStates[n.GetStatus().GetState()], Message: n.GetStatus().GetMessage(), Addr: n.GetStatus().GetAddr()},
	}
	if !n.GetManager() {
		return to
	}
	to.Spec.Role = swarm.NodeRoleManager
	for _, m := range managers {
		if strings.EqualFold(m.GetHostname(), facts.GetHostname()) {
			to.ManagerStatus = &swarm.ManagerStatus{Leader: m.GetLeader(), Reachability: swarm.ReachabilityUnreachable, Addr: m.GetAddr()}
			if m.GetReachable() || m.GetLeader() {
				to.ManagerStatus.Reachability = swarm.ReachabilityReachable
			}
		}
	}
	return to
}

func (h *Handler) allNodes(ctx context.Context) ([]swarm.Node, error) {
	cluster, err := h.calls.cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	entries, err := rpc.All(ctx, h.calls.nodes.ListNodes, func(token string) *warrenv1.ListNodesRequest {
		return &warrenv1.ListNodesRequest{PageToken: token}
	}, (*warrenv1.ListNodesResponse).GetNodes)
	all, trust := []swarm.Node{}, h.tlsInfo()
	for _, e := range entries {
		all = append(all, toNode(e.GetNode(), cluster.GetManagers(), trust))
	}
	return all, err
}

func (h *Handler) listNodes(r *http.Request) (any, error) {
	f, err := readFilters(r, "name", "id", "label", "role", "membership", "node.label")
	f.lower("role", "membership")
	if err := cmp.Or(err, f.check("role", "manager", "worker"), f.check("membership", "accepted", "pending")); err != nil {
		return nil, err
	}
	all, err := h.allNodes(r.Context())
	if err != nil {
		return nil, err
	}
	nodes := []swarm.Node{}
	for _, n := range all {
		if f.prefix("name", n.Description.Hostname) && f.prefix("id", n.ID) && f.has("role", string(n.Spec.Role)) && f.has("membership", "accepted") &&
			f.labels("label", n.Description.Engine.Labels) && f.labels("node.label", n.Spec.Labels) {
			nodes = append(nodes, n)
		}
	}
	return nodes, nil
}

func (h *Handler) inspectNode(r *http.Request) (any, error) {
	res, err := h.calls.nodes.GetNode(r.Context(), &warrenv1.GetNodeRequest{Ref: r.PathValue("id")})
	cluster, clusterErr := h.calls.cluster.GetCluster(r.Context(), &warrenv1.GetClusterRequest{})
	if statusOf(err) == http.StatusNotFound && r.PathValue("id") == cluster.GetCluster().GetMeta().GetId() { // see info
		return nil, problem(http.StatusNotImplemented, "this manager's machine runs no tasks, so it is not a node; %s", refused["POST /swarm/join"])
	}
	if err := cmp.Or(err, clusterErr); err != nil {
		return nil, err
	}
	return toNode(res.GetEntry().GetNode(), cluster.GetManagers(), h.tlsInfo()), nil
}

func (h *Handler) updateNode(r *http.Request) (any, error) {
	version, err := readVersion(r, "node")
	if err != nil {
		return nil, err
	}
	var given swarm.NodeSpec
	if err := readJSON(r, &given); err != nil {
		return nil, err
	}
	res, err := h.calls.nodes.GetNode(r.Context(), &warrenv1.GetNodeRequest{Ref: r.PathValue("id")})
	if err != nil {
		return nil, err
	}
	node := res.GetEntry().GetNode()
	if now := toNode(node, nil, swarm.TLSInfo{}).Spec.Role; given.Role != "" && given.Role != now {
		return nil, problem(http.StatusBadRequest, "%s is a %s: run `warrenctl cluster join` or `warrenctl cluster leave` on the machine to change that", node.GetFacts().GetHostname(), now)
	}
	spec := proto.CloneOf(node.GetSpec())
	spec.Labels = given.Labels
	if given.Availability != availabilities[spec.GetAvailability()] {
		spec.Availability, spec.DrainDeadline = -1, nil
		for ours, theirs := range availabilities {
			if theirs == given.Availability && ours != 0 {
				spec.Availability = ours
			}
		}
		if spec.GetAvailability() < 0 {
			return nil, problem(http.StatusBadRequest, "invalid Availability: %q", given.Availability)
		}
	}
	_, err = h.calls.nodes.UpdateNode(r.Context(), &warrenv1.UpdateNodeRequest{Ref: node.GetMeta().GetId(), Spec: spec, Version: version})
	return nil, err
}

func (h *Handler) deleteNode(r *http.Request) (any, error) {
	_, err := h.calls.nodes.DeleteNode(r.Context(), &warrenv1.DeleteNodeRequest{Ref: r.PathValue("id"), Force: flag(r, "force")})
	return nil, err
}
