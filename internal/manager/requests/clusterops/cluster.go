package clusterops

import (
	"cmp"
	"context"
	"iter"
	"runtime"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/queries/risks"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/alertops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// checkCluster checks a cluster's spec against the rules that cannot be written in the .proto
// files. All defaults must already be set in the spec.
func checkCluster(spec *warrenv1.ClusterSpec) error {
	if broken := clusterspec.Check(spec); len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	return checkDashboard(spec.GetDashboard())
}

// Handler creates and describes the cluster.
type Handler struct {
	warrenv1connect.UnimplementedClusterServiceHandler
	Store      *state.Store
	Write      requests.Writer
	Membership requests.Membership
	Authority  *authority.Authority
	// Held, which may be nil, iterates over the images that nodes have, with the ids of these nodes.
	Held func() iter.Seq2[string, *warrenv1.HeldImage]

	checker risks.Checker
}

var _ warrenv1connect.ClusterServiceHandler = (*Handler)(nil)

// InitCluster implements warrenv1connect.ClusterServiceHandler.
func (h *Handler) InitCluster(ctx context.Context, req *warrenv1.InitClusterRequest) (*warrenv1.InitClusterResponse, error) {
	spec := clusterspec.New(req.GetSpec())
	spec.Rebalancing = cmp.Or(spec.GetRebalancing(), warrenv1.Rebalancing_REBALANCING_ON)
	if err := checkCluster(spec); err != nil {
		return nil, err
	}
	if spec.GetAcme().GetEabKeyId() != "" {
		return nil, refusal.InvalidField("spec.acme.eab_key_id", "can be set only when the cluster exists: run `warrenctl cluster update`")
	}
	// Check for conflicting routes only if the manager does not belong to a cluster yet. The
	// machine of a member already has routes to the cluster's own address ranges, and for a member
	// the call fails below anyway.
	if s := h.Store.Snapshot(); s.Cluster() == nil {
		if err := checkRoutes(spec.GetNetwork(), hostRoutes); err != nil {
			return nil, err
		}
		// A new cluster has no secrets, so the transaction stays empty.
		if err := alertops.Admit(h.Authority, s, state.New(time.Now()), spec.GetAlerts()); err != nil {
			return nil, err
		}
	}
	cluster, err := h.Membership.Initialize(ctx, spec, requests.Addresses{Listen: req.GetListenAddr(), Advertise: req.GetAdvertiseAddr()})
	if err != nil {
		return nil, err
	}
	res := &warrenv1.InitClusterResponse{Cluster: cluster, AgentAddr: h.Membership.AgentAddr()}
	if cluster.GetSpec().GetAutolock() {
		key, err := h.Authority.UnlockKey(ctx, false)
		if err != nil {
			return nil, err
		}
		res.UnlockKey = key.Text()
	}
	return res, nil
}

// GetCluster implements warrenv1connect.ClusterServiceHandler.
func (h *Handler) GetCluster(context.Context, *warrenv1.GetClusterRequest) (*warrenv1.GetClusterResponse, error) {
	managers, err := h.Membership.Managers()
	if err != nil {
		return nil, err
	}
	s := h.Store.Snapshot()
	res := &warrenv1.GetClusterResponse{Cluster: s.Cluster(), Managers: managers, CaRotation: len(s.Authority().GetRoots()) > 1,
		FormatsWaitFor: admission.ThisBuild().WaitsFor(s, time.Now())}
	voters := uint32(0)
	for _, m := range managers {
		if m.GetVoter() {
			voters++
			if m.GetReachable() {
				res.ManagersReachable++
			}
		}
	}
	res.Quorum = voters/2 + 1
	for n := range s.Nodes() {
		res.Nodes++
		if n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY {
			res.NodesReady++
		}
	}
	for range s.Services() {
		res.Services++
	}
	for t := range s.Tasks() {
		if !lifecycle.Ended(t.GetStatus().GetState()) {
			res.Tasks++
		}
	}
	if notice := admission.IngressNotice(s); notice != "" {
		res.Notices = append(res.Notices, notice)
	}
	return res, nil
}

// UpdateCluster implements warrenv1connect.ClusterServiceHandler.
func (h *Handler) UpdateCluster(ctx context.Context, req *warrenv1.UpdateClusterRequest) (*warrenv1.UpdateClusterResponse, error) {
	random := clusterspec.RandomIPv6Range()
	after, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		cluster := s.Cluster()
		if err := requests.Unchanged("the cluster", cluster, req.GetVersion()); err != nil {
			return err
		}
		spec := clusterspec.Resolve(req.GetSpec())
		network, broken := clusterspec.KeepNetwork(cluster.GetSpec().GetNetwork(), req.GetSpec().GetNetwork(), random)
		if len(broken) > 0 {
			return refusal.Invalid(broken...)
		}
		spec.Network = network
		spec.Rebalancing = cmp.Or(spec.GetRebalancing(), cluster.GetSpec().GetRebalancing())
		if err := checkCluster(spec); err != nil {
			return err
		}
		if spec.GetNetwork().GetIpv6Range() != cluster.GetSpec().GetNetwork().GetIpv6Range() {
			if err := checkIPv6Ready(s); err != nil {
				return err
			}
		}
		if err := writeEABKey(ctx, h.Authority, s, t, spec.GetAcme(), req.GetAcmeEabKey()); err != nil {
			return err
		}
		if err := writeDashboard(ctx, h.Authority, s, t, spec.GetDashboard(), req.GetOidcClientSecret()); err != nil {
			return err
		}
		if err := alertops.Admit(h.Authority, s, t, spec.GetAlerts()); err != nil {
			return err
		}
		if !proto.Equal(cluster.GetSpec(), spec) {
			authority.UpdateSpec(t, s, spec, time.Now())
			state.Update(t, cluster, func(after *warrenv1.Cluster) { after.Spec = spec })
		}
		return h.Authority.Autolock(t, s, spec.GetAutolock())
	})
	if err != nil {
		return nil, err
	}
	return &warrenv1.UpdateClusterResponse{Cluster: after.Cluster()}, nil
}

// GetVersion implements warrenv1connect.ClusterServiceHandler.
func (h *Handler) GetVersion(context.Context, *warrenv1.GetVersionRequest) (*warrenv1.GetVersionResponse, error) {
	return &warrenv1.GetVersionResponse{
		Version: version.Version, Commit: version.Commit,
		GoVersion: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
		Initialized: h.Store.Snapshot().Cluster() != nil, Format: h.Store.Snapshot().Cluster().GetFormat(),
	}, nil
}
