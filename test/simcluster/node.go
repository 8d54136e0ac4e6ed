package simcluster

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/agent/cluster/control"
	"github.com/cuemby/warren/internal/agent/cluster/membership"
	"github.com/cuemby/warren/internal/agent/cluster/session"
	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/store"
	"github.com/cuemby/warren/internal/agent/tasks/prober"
	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/volumes/transfer"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Node is a simulated node. It consists of the same parts as a real agent, but its containers and
// its network exist only in the memory of this process.
type Node struct {
	hostname   string
	cluster    *Cluster
	record     *store.Store
	membership *membership.Membership
	prober     *prober.Prober
	output     *logs.Store
	containers *containers
	network    *network
	ingress    *ingress
	shared     session.SharedFiles
	machine    *machine
	secrets    *secrets.Store
	volumes    *volumes.Store
	supervisor *supervisor.Supervisor
	images     *images
	mirrors    *mirrors

	stopSupervisor context.CancelFunc
	stopControl    func() // nil without a socket

	mu      sync.Mutex
	hangUp  context.CancelCauseFunc // ends the session; nil while there is none
	session sync.WaitGroup
	manager string // the manager of the current session
}

var _ control.Node = (*Node)(nil)

// newNode starts a simulated agent, which does not belong to a cluster yet.
func newNode(c *Cluster, hostname string) (n *Node, err error) {
	dir := filepath.Join(c.dir, hostname)
	n = &Node{hostname: hostname, cluster: c, images: newImages()}
	if n.record, err = store.Open(dir, c.logger); err != nil {
		return nil, err
	}
	if n.membership, err = membership.Open(membership.Options{Dir: dir, Record: n.record, Logger: c.logger}); err != nil {
		return nil, err
	}
	if n.output, err = logs.Open(filepath.Join(dir, "logs")); err != nil {
		return nil, err
	}
	if n.volumes, err = volumes.Open(filepath.Join(dir, "volumes")); err != nil {
		return nil, err
	}
	n.containers = newContainers(n.output, n.volumes)
	if n.prober, err = prober.New(prober.Options{Probe: n.containers.probe}); err != nil {
		return nil, err
	}
	n.network, n.ingress, n.mirrors = newNetwork(n), newIngress(n), newMirrors(n)
	n.secrets = secrets.New(secrets.Options{Dir: filepath.Join(dir, "secrets"), NodeID: n.membership.NodeID, Hostname: hostname, OnDisk: true})
	ctx, cancel := context.WithCancel(context.Background())
	n.stopSupervisor = cancel
	n.supervisor, err = supervisor.Start(ctx, supervisor.Options{
		Runtime: n.containers, Network: n.network, Prober: n.prober, Secrets: n.secrets, Output: n.output, Volumes: n.volumes, Journal: n.record,
		NodeID: n.membership.NodeID, Hostname: hostname, MaxParallelStarts: 4, Logger: c.logger,
	})
	n.machine = &machine{node: n}
	return n, err
}

func (n *Node) close() error {
	if n.stopControl != nil {
		n.stopControl()
	}
	n.disconnect(session.ErrVanish)
	n.stopSupervisor()
	n.supervisor.Wait()
	n.containers.wait()
	return errors.Join(n.prober.Close(), n.record.Close())
}

// Serve makes the agent listen on a unix socket, so that warrenctl can control it. It returns the
// path of the socket.
func (n *Node) Serve() (socket string, err error) {
	socket = filepath.Join(n.cluster.dir, n.hostname+".sock")
	l, err := new(net.ListenConfig).Listen(context.Background(), "unix", socket)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = control.Serve(ctx, l, n, n.cluster.logger) // ends with ctx
	}()
	n.stopControl = func() {
		cancel()
		<-ended
	}
	return socket, nil
}

