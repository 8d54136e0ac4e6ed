package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/manager/dispatch/imagesources"
	"github.com/cuemby/warren/internal/manager/rules/floating"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ErrNoSession means that a node's agent has no session with this manager.
var ErrNoSession = errors.New("the node's agent is not connected")

const (
	// helloTimeout limits how long an agent may take to send hello, the first message of a session.
	helloTimeout = 10 * time.Second
	// leadershipTimeout limits how long an agent waits until a newly elected manager starts to
	// serve sessions.
	leadershipTimeout = time.Second
)

// Dispatcher serves the agents' sessions while this manager is the leader.
type Dispatcher struct {
	store    *state.Store
	proposer state.Proposer
	logger   *slog.Logger
	// managerAddrs returns the addresses of managers that agents receive while the state contains
	// none. It may be nil.
	managerAddrs func() []string
	openSecret   OpenSecret
	sealSecret   SealSecret
	addressKey   floating.PairKey // nil for none
	observer     Observer         // nil for none
	images       *imagesources.Sources
	mirrors      mirroring.Reports
	requests     func(node string, counts *warrenv1.RequestCounts) // nil for none
	heartbeats   func(node string, h *warrenv1.Heartbeat)          // nil for none
	// alive reports whether a node's agent answers in its current session. If it is nil, each new
	// session replaces the session before it.
	alive func(ctx context.Context, node string) bool

	mu                sync.Mutex
	leadership        *leadership   // nil while Run is not running
	leadershipChanged chan struct{} // closed when leadership changes
}

// Option configures a Dispatcher.
type Option func(*Dispatcher)

// WithManagerAddrs sets a function that returns the addresses of managers, as host:port. Agents
// receive these addresses while the state contains none.
func WithManagerAddrs(addrs func() []string) Option {
	return func(d *Dispatcher) { d.managerAddrs = addrs }
}

// Observer is notified of messages to agents. It must return quickly.
type Observer interface {
	// Sent receives each message with assignments after the message was sent to an agent. The
	// snapshot is the state from which the assignments were created.
	Sent(state.Snapshot, *warrenv1.Assignments)
}

// WithObserver sets the observer.
func WithObserver(by Observer) Option {
	return func(d *Dispatcher) { d.observer = by }
}

// WithRequestCounts sets the function that receives the counts of web requests. It must not block.
func WithRequestCounts(receive func(node string, counts *warrenv1.RequestCounts)) Option {
	return func(d *Dispatcher) { d.requests = receive }
}

// WithHeartbeats sets the function that receives the figures in heartbeats. It must not block.
func WithHeartbeats(receive func(node string, h *warrenv1.Heartbeat)) Option {
	return func(d *Dispatcher) { d.heartbeats = receive }
}

// New returns a dispatcher. It serves sessions while Run is running. Agents that connect shortly
// before Run starts wait for it.
func New(store *state.Store, proposer state.Proposer, logger *slog.Logger, options ...Option) *Dispatcher {
	d := &Dispatcher{store: store, proposer: proposer, logger: logger, leadershipChanged: make(chan struct{}), openSecret: noSecrets, sealSecret: cannotSeal}
	for _, option := range options {
		option(d)
	}
	d.images = imagesources.New(imagesources.Options{
		Store: store, Held: d.HeldImages, Keeps: d.keeps, Expected: d.expectedImages, Pushed: state.Snapshot.IsPushed, Logger: logger,
	})
	return d
}

// DetectCopies makes the dispatcher refuse copies of machines. The function `alive` reports whether
// a node's agent answers in its current session. DetectCopies must be called before Run.
func (d *Dispatcher) DetectCopies(alive func(ctx context.Context, node string) bool) { d.alive = alive }

// Run serves sessions until ctx ends or a proposal fails. A proposal fails when this manager stops
// being the leader. Run then ends every session, so that the agents look for the new leader. Run
// must not run twice at the same time, and it never returns nil.
func (d *Dispatcher) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	snapshot, feed := d.store.Watch()
	l := newLeadership(ctx, snapshot, d)
	group.Go(func() error { return l.watchState(feed) })
	group.Go(func() error { return l.nodeWriter.run(ctx) })
	group.Go(l.planCopies)
	group.Go(l.watchFaults)
	group.Go(func() error { return l.planAddresses(d.addressKey) })
	group.Go(func() error { return l.markMissingNodes(snapshot.Cluster()) })
	d.setLeadership(l)
	err := group.Wait()
	d.setLeadership(nil)
	l.close()
	return fmt.Errorf("dispatch: %w", err)
}

