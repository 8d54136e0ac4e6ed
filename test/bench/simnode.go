package main

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/cluster/session"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// node is a simulated node. It has the session of a real agent, with its connections, time limits and
// repeated attempts. But it runs no containers: it reports each assigned task as running.
type node struct {
	id, hostname string
	credentials  *pki.Credentials
	// overlay, if set, is the status of the node's overlay.
	overlay   *warrenv1.OverlayStatus
	addresses []string // of the machine
	// fleet, if set, records what the node receives. It records peers only if storesPeers is set.
	fleet       *fleet
	storesPeers bool
	// records has a key for each service that the node knows: see noteServices. The fleet's lock guards it.
	records map[string]bool

	version atomic.Uint64 // of the endpoints
	applied chan struct{}
	ready   chan struct{}

	mu       sync.Mutex
	managers []string
	lastAddr netip.Addr // the address of the last task on the overlay
	tasks    map[string]*warrenv1.TaskReport
	unsent   []*warrenv1.TaskReport
}

// join creates a simulated node, which joins the cluster with a join token.
func (c *cluster) join(ctx context.Context, hostname string) (*node, error) {
	text, err := c.membership.GetJoinToken(ctx, &warrenv1.GetJoinTokenRequest{Role: warrenv1.Role_ROLE_AGENT})
	if err != nil {
		return nil, err
	}
	token, err := tokens.ParseJoin(text.GetToken())
	if err != nil {
		return nil, err
	}
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	request, err := pki.NewRequest(key, time.Now())
	if err != nil {
		return nil, err
	}
	pinned := &http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: pki.PinnedConfig(token.Digest)}}
	defer pinned.CloseIdleConnections()
	joined, err := warrenv1connect.NewMembershipServiceClient(rpc.NewClient(pinned, "https://"+c.addr)).
		Join(ctx, &warrenv1.JoinRequest{Token: text.GetToken(), Certificate: request})
	if err != nil {
		return nil, err
	}
	mine, err := pki.New(key, joined.GetCertificate(), joined.GetRoots(), joined.GetBridge())
	return &node{
		id: joined.GetName(), hostname: hostname, credentials: mine, managers: []string{c.addr},
		applied: make(chan struct{}, 1), ready: make(chan struct{}, 1), tasks: map[string]*warrenv1.TaskReport{},
	}, err
}

// attend keeps a session open until ctx ends. Then the node disappears without a goodbye.
func (n *node) attend(ctx context.Context) error {
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, func() { stop(session.ErrVanish) })()
	return session.Run(running, session.Options{
		Instance: n.hostname, NodeID: n.id, ClusterID: n.credentials.Identity().Cluster, TLS: pki.NewHolder(n.credentials).ClientConfig,
		Managers: n, Tasks: n, Reports: n, Facts: n, Network: nodeNetwork{n: n}, Figures: n.fillFigures,
		Resources: steadyUsage{}, Secrets: noSecrets{}, Logs: noLogs{}, Volumes: noVolumes{}, Logger: slog.New(slog.DiscardHandler),
	})
}

// TryTask implements session.Tasks.
func (*node) TryTask(context.Context, *warrenv1.Assignment, func(string)) error { return nil }

// Addrs implements session.Managers.
func (n *node) Addrs() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.managers
}

// ApplyDirectory implements session.Managers.
func (n *node) ApplyDirectory(d *warrenv1.Directory, _ string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.managers = d.GetManagers()
}

// Collect implements session.Facts.
func (n *node) Collect(context.Context) *warrenv1.NodeFacts {
	return &warrenv1.NodeFacts{
		Hostname: n.hostname, Os: "linux", Arch: "amd64", Addresses: n.addresses, Resources: &warrenv1.Resources{NanoCpus: 64e9, MemoryBytes: 1 << 38},
	}
}

// Changed implements session.Facts.
func (*node) Changed() <-chan struct{} { return nil }

// Apply implements session.Tasks. It reports that new tasks are running, and that those which the
// managers stop have ended.
func (n *node) Apply(a *warrenv1.Assignments) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, id := range a.GetRemoved() {
		delete(n.tasks, id)
	}
	for _, assignment := range a.GetTasks() {
		task, now := assignment.GetTask(), timestamppb.Now()
		id, state := task.GetMeta().GetId(), warrenv1.TaskState_TASK_STATE_RUNNING
		if task.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING {
			state = warrenv1.TaskState_TASK_STATE_SHUTDOWN
		}
		if n.tasks[id].GetStatus().GetState() == state {
			continue
		}
		status := &warrenv1.TaskStatus{
			State: state, Attempt: 1, Since: now, StartedAt: now, Pid: 1, Serving: state == warrenv1.TaskState_TASK_STATE_RUNNING, ContainerId: id + "-1",
			ImageDigest: "sha256:4355a46b19d348dc2f57c046f8ef63d4538ebb936000f3c9ee954a27460dd865",
		}
		if assignment.GetSpec().GetNetwork() <= warrenv1.NetworkMode_NETWORK_MODE_OVERLAY && n.lastAddr.IsValid() {
			n.lastAddr = n.lastAddr.Next()
			status.Address = n.lastAddr.String()
		}
		n.tasks[id] = &warrenv1.TaskReport{TaskId: id, Status: status}
		n.unsent = append(n.unsent, n.tasks[id])
		if n.fleet != nil {
			n.fleet.running.Add(1)
		}
	}
	if a.GetFull() && n.fleet != nil {
		n.fleet.noteAssigned(n.id)
	}
	n.signalReports()
}

