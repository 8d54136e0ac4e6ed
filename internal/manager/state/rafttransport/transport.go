package rafttransport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/trust/pki"
)

// ALPN is the protocol that raft's connections negotiate.
const ALPN = "warren-raft/1"

const (
	// defaultTimeout limits how long a message and its answer may take. Heartbeats detect a lost
	// manager much sooner.
	defaultTimeout = 2 * time.Second
	// pooled is the maximum number of idle connections to one manager. Raft needs one connection
	// for heartbeats, one for the stream of entries, and sometimes one for an election.
	pooled = 3
)

// Options configures a Transport.
type Options struct {
	// ID is this manager's id, as in its certificate.
	ID string
	// Addr is the host:port where the other managers reach this manager. SetAddr changes it.
	Addr string
	// Credentials contain this manager's certificate and the CAs that the manager trusts. The
	// holder may still be empty.
	Credentials *pki.Holder
	// RemovedAt returns when a manager was removed from the cluster, or the zero time if it was not.
	// Removed managers may not participate in raft. If RemovedAt is nil, none was removed.
	RemovedAt func(id string) time.Time
	// Excluded is set if another manager has answered earlier that this manager was removed. Exclude,
	// which may be nil, records this when it happens.
	Excluded bool
	Exclude  func()
	// LedSince returns the time since which this manager has always known a leader, or the zero time if
	// it knows none. If LedSince is nil, it knows none.
	LedSince func() time.Time
	// Separated, which may be nil, is called when another manager regards this one as removed, although
	// the cluster has worked all the time: see heed. It must not block.
	Separated func(id string)
	// Listed reports whether a manager is in raft's list of members. Such a manager may participate even
	// if its certificate expired while it was away, because it can issue a new one only after it has
	// received the state. If Listed is nil, no certificate may have expired.
	Listed func(id string) bool
	// Ended, which may be nil, is called when the last connection that another manager has opened has ended.
	// The other manager does not need it any more, or has stopped.
	Ended func(id string)
	// Timeout limits how long a message and its answer may take. 0 means 2 s, which is suitable for
	// a LAN. A snapshot may take this time for each 256 KiB.
	Timeout time.Duration
	Logger  *slog.Logger
}

// Transport transports raft's messages. Close it after use.
type Transport struct {
	*raft.NetworkTransport
	connections *connections
	id          raft.ServerID
	addr        atomic.Pointer[string]
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// New returns a transport. It accepts connections from Serve, and dials when raft sends a message.
func New(o Options) *Transport {
	if o.Timeout == 0 {
		o.Timeout = defaultTimeout
	}
	t := &Transport{id: raft.ServerID(o.ID), connections: newConnections(o)}
	t.SetAddr(o.Addr)
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: t.connections, MaxPool: pooled, Timeout: o.Timeout, Logger: consensus.NewRaftLogger(o.Logger), MsgpackUseNewTimeFormat: true,
	})
	return t
}

// Serve receives raft's messages on an incoming connection that has negotiated raft's protocol (the
// constant ALPN). It returns when the connection has ended. Serve has the signature that
// http.Server.TLSNextProto requires. A server that shuts down waits for Serve, so close the
// transport first.
func (t *Transport) Serve(_ *http.Server, conn *tls.Conn, _ http.Handler) { t.connections.serve(conn) }

// SetAddr changes the host:port where the other managers reach this manager. The caller must also
// change raft's membership, which informs the other managers of the address.
func (t *Transport) SetAddr(addr string) { t.addr.Store(&addr) }

// Recheck closes the connections to managers whose certificates are no longer accepted, for example
// because the manager was removed from the cluster. Call it when a manager was removed, and when
// this manager's credentials have changed.
func (t *Transport) Recheck() { t.connections.recheck() }

// LocalAddr implements raft.Transport.
func (t *Transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(*t.addr.Load()) }

