package manager

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/api"
	"github.com/cuemby/warren/internal/manager/api/dockerapi"
	"github.com/cuemby/warren/internal/manager/backup/scheduled"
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
	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/queries/logstream"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/imageops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/rafttransport"
	"github.com/cuemby/warren/internal/manager/telemetry/metrics"
	"github.com/cuemby/warren/internal/manager/telemetry/traces"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/manager/transport/listener"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/identity"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/internal/manager/workers/newerimages"
	"github.com/cuemby/warren/internal/trust/pki"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// connect creates the parts of the manager and connects them. It opens and reads nothing.
func (m *Manager) connect() {
	o := m.options
	m.closing, m.close = context.WithCancel(context.Background())
	m.store = state.NewStore()
	m.events = events.NewLog()
	_, m.eventFeed = m.store.Watch()
	m.metrics = m.newMetrics()
	m.credentials = pki.NewHolder(nil)
	m.identity = identity.New(o.DataDir, m.credentials)
	m.keys = keyring.New(o.DataDir)

	m.node = raftnode.New(raftnode.Options{
		DataDir: o.DataDir, ID: m.identity.ID, Addr: m.raftAddr, Credentials: m.credentials, Store: m.store,
		Multiplier: o.RaftMultiplier, Wrote: m.metrics.Wrote, Logger: o.Logger,
		Separated: func(id string) { m.membership.Separate(id) },
	})
	m.leadership = leadership.New(leadership.Options{Node: m.node, Work: m.leaderWork, Changed: m.reportStatus, Logger: o.Logger})
	if m.tracer != nil {
		m.traces = traces.New(m.tracer, m.leadership.Since)
	}
	m.listener = listener.New(listener.Options{
		DataDir: o.DataDir, Socket: o.Socket, Others: dockerSockets(o.DockerSocket), Addresses: listener.Addresses{Listen: o.ListenAddr, Advertise: o.AdvertiseAddr},
		Credentials: m.credentials, Protocols: map[string]func(*tls.Conn){rafttransport.ALPN: m.node.Serve}, Logger: o.Logger,
	})
	m.membership = membership.New(membership.Options{
		Self: m.identity.ID, Addr: m.listener.Advertised, Store: m.store, Node: m.node, Leadership: m.leadership,
		ElectionWait: o.electionWait(), Logger: o.Logger,
	})
	m.forwarder = m.newForwarder()
	m.comparisons = requestcheck.NewWorker(m.store, m.proposer("requests"), m.logger)
	m.routes = routehealth.New(m.store, m.proposer("routes"))
	m.dispatcher = m.newDispatcher()

	m.authority = authority.New(m.store, m.node)
	enrolling := new(sync.Mutex)
	m.certificate = identity.NewCertificate(identity.CertificateOptions{
		Identity: m.identity, Keys: m.keys, Authority: m.authority, Store: m.store, Credentials: m.credentials,
		Addrs: m.membership.Addrs, Changed: m.node.Recheck, Membership: enrolling, Logger: o.Logger,
	})
	m.enrollment = enrollment.New(enrollment.Options{
		DataDir: o.DataDir, JoinAddrs: o.Join, JoinToken: o.JoinToken, JoinReplace: o.JoinReplace, Witness: o.Witness,
		Identity: m.identity, Certificate: m.certificate, Credentials: m.credentials, Keys: m.keys, Authority: m.authority,
		Store: m.store, Node: m.node, Leadership: m.leadership, Membership: m.membership, Listener: m.listener,
		Running: enrolling, Changed: m.reportStatus, Logger: o.Logger,
	})
	m.history = history.New(history.Options{
		Store: m.store, Self: m.identity.ID, Secret: m.authority.OpenSecret, Connect: m.enrollment.ConnectToManager,
		DB: historydb.New(o.DataDir, func() string { return m.store.Snapshot().Cluster().GetMeta().GetId() }, o.Logger),
	})
}

// dockerSockets returns the sockets for Docker's API: one with the given path, and beside it one that is
// read-only, such as docker-read.sock.
func dockerSockets(path string) []listener.Socket {
	if path == "" {
		return nil
	}
	const flag = "--docker-socket"
	readOnly := strings.TrimSuffix(path, ".sock") + "-read.sock"
	return []listener.Socket{{Path: path, Flag: flag, Wrap: dockerapi.Socket}, {Path: readOnly, Flag: flag, Wrap: dockerapi.ReadOnlySocket}}
}

