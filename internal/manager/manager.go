package manager

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	metricsserver "github.com/cuemby/warren/internal/daemon/metrics"
	"github.com/cuemby/warren/internal/daemon/tracing"
	"github.com/cuemby/warren/internal/manager/api"
	"github.com/cuemby/warren/internal/manager/api/audit"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/cluster/enrollment"
	"github.com/cuemby/warren/internal/manager/cluster/leadership"
	"github.com/cuemby/warren/internal/manager/cluster/membership"
	"github.com/cuemby/warren/internal/manager/cluster/raftnode"
	"github.com/cuemby/warren/internal/manager/dispatch"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/dispatch/requestcheck"
	"github.com/cuemby/warren/internal/manager/dispatch/routehealth"
	"github.com/cuemby/warren/internal/manager/history"
	"github.com/cuemby/warren/internal/manager/loops/format"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/requests/copyops"
	"github.com/cuemby/warren/internal/manager/requests/gitops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/telemetry/metrics"
	"github.com/cuemby/warren/internal/manager/telemetry/traces"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/manager/transport/listener"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/identity"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/internal/manager/workers/newerimages"
	"github.com/cuemby/warren/internal/trust/pki"
)

// handOverTimeout limits how long a stopping leader tries to transfer the leadership.
const handOverTimeout = 2 * time.Second

// Manager is a manager that New has opened. The caller must call Run or Close.
type Manager struct {
	options Options
	logger  *slog.Logger
	closing context.Context // ends when the manager begins to stop
	close   context.CancelFunc

	// Events, metrics, the audit log and traces.
	events        *events.Log
	eventFeed     *state.Feed // all changes, for events
	history       *history.History
	metrics       *metrics.Metrics
	metricsServer *metricsserver.Server
	auditFile     *audit.File     // nil if there is no audit file
	tracer        *tracing.Tracer // nil, like traces, if no spans are sent
	traces        *traces.Traces

	// The manager's identity and keys.
	identity    *identity.Identity
	certificate *identity.Certificate
	credentials *pki.Holder // empty until the manager belongs to a cluster
	keys        *keyring.Ring
	authority   *authority.Authority

	// The manager as a member of its cluster.
	store        *state.Store
	node         *raftnode.Holder
	leadership   *leadership.Leadership
	membership   *membership.Membership
	enrollment   *enrollment.Enrollment
	dispatcher   *dispatch.Dispatcher
	exchange     *relay.Exchange // connects this manager to agents, for calls and backups
	backupSets   *sets.Store
	stackBackups *stacks.Runner
	copies       *copyops.Handler
	git          *gitops.Handler
	newerImages  *newerimages.Checker
	routes       *routehealth.Worker
	comparisons  *requestcheck.Worker

	// The path of requests to their handlers.
	listener  *listener.Server
	lock      *api.Lock
	forwarder *forward.Forwarder
}