// Join implements control.Node.
func (n *Node) Join(ctx context.Context, token string, managers []string) (cluster, node string, err error) {
	mine, err := n.membership.Join(ctx, token, managers)
	if err != nil {
		return "", "", err
	}
	n.Connect()
	return mine.Identity().Cluster, mine.Identity().Name, nil
}

// Connect opens a session with the manager. It does nothing if the node already has a session, or
// does not belong to a cluster.
func (n *Node) Connect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	mine := n.membership.Holder().Get()
	if n.hangUp != nil || mine == nil {
		return
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	n.hangUp = cancel
	n.session.Go(func() {
		_ = session.Run(ctx, session.Options{ // returns if the node was removed
			Managers: n.membership, Instance: n.hostname, NodeID: mine.Identity().Name, ClusterID: mine.Identity().Cluster,
			TLS: n.membership.Holder().ClientConfig, Reopen: n.membership.ReopenSession(),
			Tasks: n.supervisor, Secrets: n.secrets, Reports: n.supervisor.Outbox(), Facts: n.machine, Logs: n.output,
			Network: n.network, Resources: n.machine, Volumes: disk{n.volumes}, Exec: programs{n.access()},
			VolumeFiles: transfer.Transfer{Store: n.volumes, Tasks: n.supervisor},
			Pushes:      n.images, Ingress: n.ingress, SharedFiles: &n.shared, Logger: n.cluster.logger,
			Addresses: addresses{&n.cluster.lan, n}, Mirrors: n.mirrors, Figures: n.machine.addMinute,
			OnChange: func(manager string, _ error) {
				n.mu.Lock()
				defer n.mu.Unlock()
				n.manager = manager
			},
		})
	})
}

// Stop stops the agent cleanly. The agent reports that it disconnects, so the cluster expects it to
// return soon. Stop returns when the node is marked as disconnected.
func (n *Node) Stop(ctx context.Context) error {
	return n.cluster.waitForEvent(ctx, n.hostname, "disconnected", func() { n.disconnect(context.Canceled) })
}

// Crash ends the agent's session without a message, as if the machine lost its power. It returns
// when the node is marked as down.
func (n *Node) Crash(ctx context.Context) error {
	return n.cluster.waitForEvent(ctx, n.hostname, "down", func() { n.disconnect(session.ErrVanish) })
}

func (n *Node) disconnect(why error) {
	n.mu.Lock()
	hangUp := n.hangUp
	n.hangUp = nil
	n.mu.Unlock()
	if hangUp != nil {
		hangUp(why)
		n.session.Wait()
	}
}

// Renew renews the node's certificate at once. Real agents renew their certificates automatically.
func (n *Node) Renew(ctx context.Context) error { return n.membership.Renew(ctx) }

// Leave implements control.Node.
func (n *Node) Leave(ctx context.Context, force bool) error {
	if n.membership.NodeID() == "" {
		return connect.NewError(connect.CodeFailedPrecondition, "this machine is not a member of a cluster")
	}
	if active := n.supervisor.Active(); active > 0 && !force {
		return connect.Errorf(connect.CodeFailedPrecondition, "%d tasks run on this node: use --force", active)
	}
	n.disconnect(session.ErrLeave)
	return errors.Join(n.supervisor.Clear(ctx), n.record.Reset(), n.membership.Forget(ctx))
}

// Describe implements control.Node.
func (n *Node) Describe() *warrenv1.GetAgentResponse {
	n.mu.Lock()
	defer n.mu.Unlock()
	d := &warrenv1.GetAgentResponse{Manager: n.manager, Tasks: uint32(n.supervisor.Active())}
	if mine := n.membership.Holder().Get(); mine != nil {
		d.ClusterId, d.NodeId = mine.Identity().Cluster, mine.Identity().Name
	}
	return d
}

// Release lets the pulls of images whose names contain "slow" finish.
func (n *Node) Release() { n.containers.hold(false) }

// Hold blocks the pulls of images whose names contain "slow" again, until the next call of Release.
func (n *Node) Hold() { n.containers.hold(true) }