func (d *Dispatcher) setLeadership(l *leadership) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leadership = l
	close(d.leadershipChanged)
	d.leadershipChanged = make(chan struct{})
}

// current returns the leadership, or nil if this manager is not the leader. The channel is closed
// when the leadership changes.
func (d *Dispatcher) current() (*leadership, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.leadership, d.leadershipChanged
}

// waitForLeadership returns the leadership, or nil if there is none within leadershipTimeout.
// Agents connect to a new leader as soon as it is elected. Without this wait, the new leader would
// refuse them.
func (d *Dispatcher) waitForLeadership(ctx context.Context) *leadership {
	ctx, cancel := context.WithTimeout(ctx, leadershipTimeout)
	defer cancel()
	for {
		l, changed := d.current()
		if l != nil {
			return l
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// Sessions returns the number of agents that have a session.
func (d *Dispatcher) Sessions() int {
	l, _ := d.current()
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.sessions)
}

// Send queues m for a node's agent and does not wait. The returned channel is closed when the
// session in which m was queued has ended. Send returns ErrNoSession if the agent has no session,
// and another error if the agent has not read earlier messages.
func (d *Dispatcher) Send(node string, m *warrenv1.AttendResponse) (ended <-chan struct{}, err error) {
	l, _ := d.current()
	if l == nil {
		return nil, ErrNoSession
	}
	s := l.session(node)
	if s == nil {
		return nil, ErrNoSession
	}
	if err := s.queue(m); err != nil {
		return nil, err
	}
	return s.ended, nil
}

// Await waits until a node's agent has connected to this manager. It waits only if the node was
// ready when this manager became the leader, and only until the node is marked as unknown.
func (d *Dispatcher) Await(ctx context.Context, node string) {
	if l, _ := d.current(); l != nil {
		l.waitForNode(ctx, node)
	}
}

// Renewed records the expiry time of a certificate that a node's agent has received during its
// session. If a new CA has issued this certificate, the new CA is recorded later, when the agent
// uses the certificate in a session.
func (d *Dispatcher) Renewed(node string, expires time.Time) {
	l, _ := d.current()
	if l != nil {
		l.updateCertificate(node, certificate{expires: expires})
	}
}

// Attend implements the procedure of warrenv1connect.SessionServiceHandler.
func (d *Dispatcher) Attend(ctx context.Context, stream warrenv1connect.SessionServiceAttendServerStream) error {
	return d.attend(ctx, stream, caller.From(ctx))
}

// messageStream is the stream of a session. A blocked Receive returns when the stream's handler has
// returned.
type messageStream interface {
	Receive() (*warrenv1.AttendRequest, error)
	Send(*warrenv1.AttendResponse) error
}

func (d *Dispatcher) attend(ctx context.Context, w messageStream, who caller.Caller) error {
	l := d.waitForLeadership(ctx)
	if l == nil {
		return notLeading()
	}
	hello, err := receiveHello(ctx, w)
	if err != nil {
		return err
	}
	cluster := d.store.Snapshot().Cluster()
	if cluster == nil {
		return notLeading()
	}
	if claimed := hello.GetClusterId(); claimed != "" && claimed != cluster.GetMeta().GetId() {
		return connect.Errorf(connect.CodeFailedPrecondition,
			"node %s belongs to cluster %s, this manager to %s: configure the addresses of the agent's own managers, or remove it from its cluster and join it to this one",
			hello.GetNodeId(), claimed, cluster.GetMeta().GetId())
	}
	return l.serve(ctx, w, hello, cluster, who)
}

// receiveHello waits for the first message of a stream.
func receiveHello(ctx context.Context, w messageStream) (*warrenv1.Hello, error) {
	type received struct {
		message *warrenv1.AttendRequest
		err     error
	}
	first := make(chan received, 1)
	go func() { // ends when the handler returns, or earlier: see messageStream
		m, err := w.Receive()
		first <- received{m, err}
	}()
	timer := time.NewTimer(helloTimeout)
	defer timer.Stop()
	select {
	case r := <-first:
		if r.err != nil {
			return nil, r.err
		}
		hello := r.message.GetHello()
		if hello == nil {
			return nil, connect.NewError(connect.CodeInvalidArgument, "the first message of a session must be hello")
		}
		return hello, nil
	case <-timer.C:
		return nil, connect.Errorf(connect.CodeDeadlineExceeded, "the agent sent no hello within %v", helloTimeout)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func notLeading() error {
	return connect.NewError(connect.CodeUnavailable, "this manager is not the leader: try again, or try another manager")
}
