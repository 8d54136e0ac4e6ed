package proxy

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/ingress/counts"
)

const (
	// dialTimeout is long enough for a connection whose first packet is lost: TCP sends this packet
	// again after a second.
	dialTimeout = 2 * time.Second
	// avoidTime is how long requests avoid a task after a connection to it has failed, if the
	// service has other tasks. Within this time, the managers mark the task's node as down.
	avoidTime = 5 * time.Second
	// idleTime is how long connections to tasks stay open without a request.
	idleTime = time.Minute
	// freshTime is the idleTime of the connections for requests that must not be repeated, such as
	// POST. A task can close an idle connection in the moment in which the proxy sends a request on it.
	// Nobody knows then whether the task has received the request. Programs close idle connections after
	// a second at the earliest: gunicorn after 2 seconds, Node.js and Apache after 5.
	freshTime = 500 * time.Millisecond
	// continueTimeout is how long the proxy waits for the answer of a task to the header
	// "Expect: 100-continue". Many programs ignore this header.
	continueTimeout = 200 * time.Millisecond
	// maxIdle is the maximum number of connections without a request for each port of a task.
	maxIdle = 256
)

var errWithdrawn = errors.New("the task was withdrawn before the request reached it")

// dialError means that a request has not reached the task, so another task can answer it. It hides its
// cause from errors.Is: a connection that times out is not a task that answers too late.
type dialError struct{ error }

// task is a task that receives requests. It has its own connections, so that they can be closed when
// the task is withdrawn.
type task struct {
	id, address string
	// token names the task in sticky cookies, without showing its id.
	token string
	// managers verifies that the task is a manager. It is nil for all others.
	managers *tls.Config
	// running is the number of requests and upgraded connections.
	running   atomic.Int64
	withdrawn atomic.Bool
	// avoidUntil is a Unix time in nanoseconds, or 0.
	avoidUntil atomic.Int64
	// transports has two pools of connections for each protocol: for requests that can be repeated, and
	// for the others.
	transports [protocols][2]atomic.Pointer[http.Transport]
	// direct has the connections for most requests: HTTP/1.1 without a body.
	direct directTransport
	// private has the transports of single clients as its keys: see Connection.
	private sync.Map
	conns   connections
	counts  *counts.Task
	// contacts is the number of responses and of connections that the task has accepted.
	contacts atomic.Uint64
}

func newTask(id, address string) *task {
	digest := sha256.Sum256([]byte("sticky " + id))
	t := &task{id: id, address: address, token: base64.RawURLEncoding.EncodeToString(digest[:12])}
	t.direct.dial = t.dial
	return t
}

// acquire counts a new request. It returns false if the task has been withdrawn.
func (t *task) acquire() bool {
	t.running.Add(1)
	if t.withdrawn.Load() {
		t.release()
		return false
	}
	return true
}

// release ends a request that acquire has counted.
func (t *task) release() {
	if t.running.Add(-1) == 0 && t.withdrawn.Load() {
		t.closeIdle() // `withdraw` could not close this connection, because a request used it
	}
}

// withdraw closes the idle connections to the task. The other connections are closed when their
// requests end. If the task's node is lost, withdraw also closes these connections, so that other
// tasks can answer the requests.
func (t *task) withdraw() {
	t.withdrawn.Store(true)
	t.closeIdle()
	if t.running.Load() > 0 {
		t.conns.closeLost()
		time.AfterFunc(lostTime, t.conns.closeLost)
	}
}

func (t *task) closeIdle() {
	t.direct.CloseIdleConnections()
	for transport := range t.private.Range {
		transport.(*http.Transport).CloseIdleConnections()
	}
	for i := range t.transports {
		for j := range t.transports[i] {
			if transport := t.transports[i][j].Load(); transport != nil {
				transport.CloseIdleConnections()
			}
		}
	}
}

// unreachable reports whether a connection to the task has failed in the last seconds.
func (t *task) unreachable() bool {
	until := t.avoidUntil.Load()
	return until != 0 && time.Now().UnixNano() < until
}

// protocol is the protocol of connections to tasks.
type protocol int

const (
	http1 protocol = iota
	http2          // without encryption
	https
	protocols // the number of protocols
)

// transport returns the connections of the task for a request in a protocol.
func (t *task) transport(p protocol, r *http.Request) http.RoundTripper {
	if p == http1 && !r.Close && r.Header["Upgrade"] == nil && isRepeated(r) {
		return &t.direct
	}
	pool, idle := &t.transports[p][0], idleTime
	// An HTTP/2 server says which requests it has not received.
	if p != http2 && !isRepeated(r) {
		pool, idle = &t.transports[p][1], freshTime
	}
	if transport := pool.Load(); transport != nil {
		return transport
	}
	pool.CompareAndSwap(nil, t.newTransport(p, idle))
	return pool.Load()
}

// isRepeated reports whether Go's transport sends the request again if the task has closed the idle
// connection.
func isRepeated(r *http.Request) bool {
	return isSafe(r.Method) && (r.Body == nil || r.Body == http.NoBody)
}

// isSafe reports whether requests with this method change nothing (RFC 9110, section 9.2.1).
func isSafe(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	return false
}

// dialer connects to tasks. If the node of a task is lost after the task has received a request, the
// keep-alive probes end the request.
var dialer = net.Dialer{
	Timeout:         dialTimeout,
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3},
}

// dial connects to the task.
func (t *task) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if t.withdrawn.Load() { // after the request has chosen the task: another task can answer
		return nil, dialError{errWithdrawn}
	}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		if ctx.Err() == nil { // otherwise the client has disconnected, and the task may be reachable
			t.avoidUntil.Store(time.Now().Add(avoidTime).UnixNano())
		}
		return nil, dialError{err}
	}
	t.avoidUntil.Store(0)
	t.contacts.Add(1)
	return t.conns.add(conn), nil
}

func (t *task) newTransport(p protocol, idle time.Duration) *http.Transport {
	transport := &http.Transport{
		DialContext:           t.dial,
		DisableCompression:    true, // responses pass unchanged
		MaxIdleConnsPerHost:   maxIdle,
		IdleConnTimeout:       idle,
		ExpectContinueTimeout: continueTimeout,
		Protocols:             new(http.Protocols),
	}
	switch p {
	case http1:
		transport.Protocols.SetHTTP1(true)
	case http2:
		transport.Protocols.SetUnencryptedHTTP2(true)
	case https:
		transport.Protocols.SetHTTP1(true)
		transport.Protocols.SetHTTP2(true)
		transport.TLSHandshakeTimeout = 10 * time.Second
		transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // see TASK_PROTOCOL_HTTPS; the overlay encrypts too
		if t.managers != nil {
			transport.Protocols.SetHTTP2(false) // DialTLSContext does not know which requests are upgrades
			transport.DialTLSContext = t.dialManager(transport.DialContext, transport.TLSHandshakeTimeout)
		}
	}
	return transport
}

// dialManager returns a function that connects to a manager. A locked manager accepts connections, but
// has no key for TLS. The error lets another manager answer the request.
func (t *task) dialManager(dial func(ctx context.Context, network, address string) (net.Conn, error), atMost time.Duration) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		handshake, cancel := context.WithTimeout(ctx, atMost)
		defer cancel()
		secured := tls.Client(conn, t.managers)
		if err := secured.HandshakeContext(handshake); err != nil {
			_ = conn.Close()
			if ctx.Err() == nil {
				t.avoidUntil.Store(time.Now().Add(avoidTime).UnixNano())
			}
			return nil, dialError{err}
		}
		return secured, nil
	}
}
