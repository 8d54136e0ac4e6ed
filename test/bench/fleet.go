package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	typicalFleet  = 500 // nodes: the largest cluster that Warren is made for
	largeFleet    = 5000
	fleetReplicas = 20               // of each service; there is one service, with its own network, for each node
	fleetIdle     = 25 * time.Second // the time between two heartbeats of a node
	fleetSettle   = 5 * time.Second  // until all nodes know the others
	fleetJoins    = 16               // nodes that join at the same time
	fleetAtMost   = 10 * time.Minute
)

// measureFleet measures a manager with 5,000 nodes and 100,000 tasks. As in measureLoad, the nodes are
// sessions of this process, with connections, certificates, heartbeats, reports and endpoints as real nodes
// have them.
func measureFleet(ctx context.Context, b *bench) error {
	return b.withFleet(ctx, largeFleet, func(ctx context.Context, f *fleet) error { return f.measure(ctx, b) })
}

// fleetFailover returns a benchmark that kills the leader of this number of nodes, each with 20 tasks.
func fleetFailover(nodes int) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		return b.withFleet(ctx, nodes, func(ctx context.Context, f *fleet) error {
			for _, step := range []func(context.Context) error{f.join, f.createServices, f.awaitTasks} {
				if err := step(ctx); err != nil {
					return err
				}
			}
			return f.measureFailover(ctx, b, fmt.Sprint("failover_", nodes))
		})
	}
}

// withFleet starts the manager of a fleet whose nodes have not joined yet, calls measure, and stops everything.
func (b *bench) withFleet(ctx context.Context, size int, measure func(context.Context, *fleet) error) (err error) {
	var settings *warrenv1.ClusterSpec
	if size > typicalFleet {
		// The default range has room for 4,096 nodes with 253 tasks.
		settings = &warrenv1.ClusterSpec{OnlyUsedServices: true, Network: &warrenv1.ClusterNetwork{NodePrefix: 25}}
	}
	addr, err := freeAddress()
	if err != nil {
		return err
	}
	f := &fleet{
		size: size, all: make([]*node, size), known: map[string]*knownService{},
		peers: map[string]specs.PeersDigest{}, assigned: map[string]struct{}{},
	}
	f.cluster, err = b.startManagerOn(ctx, nil, addr, settings)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	ctx, stop := context.WithCancel(ctx)
	defer f.sessions.Wait()
	defer stop()
	if err = measure(ctx, f); err != nil && f.manager != nil {
		return fmt.Errorf("%w\n%s", err, f.manager.output())
	}
	return err
}

func (f *fleet) measure(ctx context.Context, b *bench) error {
	c := f.cluster
	begin := time.Now()
	if err := f.join(ctx); err != nil {
		return err
	}
	b.row("fleet_join_s", time.Since(begin).Seconds(), "s", fmt.Sprintf("%d nodes joined, with their sessions", f.size))
	if err := b.idle(ctx, c, "fleet_idle_percent", fmt.Sprintf("of a processor, in the manager, with %d idle nodes", f.size)); err != nil {
		return err
	}

	begin = time.Now()
	if err := f.createServices(ctx); err != nil {
		return err
	}
	if err := f.awaitTasks(ctx); err != nil {
		return err
	}
	b.row("fleet_tasks_per_s", float64(f.size*fleetReplicas)/time.Since(begin).Seconds(), "/s", "tasks placed, started (simulated) and reported")
	time.Sleep(settle)
	resident, err := c.manager.residentMB()
	if err != nil {
		return err
	}
	b.row("fleet_rss_mb", resident, "MB", fmt.Sprintf("the manager, with %d tasks", f.size*fleetReplicas))
	if err := b.idle(ctx, c, "fleet_idle_100k_percent", "the same with these tasks"); err != nil {
		return err
	}
	if err := f.measureChange(ctx, b); err != nil {
		return err
	}
	if err := f.measurePowerCut(ctx, b); err != nil {
		return err
	}
	return f.measureFailover(ctx, b, "fleet_failover")
}

// idle measures how much of a processor the manager needs while nothing changes.
func (b *bench) idle(ctx context.Context, c *cluster, name, remark string) error {
	time.Sleep(fleetSettle)
	percent, err := c.manager.share(ctx, fleetIdle)
	if err != nil {
		return err
	}
	b.row(name, percent, "%", remark)
	return nil
}

// fleet is a large number of simulated nodes.
type fleet struct {
	*cluster
	size      int // the number of nodes, and of services
	all       []*node
	stopNodes context.CancelFunc // ends their sessions
	sessions  sync.WaitGroup
	noFigures atomic.Bool  // the nodes send nothing for the history
	running   atomic.Int64 // tasks that the nodes have reported as running

	mu       sync.Mutex
	peers    map[string]specs.PeersDigest // of each node: see notePeers
	allPeers specs.PeersDigest
	known    map[string]*knownService       // by id
	assigned map[string]struct{}            // the nodes that have received all their assignments
	awaited  func(*warrenv1.Endpoints) bool // whether these are the endpoints that the nodes should receive
	informed map[string]time.Time           // when each node received them
}

