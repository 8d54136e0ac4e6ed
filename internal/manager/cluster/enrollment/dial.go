package enrollment

import (
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/manager/transport/listener"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// dialTimeout limits the wait for an address that drops packets. handshakeTimeout limits the
	// wait for an address that accepts a connection and sends nothing.
	dialTimeout      = 3 * time.Second
	handshakeTimeout = 3 * time.Second
)

// dial returns a client for the manager at an address, and a function that closes its connections.
func dial(addr string, config *tls.Config) (client warrenv1connect.MembershipServiceClient, closeClient func()) {
	connection, closeClient := connectTo(addr, config)
	return warrenv1connect.NewMembershipServiceClient(connection), closeClient
}

// connectTo is like dial, but for all calls of the API.
func connectTo(addr string, config *tls.Config, options ...connecthttp.Option) (client *connect.Client, closeClient func()) {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	transport := &http.Transport{
		Protocols:           protocols,
		HTTP2:               &http.HTTP2Config{SendPingTimeout: listener.PingAfter, PingTimeout: listener.PingAfter},
		TLSClientConfig:     config,
		TLSHandshakeTimeout: handshakeTimeout,
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
	}
	return rpc.NewClient(&http.Client{Transport: transport}, "https://"+addr, options...), transport.CloseIdleConnections
}
