package rafttransport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// acceptBacklog limits the connections that raft has not accepted yet. A small limit is enough,
	// because raft accepts connections immediately.
	acceptBacklog = 16
	// maxPerPeer limits the incoming connections of one manager. A leader uses three or four
	// connections, but connections that it no longer uses may still be open.
	maxPerPeer = 32
	// returnTime is the life of a connection to a manager whose certificate has expired. The manager
	// usually issues a new certificate within a moment.
	returnTime = time.Minute
	// warningInterval is the minimum time between two warnings about refused connections.
	warningInterval = 10 * time.Second
	// keepAlive is how long a connection may be silent before the kernel probes the other side.
	keepAlive = 5 * time.Second
)

var (
	errClosed     = errors.New("the connections between managers are closed")
	errNotManager = errors.New("only managers take part in raft")
	errTooMany    = errors.New("the manager has too many connections")
	errExcluded   = errors.New("this manager was removed from the cluster")
)

// connections implements raft.StreamLayer: it dials, accepts and tracks connections to managers.
type connections struct {
	options  Options
	incoming chan *connection
	closed   chan struct{}

	mu       sync.Mutex
	open     map[*connection]struct{}
	heard    map[string]string // addresses by manager: see Transport.Heard
	reached  map[string]string // addresses by manager: see Transport.ReachedAt
	warned   time.Time
	excluded bool // see heed
	shutdown bool
}

var _ raft.StreamLayer = (*connections)(nil)

func newConnections(o Options) *connections {
	return &connections{
		options: o, incoming: make(chan *connection, acceptBacklog), closed: make(chan struct{}),
		open: map[*connection]struct{}{}, heard: map[string]string{}, reached: map[string]string{},
		excluded: o.Excluded,
	}
}

// connection is a connection to a manager whose certificate has been verified.
type connection struct {
	net.Conn
	owner   *connections
	peer    string
	chain   []*x509.Certificate
	inbound bool
	expiry  *time.Timer
	once    sync.Once
	ended   chan struct{}
}

// Close implements net.Conn.
func (c *connection) Close() error {
	err := net.ErrClosed
	c.once.Do(func() {
		c.owner.remove(c)
		c.expiry.Stop()
		err = c.Conn.Close()
		close(c.ended)
	})
	return err
}

// verify returns the id of the manager that has sent a certificate chain. It fails if the sender
// may not participate in raft.
func (s *connections) verify(chain []*x509.Certificate) (string, error) {
	credentials := s.options.Credentials.Get()
	if credentials == nil {
		return "", pki.ErrNone
	}
	who, err := credentials.Verify(chain, time.Now())
	if err != nil && !errors.Is(err, pki.ErrExpired) {
		return "", err
	}
	if who.Role != warrenv1.Role_ROLE_MANAGER {
		return "", fmt.Errorf("%w: the certificate belongs to %s %s", errNotManager, pki.RoleName(who.Role), who.Name)
	}
	if s.options.RemovedAt != nil {
		if at := s.options.RemovedAt(who.Name); !at.IsZero() {
			return "", &removedError{id: who.Name, at: at}
		}
	}
	if err != nil && !s.returns(who, chain[0]) {
		return "", err
	}
	return who.Name, nil
}

// returns reports whether an expired certificate belongs to a manager that may still participate in
// raft. The manager's id must follow from the key in the certificate, so a stolen CA key is not enough
// to act as this manager.
func (s *connections) returns(who pki.Identity, leaf *x509.Certificate) bool {
	id, err := pki.NameOf(leaf.PublicKey)
	return err == nil && id == who.Name && s.options.Listed != nil && s.options.Listed(id)
}

// serve passes an incoming connection to raft and returns when the connection has ended.
func (s *connections) serve(conn *tls.Conn) {
	defer conn.Close()
	chain := conn.ConnectionState().PeerCertificates
	peer, err := s.verify(chain)
	var c *connection
	if err == nil {
		c, err = s.add(conn, peer, chain, true)
	}
	if err != nil {
		s.options.Logger.Log(context.Background(), s.severity(err), "refused a connection for raft", "remote", conn.RemoteAddr().String(), "error", err)
		if removed, is := errors.AsType[*removedError](err); is {
			removed.tell(conn, s.options.Timeout)
		}
		return
	}
	defer c.Close()
	select {
	case s.incoming <- c:
	case <-s.closed:
		return
	}
	<-c.ended
	s.mu.Lock()
	left := s.countInbound(peer)
	s.mu.Unlock()
	if left == 0 && s.options.Ended != nil {
		s.options.Ended(peer)
	}
}

