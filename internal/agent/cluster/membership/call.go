package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// dialTimeout limits how long to wait for a connection to one manager before the next manager is
	// tried.
	dialTimeout = 3 * time.Second
	// callTimeout limits a whole call. It is long because, during an election of the leader, a
	// manager answers only after the election.
	callTimeout = 15 * time.Second
	// maxAnswerBytes limits the size of an answer. All valid answers are smaller.
	maxAnswerBytes = 256 << 10
)

// dial returns a client for one manager. The caller must call hangUp at the end, which closes the
// connection.
func dial(manager string, config *tls.Config) (client warrenv1connect.MembershipServiceClient, hangUp func()) {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	transport := &http.Transport{
		Protocols:           protocols,
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: dialTimeout,
	}
	client = warrenv1connect.NewMembershipServiceClient(rpc.NewClient(&http.Client{Transport: transport}, "https://"+manager,
		connecthttp.WithReadMaxBytes(maxAnswerBytes)))
	return client, transport.CloseIdleConnections
}

// explain returns the error's code, and a text for users that names the manager and the cause.
func explain(manager string, err error) (connect.Code, string) {
	if ce := new(connect.Error); errors.As(err, &ce) && rpc.IsRemote(err) {
		if ce.Code() == connect.CodeUnimplemented {
			return ce.Code(), fmt.Sprintf("%s: the server there is not a warren-manager of this release", manager)
		}
		return ce.Code(), fmt.Sprintf("manager %s: %s", manager, ce.Message())
	}
	code, why := connect.CodeUnavailable, describe(err)
	switch {
	case errors.Is(err, pki.ErrForeign):
		code = connect.CodeUnauthenticated
	case errors.Is(err, pki.ErrNotYetValid), errors.Is(err, pki.ErrExpired):
		code = connect.CodeFailedPrecondition
	}
	return code, manager + ": " + why
}

// describe returns a text for users: why a manager did not answer, and what to do.
func describe(err error) string {
	var timeout interface{ Timeout() bool }
	var dns *net.DNSError
	var record tls.RecordHeaderError
	switch {
	case errors.Is(err, pki.ErrPinned), errors.Is(err, pki.ErrNotYetValid): // these errors say what to do
		return peerError(err).Error()
	case errors.Is(err, pki.ErrForeign):
		return fmt.Sprintf("%v: check the address, and get a new token with `warrenctl cluster join-token worker` there", peerError(err))
	case errors.Is(err, pki.ErrExpired):
		return fmt.Sprintf("%v: set this machine's clock (NTP) if it is wrong; if it is right, the manager cannot renew its certificate", peerError(err))
	case errors.As(err, &record), errors.Is(err, http.ErrSchemeMismatch):
		return "the server there does not speak TLS, as managers do: check the port"
	case isInternalAlert(err):
		return "the manager is not part of a cluster yet: run `warrenctl cluster init` on its machine first"
	case errors.As(err, &dns):
		return fmt.Sprintf("no address is known for %s: check the name", dns.Name)
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused: is warren-manager running there, and on this port?"
	case errors.Is(err, context.Canceled):
		return "interrupted"
	case errors.As(err, &timeout) && timeout.Timeout():
		return "no answer: is the machine up, and does a firewall let the port through?"
	}
	if ce := new(connect.Error); errors.As(err, &ce) {
		return ce.Message()
	}
	return err.Error()
}

// peerError removes the texts that other layers have added to an error of package pki, which checks
// the manager's certificate. It returns all other errors unchanged.
func peerError(err error) error {
	if refused := new(pki.PeerError); errors.As(err, &refused) {
		return refused
	}
	return err
}

// errInternalAlert is TLS's alert internal_error. A manager sends it while it has no certificate
// (pki.ErrNone).
const errInternalAlert tls.AlertError = 80

// isInternalAlert reports whether the server has ended the handshake with errInternalAlert. It
// compares the texts of the errors, because crypto/tls does not export the type of a received
// alert. crypto/tls returns such an alert as the Err of a net.OpError (readRecordOrCCS in conn.go),
// with the same text as a tls.AlertError.
func isInternalAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error" && op.Err.Error() == errInternalAlert.Error()
}
