package forward

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// testCluster is a cluster of managers that only answer calls. Each manager has a Forwarder and a
// TLS listener.
type testCluster struct {
	tb testing.TB
	ca *pki.CA
}

func newTestCluster(tb testing.TB) *testCluster {
	tb.Helper()
	ca, err := pki.NewCA("c1", time.Now())
	if err != nil {
		tb.Fatal(err)
	}
	return &testCluster{tb, ca}
}

func (r *testCluster) credentials(role warrenv1.Role, name string) *pki.Credentials {
	r.tb.Helper()
	key, err := pki.NewKey()
	if err != nil {
		r.tb.Fatal(err)
	}
	cert, err := r.ca.Issue(&key.PublicKey, pki.Identity{Cluster: "c1", Role: role, Name: name}, time.Hour, time.Now())
	if err != nil {
		r.tb.Fatal(err)
	}
	c, err := pki.New(key, cert, [][]byte{r.ca.Certificate.Raw}, nil)
	if err != nil {
		r.tb.Fatal(err)
	}
	return c
}

// manager is a manager of a testCluster.
type manager struct {
	*api
	addr      string
	holder    *pki.Holder
	cluster   *cluster
	forwarder *Forwarder
	server    *http.Server
	served    chan struct{}
	stop      context.CancelFunc
	follows   sync.WaitGroup
	conns     atomic.Int64 // the number of connections that this manager has accepted
	retries   retryLog
}

// retryLog is the log of a Forwarder. It discards all records.
type retryLog struct{ next atomic.Pointer[func()] }

// beforeNext runs f once: when forwarding a call has failed, and before the next attempt.
func (l *retryLog) beforeNext(f func()) { l.next.Store(&f) }

func (l *retryLog) Enabled(context.Context, slog.Level) bool { return l.next.Load() != nil }
func (l *retryLog) WithAttrs([]slog.Attr) slog.Handler       { return l }
func (l *retryLog) WithGroup(string) slog.Handler            { return l }

func (l *retryLog) Handle(_ context.Context, r slog.Record) error {
	if r.Message != "forwarding a call again" {
		return nil
	}
	if f := l.next.Swap(nil); f != nil {
		(*f)()
	}
	return nil
}

func (r *testCluster) manager(name string) *manager {
	r.tb.Helper()
	listener, err := new(net.ListenConfig).Listen(r.tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		r.tb.Fatal(err)
	}
	m := &manager{
		api: &api{name: name, seen: make(chan caller.Caller, 10_000)}, addr: listener.Addr().String(),
		holder: pki.NewHolder(r.credentials(warrenv1.Role_ROLE_MANAGER, name)), cluster: newCluster(), served: make(chan struct{}),
	}
	// The managers share a busy machine with other tests, so they need longer timeouts.
	m.forwarder = New(Options{Cluster: m.cluster, Credentials: m.holder, ElectionWait: time.Minute, Logger: slog.New(&m.retries)})
	m.forwarder.probes.timeout = time.Minute
	m.server = &http.Server{
		Handler: caller.Identify(m.holder, m.forwarder.Handler(m.handler())), TLSConfig: m.holder.ServerConfig(), Protocols: new(http.Protocols),
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), HTTP2: &http.HTTP2Config{MaxConcurrentStreams: 10_000},
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			m.conns.Add(1)
			if t, ok := c.(*tls.Conn); ok {
				return caller.Connected(ctx, t)
			}
			return caller.Connected(ctx, c)
		},
	}
	m.server.Protocols.SetHTTP1(true)
	m.server.Protocols.SetHTTP2(true)
	go func() {
		defer close(m.served)
		_ = m.server.ServeTLS(listener, "", "") // returns after kill
	}()
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	m.follows.Go(func() { m.forwarder.Run(ctx) })
	r.tb.Cleanup(m.kill)
	return m
}

// kill ends a manager abruptly. For other managers and callers this looks like kill -9.
func (m *manager) kill() {
	_ = m.server.Close()
	<-m.served
	m.stop()
	m.follows.Wait()
	m.forwarder.Close()
}

// leader returns what the other managers know about this manager while it is the leader.
func (m *manager) leader() Leader { return Leader{ID: m.name, Addr: m.addr, Since: time.Now()} }

// elect makes all managers regard the first one as the leader.
func elect(leader *manager, others ...*manager) {
	here := leader.leader()
	here.Here = true
	leader.cluster.set(here)
	for _, m := range others {
		m.cluster.set(leader.leader())
	}
}