// join joins all nodes. It returns when the cluster has a session with each of them.
func (f *fleet) join(ctx context.Context) error {
	running, stop := context.WithCancel(ctx)
	f.stopNodes = stop
	group, joining := errgroup.WithContext(ctx)
	group.SetLimit(fleetJoins)
	for i := range f.size {
		group.Go(func() (err error) {
			if f.all[i], err = f.joinNode(joining, i); err == nil {
				f.attend(running, f.all[i])
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return f.awaitSessions(ctx)
}

// joinNode joins the node with this number. The node has no session yet.
func (f *fleet) joinNode(ctx context.Context, i int) (*node, error) {
	n, err := f.cluster.join(ctx, fmt.Sprintf("node-%04d", i))
	if err != nil {
		return nil, err
	}
	key, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return nil, err
	}
	n.overlay = &warrenv1.OverlayStatus{
		State: warrenv1.OverlayState_OVERLAY_STATE_UP, PublicKey: key.PublicKey().String(), ListenPort: 7421, KeepsClients: true,
	}
	n.addresses = []string{fmt.Sprintf("198.19.%d.%d", i/250, 1+i%250)} // behind the gateway of the underlay
	n.fleet, n.storesPeers, n.records = f, i < 2, map[string]bool{}
	return n, nil
}

// attend starts the agent of a node.
func (f *fleet) attend(ctx context.Context, n *node) {
	f.sessions.Go(func() { _ = n.attend(ctx) }) // fails only for a node that was removed
}

// createServices creates all services with 16 callers.
func (f *fleet) createServices(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(fleetJoins)
	for i := range f.size {
		group.Go(func() error {
			name := fmt.Sprintf("load-%d", i)
			if _, err := f.networks.CreateNetwork(ctx, &warrenv1.CreateNetworkRequest{Spec: &warrenv1.NetworkSpec{Name: name}}); err != nil {
				return err
			}
			s := spec(name, "hello:1", fleetReplicas)
			s.Networks = []*warrenv1.NetworkAttachment{{Network: name}}
			return f.create(ctx, s)
		})
	}
	return group.Wait()
}

// awaitTasks waits until the nodes have reported all tasks as running, and the manager has stored the
// last report.
func (f *fleet) awaitTasks(ctx context.Context) error {
	err := untilAtMost(ctx, fleetAtMost, "all tasks run", func() (bool, error) { return f.running.Load() >= int64(f.size*fleetReplicas), nil })
	if err != nil {
		return err
	}
	return f.converged(ctx, fmt.Sprintf("load-%d", f.size-1))
}

// noteAssigned records that a node has received all its assignments.
func (f *fleet) noteAssigned(node string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.assigned[node] = struct{}{}
}

// noteEndpoints records when a node has received the awaited endpoints.
func (f *fleet) noteEndpoints(node string, e *warrenv1.Endpoints) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, known := f.informed[node]; !known && f.awaited != nil && f.awaited(e) {
		f.informed[node] = time.Now()
	}
}

// informs makes a change. It returns how long it takes until this number of nodes has received the awaited
// endpoints.
func (f *fleet) informs(ctx context.Context, nodes int, awaited func(*warrenv1.Endpoints) bool, change func() error) (time.Duration, error) {
	f.mu.Lock()
	f.awaited, f.informed = awaited, map[string]time.Time{}
	f.mu.Unlock()
	begin := time.Now()
	if err := change(); err != nil {
		return 0, err
	}
	var last time.Time
	err := until(ctx, fmt.Sprintf("%d nodes know the change", nodes), func() (bool, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, at := range f.informed {
			if at.After(last) {
				last = at
			}
		}
		return len(f.informed) >= nodes, nil
	})
	return last.Sub(begin), err
}

// measureChange measures how long it takes until nodes know a new task, which only the nodes with tasks on
// its network need, and a new published port, which all nodes need.
func (f *fleet) measureChange(ctx context.Context, b *bench) error {
	var tasks, ports []time.Duration
	for i := range max(3, b.rounds) {
		name := fmt.Sprintf("load-%d", i)
		list, err := f.tasks.ListTasks(ctx, &warrenv1.ListTasksRequest{Service: name, RunningOnly: true})
		if err != nil {
			return err
		}
		nodes := map[string]bool{}
		for _, entry := range list.GetTasks() {
			nodes[entry.GetTask().GetNodeId()] = true
		}
		time.Sleep(settle) // until the manager has received all answers to the last published port
		took, err := f.informs(ctx, len(nodes), func(e *warrenv1.Endpoints) bool {
			return slices.ContainsFunc(e.GetTasks(), func(t *warrenv1.TaskEndpoint) bool { return t.GetSlot() > fleetReplicas && t.GetServing() })
		}, func() error { return f.scale(ctx, name, fleetReplicas+1) })
		if err != nil {
			return err
		}
		tasks = append(tasks, took)

		took, err = f.publish(ctx, fmt.Sprintf("published-%d", i), uint32(8000+i))
		if err != nil {
			return err
		}
		ports = append(ports, took)
	}
	b.row("fleet_task_change_ms", milliseconds(median(tasks)), "ms", fmt.Sprintf("from the command that adds a task until the %d nodes that use its service know it", fleetReplicas))
	b.row("fleet_change_ms", milliseconds(median(ports)), "ms", "from a new published port until the last node knows it")
	return nil
}

// publish creates a service with a published port. It returns how long it takes until all nodes know it.
func (f *fleet) publish(ctx context.Context, name string, port uint32) (time.Duration, error) {
	s := spec(name, "hello:1", 1)
	s.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Target: 80, Published: port}}}
	return f.informs(ctx, f.size, func(e *warrenv1.Endpoints) bool {
		return slices.ContainsFunc(e.GetServices(), func(s *warrenv1.ServiceFront) bool { return s.GetServiceName() == name })
	}, func() error { return f.create(ctx, s) })
}
