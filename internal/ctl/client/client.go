package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// dialTimeout limits the time for a connection attempt: some firewalls drop packets without an
	// answer.
	dialTimeout = 5 * time.Second
	// callTimeout limits a single call; streams have no limit. The limit is much longer than a
	// normal call, because a write that waits for an election takes seconds.
	callTimeout = 30 * time.Second
	// keepAlive is the interval of the pings on two kinds of connections: those to a manager on
	// this machine, and those that transfer files or connect the user to a program. The pings
	// detect that the manager disappeared while a stream was open.
	keepAlive = 15 * time.Second
	// pingAfter is the time without data after which the client sends a ping on all other
	// connections. If there is no answer within pingTimeout, the connection is closed, because
	// another machine can disappear without notice. The times are short because a stream must
	// continue on another manager soon after the election of a new leader.
	pingAfter   = time.Second
	pingTimeout = 3 * time.Second
	// frameBytes is the maximum size of an HTTP/2 frame on the connections that keepAlive
	// describes. It is large enough for a message with a part of a file. With the default of 16
	// KiB, copying files needs many more system calls. All other connections use the default,
	// because a large frame on a slow link could delay the answer to a ping for longer than
	// pingTimeout.
	frameBytes = 1 << 20
)

// Options select the managers and the user's identity.
type Options struct {
	// Socket is the path of a manager's unix socket. It is used only if Addrs is empty.
	Socket string
	// Conn, if set, is an open connection that replaces Socket.
	Conn net.Conn
	// Addrs are the addresses (HOST:PORT) of managers of one cluster. The first one is contacted
	// first.
	Addrs []string
	// Credentials identify the user to the managers at Addrs.
	Credentials *pki.Credentials
	// Verified, if set, is called with the certificate of every manager to which a TLS connection
	// is made.
	Verified func(*x509.Certificate)
	// OnStale, if set, is called once when an answer may be out of date because the cluster has had
	// no leader since the given time.
	OnStale func(since time.Time)
	// Plan, if set, makes the client change nothing: instead of each call that changes something, it
	// requests a dry run, calls Plan with the events that the call would cause and with its warnings, and
	// returns ErrPlanned.
	Plan func(events []*warrenv1.Event, warnings []string)
	// Warn, if set, is called once for each setting that the client leaves out of its requests, because
	// the cluster is not upgraded completely.
	Warn func(text string)
	// Trace is the traceparent of the trace to which the calls belong; empty if there is none.
	Trace string
}

// Client is a client of the cluster's API.
type Client struct {
	Cluster   warrenv1connect.ClusterServiceClient
	Services  warrenv1connect.ServiceServiceClient
	Stacks    warrenv1connect.StackServiceClient
	Git       warrenv1connect.GitServiceClient
	Tasks     warrenv1connect.TaskServiceClient
	Nodes     warrenv1connect.NodeServiceClient
	Networks  warrenv1connect.NetworkServiceClient
	Addresses warrenv1connect.AddressServiceClient
	Secrets   warrenv1connect.SecretServiceClient
	Images    warrenv1connect.ImageServiceClient
	Volumes   warrenv1connect.VolumeServiceClient
	Backups   warrenv1connect.BackupServiceClient
	Exec      warrenv1connect.ExecServiceClient
	Schedules warrenv1connect.ScheduleServiceClient
	Alerts    warrenv1connect.AlertServiceClient
	Routes    warrenv1connect.RouteServiceClient
	Logs      warrenv1connect.LogServiceClient
	History   warrenv1connect.HistoryServiceClient
	Events    warrenv1connect.EventServiceClient
	Explain   warrenv1connect.ExplainServiceClient
	System    warrenv1connect.SystemServiceClient

	Members warrenv1connect.MembershipServiceClient
	Trust   warrenv1connect.TrustServiceClient
	Users   warrenv1connect.UserServiceClient
	// Managers is the API of the manager on this machine.
	Managers warrenv1connect.ManagerServiceClient

	// Raw makes calls without the generated code.
	Raw *connect.Client
	// Transport sends HTTP requests to the managers at the address Base, which has no path.
	Transport http.RoundTripper
	Base      *url.URL

	formats *formatCheck
}

// ErrNoCredentials means that the user named managers on other machines but has no certificate for
// them.
var ErrNoCredentials = errors.New("managers on other machines need your certificate, which is in a context: " +
	"create one with `warrenctl user create NAME` on a manager's machine and add it here with `warrenctl context import FILE`, " +
	"or run warrenctl on a manager's machine, where it uses the unix socket")