// cluster is a Cluster with the leader that the test has chosen.
type cluster struct {
	mu      sync.Mutex
	leader  Leader
	peers   []Peer
	refusal error
	changed chan struct{}
}

func newCluster() *cluster {
	return &cluster{leader: Leader{Since: time.Now()}, changed: make(chan struct{})}
}

func (l *cluster) Leader() (Leader, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader, l.changed
}

func (l *cluster) Refusal() error { return l.refusal }

func (l *cluster) Peers() []Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peers
}

func (l *cluster) set(to Leader) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leader = to
	close(l.changed)
	l.changed = make(chan struct{})
}

// api is a mock of a manager's API. Its answers contain the manager's name. It sends the caller of
// each call to the channel `seen`, which the test reads.
type api struct {
	warrenv1connect.UnimplementedNodeServiceHandler
	warrenv1connect.UnimplementedServiceServiceHandler
	warrenv1connect.UnimplementedSessionServiceHandler
	warrenv1connect.UnimplementedClusterServiceHandler
	warrenv1connect.UnimplementedMembershipServiceHandler
	name string
	seen chan caller.Caller
	// hold, if set, is called before a write is answered.
	hold func(ctx context.Context) error
	// relay, if set, replaces the method Relay.
	relay func(context.Context, warrenv1connect.SessionServiceRelayServerStream) error
	// stale counts the calls that were answered without a leader.
	stale atomic.Int64
}

func (a *api) handler() http.Handler {
	mux := http.NewServeMux()
	server := connect.NewServer(endCause)
	warrenv1connect.RegisterNodeServiceHandler(server, a)
	warrenv1connect.RegisterServiceServiceHandler(server, a)
	warrenv1connect.RegisterSessionServiceHandler(server, a)
	warrenv1connect.RegisterClusterServiceHandler(server, a)
	warrenv1connect.RegisterMembershipServiceHandler(server, a)
	connecthttp.Mount(mux, server)

	mux.HandleFunc("/healthy", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, a.name) })
	return mux
}

// endCause makes a canceled stream return the cause of its cancellation, as package api does.
func endCause(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := next(ctx, spec, stream)
		if cause := context.Cause(ctx); spec.StreamType != connect.StreamTypeUnary && cause != nil && !errors.Is(cause, ctx.Err()) {
			return cause
		}
		return err
	}
}

func (a *api) GetVersion(context.Context, *warrenv1.GetVersionRequest) (*warrenv1.GetVersionResponse, error) {
	return &warrenv1.GetVersionResponse{Version: a.name}, nil
}

func (a *api) GetNode(ctx context.Context, req *warrenv1.GetNodeRequest) (*warrenv1.GetNodeResponse, error) {
	info, _ := connect.CallInfoForServerContext(ctx)
	if Stale(ctx) {
		a.stale.Add(1)
	}
	a.seen <- caller.From(ctx)
	res := &warrenv1.GetNodeResponse{Entry: &warrenv1.NodeEntry{
		Node: &warrenv1.Node{Meta: &warrenv1.Meta{Id: a.name}, Spec: &warrenv1.NodeSpec{Labels: map[string]string{"ref": req.GetRef()}}},
	}}
	info.ResponseHeader().Set("Test-Header", "head")
	info.ResponseTrailer().Set("Test-Trailer", "tail")
	return res, nil
}

func (a *api) UpdateNode(ctx context.Context, req *warrenv1.UpdateNodeRequest) (*warrenv1.UpdateNodeResponse, error) {
	a.seen <- caller.From(ctx)
	if a.hold != nil {
		if err := a.hold(ctx); err != nil {
			return nil, err
		}
	}
	return &warrenv1.UpdateNodeResponse{Node: &warrenv1.Node{Meta: &warrenv1.Meta{Id: a.name}, Spec: req.GetSpec()}}, nil
}

func (a *api) Join(ctx context.Context, _ *warrenv1.JoinRequest) (*warrenv1.JoinResponse, error) {
	a.seen <- caller.From(ctx)
	return &warrenv1.JoinResponse{Name: a.name}, nil
}

// WatchService sends the manager's name immediately and then waits.
func (a *api) WatchService(ctx context.Context, _ *warrenv1.WatchServiceRequest, stream warrenv1connect.ServiceServiceWatchServiceServerStream) error {
	a.seen <- caller.From(ctx)
	if err := stream.Send(&warrenv1.WatchServiceResponse{Service: &warrenv1.Service{Meta: &warrenv1.Meta{Id: a.name}}}); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// Attend answers each message with a welcome, and refuses a hello. When the agent closes its side of
// the stream, Attend closes its own side.
func (a *api) Attend(ctx context.Context, stream warrenv1connect.SessionServiceAttendServerStream) error {
	a.seen <- caller.From(ctx)
	for {
		m, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if m.GetHello() != nil {
			return connect.NewError(connect.CodeAborted, "a copy")
		}
		if err := stream.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Welcome{Welcome: &warrenv1.Welcome{}}}); err != nil {
			return err
		}
	}
}

