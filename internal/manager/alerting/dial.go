package alerting

import (
	"context"
	"io"
	"net"

	"github.com/cuemby/warren/internal/inputlimit"
)

// maxSMTPBytes limits what an SMTP server sends during one session. The library has no limit.
const maxSMTPBytes = 1 << 20

// dialSMTP connects to an SMTP server without TLS. The library cannot use it for servers that start
// with TLS: it would take the connection for unencrypted, and refuse to send a password.
func dialSMTP(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return limitedConn{conn, inputlimit.Reader(conn, "the answer of the SMTP server", maxSMTPBytes)}, nil
}

type limitedConn struct {
	net.Conn
	limited io.Reader
}

// Read implements io.Reader.
func (c limitedConn) Read(p []byte) (int, error) { return c.limited.Read(p) }