// EncodePeer implements raft.Transport. Raft uses the result to identify the candidate for which a
// member votes. The result contains the manager's id and its address, so that two managers cannot
// be confused, whatever their addresses are.
func (t *Transport) EncodePeer(id raft.ServerID, addr raft.ServerAddress) []byte {
	if id == t.id {
		addr = t.LocalAddr()
	}
	return []byte(target(id, addr))
}

// target combines a manager's id and address. The connection pool and Dial use the result as an
// address.
func target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "@" + addr
}

// parseTarget splits a result of the function `target` into the id and the address.
func parseTarget(target raft.ServerAddress) (id, addr string, err error) {
	id, addr, ok := strings.Cut(string(target), "@")
	if !ok || id == "" || addr == "" {
		return "", "", fmt.Errorf("%q is not a manager's id and address", target)
	}
	return id, addr, nil
}

// Heard records from where a candidate has asked for this manager's vote, as its EncodePeer has written it.
// If a manager returns with a new address, raft's list of members still has the old one, and only a leader
// can change the list. If the others need this manager for a majority, they first have to reach it.
func (t *Transport) Heard(from []byte) {
	id, addr, err := parseTarget(raft.ServerAddress(from))
	if err != nil {
		return
	}
	t.connections.mu.Lock()
	defer t.connections.mu.Unlock()
	t.connections.heard[id] = addr
}

// ReachedAt returns the host:port at which this manager has last reached another one, or "". It differs
// from the address in raft's list of members if only the address from Heard has answered.
func (t *Transport) ReachedAt(id string) string {
	t.connections.mu.Lock()
	defer t.connections.mu.Unlock()
	return t.connections.reached[id]
}

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.NetworkTransport.AppendEntriesPipeline(id, target(id, addr))
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	to := target(id, addr)
	return t.heed(id, retry(func() error { return t.NetworkTransport.AppendEntries(id, to, args, resp) }))
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	to := target(id, addr)
	return t.heed(id, retry(func() error { return t.NetworkTransport.RequestVote(id, to, args, resp) }))
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	to := target(id, addr)
	return t.heed(id, retry(func() error { return t.NetworkTransport.RequestPreVote(id, to, args, resp) }))
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	to := target(id, addr)
	return retry(func() error { return t.NetworkTransport.TimeoutNow(id, to, args, resp) })
}

// InstallSnapshot implements raft.Transport.
func (t *Transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.NetworkTransport.InstallSnapshot(id, target(id, addr), args, resp, data)
}

// retry makes a call again if the other side had already closed the pooled connection that the call
// used. This happens to all pooled connections when the other manager restarts. Otherwise, raft
// would treat each closed connection as a lost manager, and an election could fail each time. The
// other side may receive a message twice.
func retry(call func() error) error {
	for range pooled {
		if err := call(); !closedByPeer(err) {
			return err
		}
	}
	return call()
}

func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// refusalTimeout limits how long Refuses waits for an answer.
const refusalTimeout = 100 * time.Millisecond

// Refuses reports whether the machine at the address, a host:port, answers that no program listens on
// this port. This is the case if the program has ended. If the machine or the network is only slow,
// there is no such answer.
//
// While a process ends, the kernel closes its connections before it stops listening. Refuses may then
// still get a connection. The kernel closes this connection a moment later, and Refuses tries again.
func Refuses(ctx context.Context, addr string) bool {
	for range 3 {
		conn, err := (&net.Dialer{Timeout: refusalTimeout}).DialContext(ctx, "tcp", addr)
		if errors.Is(err, syscall.ECONNRESET) { // the connection was closed before the dial had returned
			continue
		}
		if err != nil {
			return errors.Is(err, syscall.ECONNREFUSED)
		}
		err = conn.SetReadDeadline(time.Now().Add(refusalTimeout))
		if err == nil {
			_, err = conn.Read(make([]byte, 1)) // a server waits for the client's first message
		}
		_ = conn.Close()
		if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			return false
		}
	}
	return false
}
