package apitest

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"iter"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/api"
	"github.com/cuemby/warren/internal/manager/dispatch"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// TLSServer is a running API of a cluster with a certificate authority. As in production, clients use
// TLS over TCP or a unix socket.
type TLSServer struct {
	T         *testing.T
	Store     *state.Store
	proposer  *statetest.Proposer
	Authority *authority.Authority
	Exchange  *relay.Exchange
	Audit     *auditFile
	Addr      string
	Socket    string
	Held      map[string]*warrenv1.HeldImage // an image for each node
}

// agents implements the services that agents call.
type agents struct {
	*dispatch.Dispatcher
	*relay.Exchange
}

// ServeTLS starts the API of a new cluster with a certificate authority. The cluster's state also
// contains the given objects.
func ServeTLS(t *testing.T, objects ...state.Object) *TLSServer {
	t.Helper()
	key := authority.NewKey()
	founded, err := authority.Create(statetest.ClusterID, key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	cluster := statetest.Cluster(func(c *warrenv1.Cluster) {
		c.Spec.CertificateLife = durationpb.New(30 * 24 * time.Hour)
		c.Spec.HeartbeatInterval = durationpb.New(time.Minute) // the agents of these tests send no heartbeats
	})
	r := &TLSServer{T: t, Store: statetest.New(t, append(objects, cluster, founded)...), Audit: &auditFile{}, Held: map[string]*warrenv1.HeldImage{}}
	r.proposer = statetest.NewProposer(r.Store)
	r.Authority = authority.New(r.Store, r.proposer)
	r.Authority.SetKey(key)
	logger := slog.New(slog.DiscardHandler)
	dispatcher := dispatch.New(r.Store, r.proposer, logger)
	r.Exchange = relay.New(dispatcher)
	closing, end := context.WithCancel(context.Background())
	credentials := pki.NewHolder(r.Member(warrenv1.Role_ROLE_MANAGER, "m1", time.Now()))
	handler, err := api.New(api.Options{
		Store: r.Store, Proposer: r.proposer, Membership: &member{}, Events: events.NewLog(), Authority: r.Authority,
		Sessions: agents{dispatcher, r.Exchange}, Logs: warrenv1connect.UnimplementedLogServiceHandler{}, Exchange: r.Exchange,
		BackupSets: backupSets(r.Store, r.Authority), StackBackups: stackBackups(r.Store, r.Authority, r.Exchange),
		Closing: closing, Logger: logger, AuditFile: r.Audit, Credentials: credentials, HeldImages: func() iter.Seq2[string, *warrenv1.HeldImage] { return maps.All(r.Held) },
	})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait) // cleanups run in reverse order, so this one runs last
	t.Cleanup(end)
	running.Go(func() { _ = dispatcher.Run(closing) })
	r.Socket = filepath.Join(t.TempDir(), "s")
	for network, addr := range map[string]string{"tcp": "127.0.0.1:0", "unix": r.Socket} {
		l, err := net.Listen(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: handler, ConnContext: caller.Connected, Protocols: new(http.Protocols)}
		server.Protocols.SetHTTP1(true)
		if network == "tcp" {
			r.Addr = l.Addr().String()
			server.Protocols.SetHTTP2(true)
			server.TLSConfig = credentials.ServerConfig()
			server.ErrorLog = slog.NewLogLogger(logger.Handler(), slog.LevelDebug)
			running.Go(func() { _ = server.ServeTLS(l, "", "") })
		} else {
			server.Protocols.SetUnencryptedHTTP2(true)
			running.Go(func() { _ = server.Serve(l) })
		}
		t.Cleanup(func() { server.Close() })
	}
	return r
}

// Proposer returns the server's own proposer. A test must write with it while calls are running.
func (r *TLSServer) Proposer() state.Proposer { return r.proposer }

// User creates a user, and returns the user's credentials.
func (r *TLSServer) User(role warrenv1.Role, name string) *pki.Credentials {
	r.T.Helper()
	key := NewKey(r.T)
	grant, err := r.Authority.IssueToUser(name, role, NewRequest(r.T, key), time.Hour, time.Now())
	if err != nil {
		r.T.Fatal(err)
	}
	statetest.Put(r.T, r.Store, &warrenv1.User{Meta: &warrenv1.Meta{Id: name}, Role: role, KeyDigest: grant.KeyDigest, Life: durationpb.New(time.Hour)})
	return r.Credentials(key, grant.Grant)
}

// Credentials returns the credentials for a key and its certificate.
func (r *TLSServer) Credentials(key *ecdsa.PrivateKey, grant authority.Grant) *pki.Credentials {
	r.T.Helper()
	c, err := pki.New(key, grant.Certificate, grant.Roots, grant.Bridge)
	if err != nil {
		r.T.Fatal(err)
	}
	return c
}

// Write changes the state: it commits a transaction with the changes that the function `build`
// adds.
func (r *TLSServer) Write(build func(*state.Transaction, state.Snapshot)) {
	r.T.Helper()
	transaction := state.New(time.Now())
	build(transaction, r.Store.Snapshot())
	statetest.Commit(r.T, r.proposer, transaction)
}

// OverTLS returns a client with the certificate of c, or without a certificate if c is nil.
func (r *TLSServer) OverTLS(c *pki.Credentials) *http.Client {
	// These tests do not check the manager's certificate.
	config := &tls.Config{InsecureSkipVerify: true}
	if c != nil {
		config = pki.NewHolder(c).ClientConfig()
		config.InsecureSkipVerify, config.VerifyConnection = true, nil
	}
	transport := &http.Transport{TLSClientConfig: config, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP2(true)
	r.T.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// Locally returns a client that connects to the API's unix socket. If the function `dial` is not
// nil, the client uses it to connect.
func (r *TLSServer) Locally(dial func(path string) (net.Conn, error)) *http.Client {
	if dial == nil {
		dial = func(path string) (net.Conn, error) { return net.Dial("unix", path) }
	}
	transport := &http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(context.Context, string, string) (net.Conn, error) { return dial(r.Socket) },
	}
	transport.Protocols.SetUnencryptedHTTP2(true)
	r.T.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// URL returns the address of the API over TLS.
func (r *TLSServer) URL() string { return "https://" + r.Addr }

// NewKey returns a new private key.
func NewKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// NewRequest returns the request for a certificate of the key.
func NewRequest(t *testing.T, key *ecdsa.PrivateKey) *warrenv1.CertificateRequest {
	t.Helper()
	asked, err := pki.NewRequest(key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return asked
}

// Member issues a certificate to a machine and returns the machine's credentials. `now` is the time
// at which the certificate is issued.
func (r *TLSServer) Member(role warrenv1.Role, name string, now time.Time) *pki.Credentials {
	r.T.Helper()
	key := NewKey(r.T)
	grant, err := r.Authority.Issue(&key.PublicKey, role, name, now)
	if err != nil {
		r.T.Fatal(err)
	}
	return r.Credentials(key, grant)
}
