package simulation

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/api"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/consensus/consensustest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// reads says how a manager checks that it is the leader before it answers a read request.
type reads string

const (
	// verified: the manager verifies that it is still the leader.
	verified reads = "verified"
	// leased: the manager answers if it believes that it is the leader.
	leased reads = "leased"
)

// peer is one of the three managers: its disk, and its process, which can be killed and started
// again.
type peer struct {
	t        *testing.T
	id       string
	network  *consensustest.Network
	disk     *consensustest.Disk
	reads    reads
	store    *state.Store
	services warrenv1connect.ServiceServiceClient
	wire     *wire
	leading  atomic.Bool // this manager is the leader and has applied all earlier writes

	mu    sync.Mutex
	node  *consensus.Node // nil while the process is not running
	alive context.Context // ends when the process is killed
	kill  func()
}

func newPeer(t *testing.T, id string, network *consensustest.Network, how reads) *peer {
	p := &peer{t: t, id: id, network: network, disk: consensustest.NewDisk(), reads: how, store: state.NewStore()}
	handler, err := api.New(api.Options{
		Store: p.store, Proposer: p, Membership: part{peer: p}, Events: events.NewLog(), Authority: authority.New(p.store, p),
		Sessions: warrenv1connect.UnimplementedSessionServiceHandler{}, Logs: warrenv1connect.UnimplementedLogServiceHandler{},
		Closing: context.Background(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	admin := caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}
	p.wire = &wire{handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(caller.With(r.Context(), admin)))
	})}
	p.services = warrenv1connect.NewServiceServiceClient(rpc.NewClient(&http.Client{Transport: p.wire}, "http://"+id))
	return p
}

// start starts the process with the data on its disk.
func (p *peer) start() {
	p.forget()
	node, err := consensus.Open(consensus.Options{
		ID: p.id, Transport: p.network.Transport(p.id), Disk: p.disk.Open(), Logger: slog.New(slog.DiscardHandler), DataDir: p.t.TempDir(),
		Tune: func(c *raft.Config) {
			// Keep 100 log entries after a snapshot. With so few entries, some managers miss
			// entries and need a snapshot. But a much lower number would not work with a full disk:
			// each time a manager with a full disk refuses an entry, the leader tries to send the
			// previous entry, and must still have that entry.
			c.SnapshotThreshold, c.SnapshotInterval, c.TrailingLogs = 60, time.Second, 100
		},
	}, state.NewFSM(p.store))
	if err != nil {
		p.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { p.lead(ctx, node) })
	p.mu.Lock()
	defer p.mu.Unlock()
	p.node, p.alive = node, ctx
	p.kill = func() {
		cancel() // callers notice immediately that the process has ended, and receive no more answers
		p.mu.Lock()
		p.node = nil
		p.mu.Unlock()
		if err := node.Close(); err != nil {
			p.t.Error(err)
		}
		running.Wait()
	}
}

// forget empties the store, as in a new process. The store itself is reused, because the API refers
// to it and a new API takes long to create.
func (p *peer) forget() {
	var empty bytes.Buffer
	if err := state.NewStore().Snapshot().Save(&empty); err != nil {
		p.t.Fatal(err)
	}
	if err := p.store.Load(&empty); err != nil {
		p.t.Fatal(err)
	}
}

// running returns the process's node, and the context that ends when the process is killed. The
// node is nil if the process is not running.
func (p *peer) running() (*consensus.Node, context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.node, p.alive
}

// lead runs the leader's work while the node is the leader. As in a real manager, one leadership
// has ended before the next one starts.
func (p *peer) lead(ctx context.Context, node *consensus.Node) {
	end := func() {}
	for {
		select {
		case gained := <-node.Leadership():
			end()
			end = func() {}
			if gained {
				end = p.begin(ctx, node)
			}
		case <-ctx.Done():
			end()
			for { // raft blocks until somebody reads this channel, even while raft shuts down
				select {
				case <-node.Leadership():
				case <-time.After(time.Second):
					return
				}
			}
		}
	}
}

// begin starts the leader's work. The returned function stops this work and waits for its end.
func (p *peer) begin(ctx context.Context, node *consensus.Node) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if node.Barrier(ctx) == nil {
				p.leading.Store(true)
				_ = runner.Run(ctx, p.store, node, &gravedigger{}, slog.New(slog.DiscardHandler))
			}
			p.leading.Store(false)
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// Propose implements state.Proposer for the API.
func (p *peer) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	node, _ := p.running()
	if node == nil {
		return nil, consensus.ErrClosed
	}
	return node.Propose(ctx, transactions...)
}

// part implements requests.Membership for a peer, as far as the tests need it.
type part struct {
	requests.Membership
	peer *peer
}

// Ready implements requests.Membership.
func (m part) Ready(ctx context.Context) error {
	node, _ := m.peer.running()
	if node == nil {
		return consensus.ErrClosed
	}
	if !m.peer.leading.Load() {
		return consensus.ErrNotLeader
	}
	if m.peer.reads == leased {
		return nil
	}
	return node.VerifyLeader(ctx)
}

// gravedigger is a control loop that deletes removed services, as the replicas loop does.
type gravedigger struct{ removed map[string]bool }

// Declare implements runner.Loop.
func (g *gravedigger) Declare() runner.Declaration {
	return runner.Declaration{
		Name:   "gravedigger",
		Inputs: []statev1.Table{statev1.Table_TABLE_SERVICE},
		Outputs: []runner.Output{
			{Table: statev1.Table_TABLE_SERVICE, Delete: true}, {Table: statev1.Table_TABLE_REVISION, Delete: true},
		},
	}
}

// Reset implements runner.Loop.
func (g *gravedigger) Reset(s state.Snapshot) {
	g.removed = map[string]bool{}
	for service := range s.Services() {
		if service.GetRemoving() {
			g.removed[service.GetMeta().GetId()] = true
		}
	}
}

// Observe implements runner.Loop.
func (g *gravedigger) Observe(_ state.Snapshot, changes []state.Change) {
	for _, c := range changes {
		if service, ok := c.After.(*warrenv1.Service); ok && service.GetRemoving() {
			g.removed[service.GetMeta().GetId()] = true
		}
	}
}

// Decide implements runner.Loop.
func (g *gravedigger) Decide(s state.Snapshot, now time.Time) runner.Decision {
	var d runner.Decision
	for id := range g.removed {
		delete(g.removed, id)
		service := s.Service(id)
		if service == nil {
			continue
		}
		tx := state.New(now)
		tx.Delete(service)
		for r := range s.Revisions(id) {
			tx.Delete(r)
		}
		d.Proposals = append(d.Proposals, runner.Proposal{Key: id, Transaction: tx})
	}
	return d
}

// Refused implements runner.Loop.
func (g *gravedigger) Refused(p runner.Proposal) { g.removed[p.Key] = true }

// differ returns an error that describes how the states of two managers differ, or nil if the
// states are equal.
func differ(a, b state.Snapshot) error {
	var both [2]bytes.Buffer
	if err := a.Save(&both[0]); err != nil {
		return err
	}
	if err := b.Save(&both[1]); err != nil {
		return err
	}
	if !bytes.Equal(both[0].Bytes(), both[1].Bytes()) {
		return fmt.Errorf("one has %d services at %d, the other %d at %d, or they differ", a.ServiceCount(), a.Index(), b.ServiceCount(), b.Index())
	}
	return nil
}
