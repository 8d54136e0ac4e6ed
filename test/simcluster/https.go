package simcluster

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/trust/pki"
)

// HTTPS returns a client that finds the manager under every host name. It uses other servers only at
// 127.0.0.1. If `credentials` is nil, the client has no certificate.
func (c *Cluster) HTTPS(t testing.TB, credentials *pki.Credentials) *http.Client {
	config := &tls.Config{InsecureSkipVerify: true} // browsers do not know the CA of the cluster either
	if credentials != nil {
		config = pki.NewHolder(credentials).ClientConfig()
	}
	transport := &http.Transport{
		TLSClientConfig: config, ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			if !strings.HasPrefix(address, "127.0.0.1:") {
				address = c.addr
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// Credentials returns the certificate and the key of the node's agent.
func (n *Node) Credentials() *pki.Credentials { return n.membership.Holder().Get() }