// New returns a client of the managers that o selects. It fails if an address is malformed, and
// returns ErrNoCredentials if credentials are missing. It does not connect.
func New(o Options) (*Client, error) {
	transport, err := newFailover(o)
	if err != nil {
		return nil, err
	}
	formats := &formatCheck{warn: o.Warn}
	interceptors := []connect.ClientInterceptor{limitCalls, formats.intercept}
	if o.Trace != "" {
		interceptors = append(interceptors, traced(o.Trace))
	}
	if o.Plan != nil {
		interceptors = append(interceptors, planned(o.Plan))
	}
	base := &url.URL{Scheme: transport.scheme, Host: "manager"}
	h := &http.Client{Transport: transport}
	// Backups of volumes are compressed already, and a terminal must not wait for a compressor.
	raw := connect.NewClient(rpc.NewTransport(h, base.String(), rpc.Uncompressed), interceptors...)
	api := raw
	if len(o.Addrs) > 0 { // compression gains nothing for data that does not leave the machine
		api = connect.NewClient(rpc.NewTransport(h, base.String()), interceptors...)
	}
	formats.cluster, formats.manager = warrenv1connect.NewClusterServiceClient(api), warrenv1connect.NewManagerServiceClient(api)
	return &Client{
		Cluster:   formats.cluster,
		Services:  warrenv1connect.NewServiceServiceClient(api),
		Stacks:    warrenv1connect.NewStackServiceClient(api),
		Git:       warrenv1connect.NewGitServiceClient(api),
		Tasks:     warrenv1connect.NewTaskServiceClient(api),
		Nodes:     warrenv1connect.NewNodeServiceClient(api),
		Networks:  warrenv1connect.NewNetworkServiceClient(api),
		Addresses: warrenv1connect.NewAddressServiceClient(api),
		Secrets:   warrenv1connect.NewSecretServiceClient(api),
		Images:    warrenv1connect.NewImageServiceClient(api),
		Volumes:   warrenv1connect.NewVolumeServiceClient(raw),
		Backups:   warrenv1connect.NewBackupServiceClient(raw),
		Exec:      warrenv1connect.NewExecServiceClient(raw),
		Schedules: warrenv1connect.NewScheduleServiceClient(api),
		Alerts:    warrenv1connect.NewAlertServiceClient(api),
		Routes:    warrenv1connect.NewRouteServiceClient(api),
		Logs:      warrenv1connect.NewLogServiceClient(api),
		History:   warrenv1connect.NewHistoryServiceClient(api),
		Events:    warrenv1connect.NewEventServiceClient(api),
		Explain:   warrenv1connect.NewExplainServiceClient(api),
		System:    warrenv1connect.NewSystemServiceClient(api),

		Members:  warrenv1connect.NewMembershipServiceClient(api),
		Trust:    warrenv1connect.NewTrustServiceClient(api),
		Users:    warrenv1connect.NewUserServiceClient(api),
		Managers: formats.manager,

		Raw: raw, Transport: transport, Base: base, formats: formats,
	}, nil
}

// tlsConfig returns the TLS configuration that verifies managers and identifies the user to them.
func tlsConfig(o Options) *tls.Config {
	config := pki.NewHolder(o.Credentials).ClientConfig()
	verify := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := verify(s)
		if err == nil && o.Verified != nil {
			o.Verified(s.PeerCertificates[0])
		}
		return err
	}
	return config
}

// check returns an error if an address is malformed or credentials are missing.
func check(o Options) error {
	for _, addr := range o.Addrs {
		if host, port, err := net.SplitHostPort(addr); err != nil || host == "" || port == "" {
			return fmt.Errorf("the manager's address %q is not HOST:PORT, such as 10.0.0.1:7420", addr)
		}
	}
	if len(o.Addrs) > 0 && o.Credentials == nil {
		return ErrNoCredentials
	}
	return nil
}

// limitCalls adds a time limit to single calls whose caller has not set a limit.
func limitCalls(next connect.ClientFunc) connect.ClientFunc {
	return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
		if spec.StreamType != connect.StreamTypeUnary {
			return next(ctx, spec)
		}
		cancel := context.CancelFunc(func() {})
		if _, limited := ctx.Deadline(); !limited {
			ctx, cancel = context.WithTimeout(ctx, callTimeout)
		}
		stream, err := next(ctx, spec)
		if err != nil {
			cancel()
			return nil, err
		}
		return limitedCall{stream, cancel}, nil
	}
}

// limitedCall is a single call that releases its time limit at the end.
type limitedCall struct {
	connect.ClientStream
	cancel context.CancelFunc
}

// Close implements connect.ClientStream. It ignores errors: the result of the call is known already,
// and its error must not contain a second text.
func (c limitedCall) Close() error {
	defer c.cancel()
	_ = c.ClientStream.Close()
	return nil
}

// traced returns an interceptor that adds calls to a trace. Streams are not added, because they are
// open for a long time.
func traced(parent string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if info, ok := connect.CallInfoForClientContext(ctx); ok && spec.StreamType == connect.StreamTypeUnary {
				info.RequestHeader().Set(traceparent.Header, parent)
			}
			return next(ctx, spec)
		}
	}
}

// Transient reports whether err means that no manager could be reached or that the stream broke.
// The same call may then succeed a moment later.
func Transient(err error) bool {
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return false
	}
	switch ce.Code() {
	case connect.CodeUnavailable:
		return true
	case connect.CodeCanceled:
		// A manager or a proxy that is stopped cancels its streams. If warrenctl itself has canceled
		// the call, the error contains context.Canceled.
		return !errors.Is(err, context.Canceled)
	case connect.CodeInternal, connect.CodeUnknown, connect.CodeInvalidArgument:
		// The connect library uses these codes also for broken connections. An error that a manager
		// sent is not a broken connection.
		return !rpc.IsRemote(err)
	default:
		return false
	}
}

// NotReached reports whether err means that no connection to any manager could be made.
func NotReached(err error) bool {
	if all := new(NoAnswerError); errors.As(err, &all) {
		return !all.reached()
	}
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}