// severity returns the log level for a refused connection. Anybody can connect, so most refusals
// are logged at debug level. A caller with a certificate of this cluster causes a warning, but at
// most one warning is logged in each warningInterval.
func (s *connections) severity(why error) slog.Level {
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(why, pki.ErrForeign) || errors.Is(why, pki.ErrNone) || errors.Is(why, errClosed) || time.Since(s.warned) < warningInterval {
		return slog.LevelDebug
	}
	s.warned = time.Now()
	return slog.LevelWarn
}

// add tracks a connection. It fails if the peer has too many connections, or if the transport is
// closed.
func (s *connections) add(conn net.Conn, peer string, chain []*x509.Certificate, inbound bool) (*connection, error) {
	c := &connection{Conn: conn, owner: s, peer: peer, chain: chain, inbound: inbound, ended: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.shutdown:
		return nil, errClosed
	case s.excluded:
		return nil, errExcluded
	}
	if inbound && s.countInbound(peer) >= maxPerPeer {
		return nil, fmt.Errorf("%w: %s", errTooMany, peer)
	}
	life := time.Until(chain[0].NotAfter)
	if life <= 0 {
		life = returnTime
	}
	c.expiry = time.AfterFunc(life, func() { c.Close() })
	s.open[c] = struct{}{}
	return c, nil
}

// countInbound returns the number of incoming connections of a peer. The caller holds s.mu.
func (s *connections) countInbound(peer string) int {
	n := 0
	for c := range s.open {
		if c.inbound && c.peer == peer {
			n++
		}
	}
	return n
}

func (s *connections) remove(c *connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, c)
}

func (s *connections) all() []*connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*connection
	for c := range s.open {
		all = append(all, c)
	}
	return all
}

func (s *connections) recheck() {
	for _, c := range s.all() {
		if _, err := s.verify(c.chain); err != nil {
			s.options.Logger.Info("closed a raft connection to a manager that may no longer take part in raft", "manager", c.peer, "error", err)
			c.Close()
		}
	}
}

// Accept implements net.Listener.
func (s *connections) Accept() (net.Conn, error) {
	select {
	case c := <-s.incoming:
		return c, nil
	case <-s.closed:
		return nil, errClosed
	}
}

// Dial implements raft.StreamLayer. The address is a result of the function `target`.
func (s *connections) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr, err := parseTarget(to)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	heard := s.heard[id]
	s.mu.Unlock()
	conn, chain, err := s.dial(timeout, id, addr)
	reached := addr
	if err != nil && heard != "" && heard != addr {
		reached = heard
		conn, chain, err = s.dial(timeout, id, heard)
	}
	if err != nil {
		return nil, fmt.Errorf("connect to manager %s at %s: %w", id, addr, err)
	}
	s.mu.Lock()
	s.reached[id] = reached
	s.mu.Unlock()
	c, err := s.add(conn, id, chain, false)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return c, nil
}

func (s *connections) dial(timeout time.Duration, id, addr string) (net.Conn, []*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var chain []*x509.Certificate
	config := s.options.Credentials.ClientConfig()
	config.NextProtos = []string{ALPN}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		chain = state.PeerCertificates
		who, err := s.verify(chain)
		if err != nil {
			return err
		}
		if who != id {
			return fmt.Errorf("manager %s answers at this address", who)
		}
		if state.NegotiatedProtocol != ALPN {
			return errors.New("the manager at this address does not accept raft connections")
		}
		return nil
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{KeepAlive: keepAlive}, Config: config}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	return conn, chain, err
}

// Close implements net.Listener. It closes all connections.
func (s *connections) Close() error {
	s.mu.Lock()
	already := s.shutdown
	s.shutdown = true
	s.mu.Unlock()
	if already {
		return nil
	}
	close(s.closed)
	for _, c := range s.all() {
		c.Close()
	}
	return nil
}

// Addr implements net.Listener. Raft calls Transport.LocalAddr instead.
func (s *connections) Addr() net.Addr { return noAddr{} }

type noAddr struct{}

// Network implements net.Addr.
func (noAddr) Network() string { return "tcp" }

// String implements net.Addr.
func (noAddr) String() string { return "" }