// Relay sends the data of each message back.
func (a *api) Relay(ctx context.Context, stream warrenv1connect.SessionServiceRelayServerStream) error {
	a.seen <- caller.From(ctx)
	if a.relay != nil {
		return a.relay(ctx, stream)
	}
	for {
		m, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := stream.Send(&warrenv1.RelayResponse{Data: m.GetVolumeData().GetData()}); err != nil {
			return err
		}
	}
}

// dial returns a client of one manager with these credentials.
func (r *testCluster) dial(m *manager, who *pki.Credentials) *http.Client {
	transport := &http.Transport{Protocols: new(http.Protocols), TLSClientConfig: pki.NewHolder(who).ClientConfig()}
	transport.Protocols.SetHTTP2(true)
	r.tb.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

func (r *testCluster) admin() *pki.Credentials { return r.credentials(warrenv1.Role_ROLE_ADMIN, "ann") }

func (r *testCluster) nodes(m *manager, options ...connecthttp.Option) warrenv1connect.NodeServiceClient {
	return warrenv1connect.NewNodeServiceClient(rpc.NewClient(r.dial(m, r.admin()), "https://"+m.addr, options...))
}

func (r *testCluster) services(m *manager, options ...connecthttp.Option) warrenv1connect.ServiceServiceClient {
	return warrenv1connect.NewServiceServiceClient(rpc.NewClient(r.dial(m, r.admin()), "https://"+m.addr, options...))
}

func (r *testCluster) sessions(m *manager, options ...connecthttp.Option) warrenv1connect.SessionServiceClient {
	return warrenv1connect.NewSessionServiceClient(rpc.NewClient(r.dial(m, r.credentials(warrenv1.Role_ROLE_AGENT, "agent1")), "https://"+m.addr, options...))
}

// protocols contains the protocols that callers can use.
var protocols = map[string][]connecthttp.Option{
	"connect json":     {connecthttp.WithProtoJSON()},
	"connect protobuf": nil,
	"grpc":             {connecthttp.WithGRPC()},
	"grpc-web":         {connecthttp.WithGRPCWeb()},
}

// settled waits until the number of goroutines is not higher than the argument `before`.
func settled(tb testing.TB, before int) {
	tb.Helper()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for end := time.Now().Add(time.Minute); runtime.NumGoroutine() > before; <-ticker.C {
		if time.Now().After(end) {
			stacks := make([]byte, 1<<20)
			tb.Fatalf("%d goroutines run, %d did before:\n%s", runtime.NumGoroutine(), before, stacks[:runtime.Stack(stacks, true)])
		}
	}
}

// proxy is a TCP proxy to a manager. A test can make it drop all data, as a failing network does.
type proxy struct {
	addr string
	dead atomic.Bool
}

func (r *testCluster) proxy(to *manager) *proxy {
	r.tb.Helper()
	listener, err := new(net.ListenConfig).Listen(r.tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		r.tb.Fatal(err)
	}
	w := &proxy{addr: listener.Addr().String()}
	var copying sync.WaitGroup
	closed, closeAll := context.WithCancel(context.Background())
	r.tb.Cleanup(func() {
		listener.Close()
		closeAll()
		copying.Wait()
	})
	copying.Go(func() {
		for {
			here, err := listener.Accept()
			if err != nil {
				return
			}
			there, err := new(net.Dialer).DialContext(context.Background(), "tcp", to.addr)
			if err != nil {
				here.Close()
				continue
			}
			context.AfterFunc(closed, func() {
				here.Close()
				there.Close()
			})
			copying.Go(func() { w.pipe(here, there) })
			copying.Go(func() { w.pipe(there, here) })
		}
	})
	return w
}

// pipe copies data until the proxy is dead. From then on it drops the data.
func (w *proxy) pipe(to, from net.Conn) {
	defer to.Close()
	b := make([]byte, 32<<10)
	for {
		n, err := from.Read(b)
		if err != nil {
			return
		}
		if w.dead.Load() {
			continue
		}
		if _, err := to.Write(b[:n]); err != nil {
			return
		}
	}
}