// New opens a manager. When New returns, the manager listens and has read its data folder. It does
// not answer requests until Run is called.
func New(ctx context.Context, o Options) (*Manager, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	if err := dataformat.Check(o.DataDir, "warren-manager", dataformat.Manager()); err != nil {
		return nil, err
	}
	m := &Manager{options: o, logger: o.Logger}
	if o.Tracing.On() {
		var err error
		o.Tracing.CAs = func() []string { return m.store.TrustedCAs() } // connect creates the store before the first span
		if m.tracer, err = tracing.Start(ctx, o.Tracing, o.Logger); err != nil {
			return nil, err
		}
	}
	m.connect()
	if err := m.open(ctx); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// open starts to listen before it reads the data folder. If another manager already uses the
// folder, listening fails, because that manager also uses the socket. In this case, open does not
// read the folder.
func (m *Manager) open(ctx context.Context) (err error) {
	if m.metricsServer, err = metricsserver.Listen(ctx, m.options.MetricsAddr, m.options.MetricsOptional, m.logger); err != nil {
		return err
	}
	if m.options.AuditLog != "" {
		if m.auditFile, err = audit.Open(m.options.AuditLog, m.logger); err != nil {
			return err
		}
	}
	handler, err := m.newHandler()
	if err != nil {
		return err
	}
	if err := m.listener.Open(ctx, handler); err != nil {
		return err
	}
	if err := m.identity.Load(); err != nil {
		return err
	}
	if err := m.keys.Load(); err != nil {
		return err
	}
	if m.keys.State() == keyring.Locked {
		return nil // Run waits for the unlock key
	}
	return m.openCluster()
}

// openCluster loads the manager's certificate and starts its raft node, with the contents of the
// data folder. The keys must not be locked.
func (m *Manager) openCluster() error {
	m.certificate.Load()
	err := m.node.Open()
	if err == nil {
		err = m.enrollment.CheckLog()
	}
	m.lock.Open(err)
	return err
}

// Run answers requests, and does the leader's work while this manager is the leader. It runs until
// ctx ends or the manager cannot continue. It then closes the manager. Open calls have a few
// seconds to finish.
func (m *Manager) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	m.listener.Start(cancel)
	m.reportStatus()
	var running sync.WaitGroup
	running.Go(func() { _ = m.events.Run(ctx, m.eventFeed) }) // returns when ctx ends
	if m.metricsServer.Addr() != nil {
		_, feed := m.store.Watch()
		running.Go(func() { m.metrics.Follow(ctx, feed) })
		running.Go(func() { m.metricsServer.Serve(ctx, m.metrics.Gatherer()) })
	}
	if m.traces != nil {
		_, feed := m.store.Watch()
		running.Go(func() { m.traces.Follow(ctx, feed) })
	}
	if !m.lock.Opened() {
		if err := m.awaitUnlock(ctx); err != nil {
			cancel(err)
		}
	}
	running.Go(func() { _ = m.keys.Run(ctx, m.store, m.logger) }) // returns when ctx ends
	running.Go(func() { m.enrollment.Run(ctx) })
	running.Go(func() { m.certificate.Run(ctx) })
	running.Go(func() {
		m.history.Run(ctx)
		_ = m.history.DB.Close() // each transaction has synchronized its writes
	})
	running.Go(func() { m.forwarder.Run(ctx) })
	running.Go(func() {
		if err := format.Record(ctx, m.store, m.options.DataDir); err != nil {
			cancel(err)
		}
	})
	// This call returns when ctx ends. The agents' sessions then end too, but their nodes stay
	// marked as ready, because the agents reconnect to the next leader.
	if err := m.leadership.Run(ctx); err != nil {
		cancel(err)
	}
	err := m.Close()
	running.Wait()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		err = errors.Join(cause, err)
	}
	return err
}

// awaitUnlock waits for the unlock key. It then loads the manager's certificate and starts the raft
// node. Until then, callers over TCP get no answer, because the manager has no certificate for TLS.
func (m *Manager) awaitUnlock(ctx context.Context) error {
	m.logger.Warn("locked: waiting for the unlock key; run `warrenctl cluster unlock`")
	select {
	case <-m.keys.Unlocked():
	case <-ctx.Done():
		return nil // stopping a locked manager is not a failure
	}
	if err := m.openCluster(); err != nil {
		return err
	}
	m.reportStatus()
	return nil
}

// Close stops everything that New has started. A leader first transfers the leadership, so that no
// call has to wait for an election.
func (m *Manager) Close() error {
	m.leadership.Stop()
	m.close()
	ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
	defer cancel()
	if err := m.leadership.HandOver(ctx); err != nil && !errors.Is(err, consensus.ErrAlone) {
		m.logger.Warn("the leadership could not be handed over: the other managers elect a leader when they notice that this manager is gone", "error", err)
	}
	// Close the raft node before the listener, because the listener waits until raft's connections
	// are closed.
	all := []error{m.node.Close()}
	m.forwarder.Close()
	all = append(all, m.listener.Close())
	if m.metricsServer != nil {
		all = append(all, m.metricsServer.Close())
	}
	if m.tracer != nil {
		all = append(all, m.tracer.Close())
	}
	if m.auditFile != nil {
		all = append(all, m.auditFile.Close())
	}
	return errors.Join(all...)
}

// Addr returns the address of the TCP listener, or nil if there is none.
func (m *Manager) Addr() net.Addr { return m.listener.Addr() }

// AgentAddr returns the host:port where other machines reach this manager, or "" if they cannot
// reach it.
func (m *Manager) AgentAddr() string { return m.listener.Advertised() }
