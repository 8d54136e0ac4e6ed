package forward

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
)

const (
	// dialTimeout limits the wait for a leader whose machine does not answer, and for the TLS
	// handshake.
	dialTimeout = 2 * time.Second
	// pingAfter is how long the leader may be silent before this manager pings it. pingTimeout
	// limits how long the leader may take to answer the ping. After this time, all streams to the
	// leader end. A leader under full load has taken more than a second to answer, and must not
	// lose its streams. If another leader is elected, the streams end earlier.
	pingAfter   = time.Second
	pingTimeout = 3 * time.Second
	// maxDials limits how many connections are opened at the same time. All calls share the first
	// connection that is ready. Without the limit, a thousand simultaneous calls would cause a
	// thousand handshakes.
	maxDials = 4
	// idleTimeout is how long a connection may be unused before it is closed. This also closes the
	// connections to an earlier address of the leader, or with an earlier certificate.
	idleTimeout = time.Minute
)

// connection is a pool of connections to the leader. All of them use the same address and the same
// certificate.
type connection struct {
	id, addr    string
	credentials *pki.Credentials
	transport   *http.Transport
}

func newConnection(to Leader, holder *pki.Holder, mine *pki.Credentials, pingTimeout time.Duration) *connection {
	t := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig:     managerConfig(holder, to.ID),
		TLSHandshakeTimeout: dialTimeout,
		Protocols:           new(http.Protocols),
		HTTP2:               &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
		IdleConnTimeout:     idleTimeout,
		MaxConnsPerHost:     maxDials,
		DisableCompression:  true, // the caller and the leader agree on compression
	}
	t.Protocols.SetHTTP2(true)
	return &connection{to.ID, to.Addr, mine, t}
}

// managerConfig returns a TLS configuration that accepts only the manager with this id as the
// server.
func managerConfig(holder *pki.Holder, id string) *tls.Config {
	config := holder.ClientConfig()
	verifyManager := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if err := verifyManager(s); err != nil {
			return err
		}
		who, err := pki.IdentityOf(s.PeerCertificates[0])
		if err != nil {
			return err
		}
		if who.Name != id {
			return fmt.Errorf("manager %s answered instead of manager %s", who.Name, id)
		}
		return nil
	}
	return config
}

// usable reports whether the connection is to this leader and uses these credentials.
func (c *connection) usable(to Leader, mine *pki.Credentials) bool {
	return c.id == to.ID && c.addr == to.Addr && c.credentials == mine
}

// retire closes the connections that no call uses. The other connections are closed when they have
// been unused for idleTimeout.
func (c *connection) retire() { c.transport.CloseIdleConnections() }