func (n *node) signalReports() {
	if len(n.unsent) > 0 {
		signalOnce(n.ready)
	}
}

func signalOnce(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Ready implements session.Reports.
func (n *node) Ready() <-chan struct{} { return n.ready }

// Rewind implements session.Reports.
func (n *node) Rewind() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unsent = nil
	for _, report := range n.tasks {
		n.unsent = append(n.unsent, report)
	}
	n.signalReports()
}

// Take implements session.Reports.
func (n *node) Take(limit int) (taken []*warrenv1.TaskReport) {
	n.mu.Lock()
	defer n.mu.Unlock()
	limit = min(limit, len(n.unsent))
	taken, n.unsent = n.unsent[:limit:limit], n.unsent[limit:]
	n.signalReports()
	return taken
}

// nodeNetwork is the overlay of a simulated node. Like the types below, it implements only the methods
// that the benchmarks need. The other methods belong to the embedded nil interface, and would panic.
type nodeNetwork struct {
	session.Network
	n *node
}

func (w nodeNetwork) Configure(c *warrenv1.NetworkConfig) {
	w.n.mu.Lock()
	defer w.n.mu.Unlock()
	if subnet, err := netip.ParsePrefix(c.GetSubnet()); err == nil && !w.n.lastAddr.IsValid() {
		w.n.lastAddr = subnet.Addr().Next() // the node's own
	}
}

func (w nodeNetwork) ApplyPeers(p *warrenv1.Peers, _ bool) {
	if w.n.storesPeers {
		w.n.fleet.notePeers(p)
	}
}

func (w nodeNetwork) PeersDigest() []byte {
	if w.n.fleet == nil {
		return nil
	}
	return w.n.fleet.peersDigest(w.n.id)
}

func (w nodeNetwork) PeerCount() int {
	if w.PeersDigest() == nil {
		return 0
	}
	return w.n.fleet.size - 1
}

func (w nodeNetwork) ApplyEndpoints(e *warrenv1.Endpoints) {
	if w.n.fleet != nil {
		w.n.fleet.noteEndpoints(w.n.id, e)
		w.n.fleet.noteServices(w.n, e)
	}
	if !e.GetMore() {
		w.n.version.Store(e.GetVersion())
		signalOnce(w.n.applied)
	}
}

func (w nodeNetwork) Status() *warrenv1.OverlayStatus           { return w.n.overlay }
func (w nodeNetwork) AppliedVersion() uint64                    { return w.n.version.Load() }
func (w nodeNetwork) Applied() <-chan struct{}                  { return w.n.applied }
func (nodeNetwork) SetConnected(bool)                           {}
func (nodeNetwork) Changed() <-chan struct{}                    { return nil }
func (nodeNetwork) WatchedNodes() []*warrenv1.WatchedNode       { return nil }
func (nodeNetwork) UnansweredNodes() []*warrenv1.UnansweredNode { return nil }
func (nodeNetwork) WatchedChanged() <-chan struct{}             { return nil }

// steadyUsage reports that a machine always uses the same resources.
type steadyUsage struct{ session.Resources }

func (steadyUsage) Watch(ctx context.Context, what *warrenv1.UsagePurpose, emit func(*warrenv1.NodeUsage) error) error {
	interval := time.NewTicker(what.GetInterval().AsDuration())
	defer interval.Stop()
	for {
		if err := emit(&warrenv1.NodeUsage{At: timestamppb.Now(), NanoCpus: 5e9, TotalNanoCpus: 64e9, MemoryBytes: 1 << 35, TotalMemoryBytes: 1 << 38}); err != nil {
			return err
		}
		select {
		case <-interval.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

type noSecrets struct{ session.Secrets }

func (noSecrets) Configure(warrenv1.SecretsOnNodes) {}

type noLogs struct{ session.Logs }

func (noLogs) KeptServices() []*warrenv1.KeptService { return nil }
func (noLogs) KeptChanged() <-chan struct{}          { return nil }
func (noLogs) ServicesRemoved([]string) error        { return nil }

type noVolumes struct{ session.Volumes }

func (noVolumes) ListNamed() []*warrenv1.Volume { return nil }
func (noVolumes) ListWritten() []string         { return nil }
func (noVolumes) Changed() <-chan struct{}      { return nil }