// newHandler returns the handler of all requests. api.New lists the steps that each request passes.
func (m *Manager) newHandler() (handler http.Handler, err error) {
	var auditFile io.Writer
	if m.auditFile != nil {
		auditFile = m.auditFile
	}
	m.lock, err = api.NewLock(api.LockOptions{
		Keys: m.keys, Describe: m.enrollment.DescribeLocked, Forget: m.enrollment.ForgetLocked, Logger: m.logger, AuditFile: auditFile,
	})
	if err != nil {
		return nil, err
	}
	m.exchange = relay.New(m.dispatcher)
	m.dispatcher.DetectCopies(m.exchange.Alive)
	m.newerImages = newerimages.NewChecker(imageops.ClusterLogins(m.store, m.authority), m.store.TrustedCAs)
	m.backupSets = sets.New(sets.Options{
		Store: m.store, Secret: m.authority.OpenSecret, Manager: m.identity.ID, Logger: m.logger,
		Leading: m.membership.Ready, Permit: requests.CheckBackupSource, Connect: m.enrollment.ConnectToManager,
	})
	images := &imageops.Handler{Store: m.store, Exchange: m.exchange, Held: m.dispatcher.HeldImages}
	m.stackBackups = stacks.New(stacks.Options{
		Store: m.store, Sets: m.backupSets, Open: stacks.Through(m.exchange), Secret: m.authority.OpenSecret, ReadFiles: images.ReadFiles,
	})
	options := api.Options{
		Store:      m.store,
		Proposer:   m.proposer("api"),
		Membership: member{m.membership, m.enrollment},
		Local:      local{m.enrollment, m.keys},
		Authority:  m.authority,
		Events:     m.events,
		History:    m.history,
		Routes:     m.routes,
		Sessions:   sessions{m.dispatcher, m.exchange},
		Renewed:    m.dispatcher.Renewed,
		Logs: logstream.New(m.store, m.exchange, logstream.Refs{
			Service: requests.FindService, Task: requests.FindTask, Removed: requests.FindRemoved, Kept: m.dispatcher.KeptOutput,
		}),
		KeptOutput:   m.dispatcher.KeptOutput,
		NewerImages:  m.newerImages,
		HeldImages:   m.dispatcher.HeldImages,
		ImageCopies:  m.dispatcher.ImageCopies,
		ImageCauses:  m.dispatcher.ImageCauses,
		Backups:      scheduled.Reader{Worker: m.newBackups(), Remote: m.enrollment.ReadBackupFile},
		BackupSets:   m.backupSets,
		StackBackups: m.stackBackups,
		Exchange:     m.exchange,
		Mirrors:      m.dispatcher.MirrorReports(),
		Credentials:  m.credentials,
		Lock:         m.lock,
		Forwarder:    m.forwarder,
		Observer:     m.metrics,
		Closing:      m.closing,
		AuditFile:    auditFile,
		Docker:       m.options.DockerSocket != "",
		Logger:       m.logger,
	}
	if m.traces != nil {
		options.Tracer = m.traces
	}
	m.copies = api.NewCopies(options)
	m.git = api.NewGit(options)
	options.Git = m.git
	m.backupSets.RemoveTemporaries()
	return api.New(options)
}

// member implements the API's calls about the cluster's managers.
type member struct {
	*membership.Membership
	*enrollment.Enrollment
}

// local implements the API's calls about this manager.
type local struct {
	*enrollment.Enrollment
	*keyring.Ring
}

// sessions contains the services that agents call: their sessions, and the streams that they open
// on request.
type sessions struct {
	*dispatch.Dispatcher
	*relay.Exchange
}

var (
	_ requests.Membership                   = member{}
	_ api.Local                             = local{}
	_ warrenv1connect.SessionServiceHandler = sessions{}
)

// raftAddr is the address that raft uses for this manager. Raft requires an address, so it is the
// manager's id if the manager has no address.
func (m *Manager) raftAddr() string { return cmp.Or(m.listener.Advertised(), m.identity.ID()) }

func (m *Manager) newForwarder() *forward.Forwarder {
	options := forward.Options{Cluster: m.membership, Credentials: m.credentials, ElectionWait: m.options.electionWait(), Logger: m.logger}
	if m.traces != nil {
		options.Observer = m.traces
	}
	return forward.New(options)
}

func (m *Manager) newDispatcher() *dispatch.Dispatcher {
	// m.authority is still nil here, because the authority is created after the dispatcher.
	openSecret := func(s state.Snapshot, id string, version uint64) ([]byte, error) {
		return m.authority.OpenSecret(s, id, version)
	}
	sealSecret := func(id string, version uint64, value []byte) (*statev1.SecretData, error) {
		return m.authority.SealSecret(id, version, value)
	}
	options := []dispatch.Option{dispatch.WithManagerAddrs(m.membership.Addrs), dispatch.WithSecrets(openSecret), dispatch.WithSharedFiles(sealSecret)}
	options = append(options, dispatch.WithRequestCounts(m.comparisons.Receive))
	options = append(options, dispatch.WithHeartbeats(func(node string, h *warrenv1.Heartbeat) {
		m.routes.Receive(node, h.GetLoad())
		m.history.Measured(node, h.GetMinute())
	}))
	options = append(options, dispatch.WithAddressKeys(func(node, other string) ([]byte, error) { return m.authority.AddressKey(node, other) }))
	if m.traces != nil {
		options = append(options, dispatch.WithObserver(m.traces))
	}
	return dispatch.New(m.store, m.node, m.logger, options...)
}

// proposer returns the proposer through which a control loop or the API writes to the state. writer
// is the name of this control loop, or "api". Traces contain the name.
func (m *Manager) proposer(writer string) state.Proposer {
	if m.traces == nil {
		return m.node
	}
	return m.traces.Proposer(writer, m.node)
}

// newMetrics returns the manager's metrics. The values are read when Prometheus requests them.
func (m *Manager) newMetrics() *metrics.Metrics {
	return metrics.New(metrics.Sources{
		Snapshot: m.store.Snapshot,
		Raft: func() (consensus.Stats, bool) {
			node, err := m.node.Get()
			if err != nil {
				return consensus.Stats{}, false
			}
			return node.Stats(), true
		},
		Sessions: func() int { return m.dispatcher.Sessions() },
		CertificateExpires: func() time.Time {
			if mine := m.credentials.Get(); mine != nil {
				return mine.NotAfter()
			}
			return time.Time{}
		},
	})
}

// reportStatus calls the function Status of the options with the current status.
func (m *Manager) reportStatus() {
	if m.options.Status != nil {
		m.options.Status(m.enrollment.Summary())
	}
}
