package imageshare

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// dialTimeout and handshakeTimeout limit how long an unreachable node delays a pull.
	dialTimeout      = 400 * time.Millisecond
	handshakeTimeout = time.Second
	// answerTimeout limits how long a node may take to find a blob.
	answerTimeout = 2 * time.Second
)

// peers are the connections to other nodes.
type peers struct {
	credentials *pki.Holder
	port        uint16
	transport   *http.Transport

	mu        sync.Mutex
	addresses map[string]string // by node
}

func newPeers(credentials *pki.Holder, port uint16) *peers {
	p := &peers{credentials: credentials, port: port, addresses: map[string]string{}}
	p.transport = &http.Transport{
		DialTLSContext: p.dial, DisableCompression: true,
		MaxIdleConnsPerHost: 8, IdleConnTimeout: 10 * time.Second, ResponseHeaderTimeout: answerTimeout, ReadBufferSize: copyBytes,
	}
	return p
}

// dial connects to a node. The host in the address is the id of the node, so that a connection is never
// reused for another node that has got the same address.
func (p *peers) dial(ctx context.Context, network, address string) (net.Conn, error) {
	node, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	address = net.JoinHostPort(p.addresses[node], strconv.Itoa(int(p.port)))
	p.mu.Unlock()
	conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	secured := tls.Client(conn, p.credentials.PeerClientConfig(node))
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secured, nil
}

// statusError means that a node has answered, but does not have the blob.
type statusError struct{ status int }

func (e *statusError) Error() string {
	return fmt.Sprintf("the node answered with status %d", e.status)
}

// open requests a blob from a node, without its first bytes. The context also ends the transfer.
func (p *peers) open(ctx context.Context, node, address, digest string, at int64) (io.ReadCloser, error) {
	p.mu.Lock()
	p.addresses[node] = address
	p.mu.Unlock()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+node+path+digest, http.NoBody)
	if err != nil {
		return nil, err
	}
	if at > 0 {
		request.Header.Set("Range", "bytes="+strconv.FormatInt(at, 10)+"-")
	}
	response, err := p.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusPartialContent {
		_ = response.Body.Close()
		return nil, &statusError{response.StatusCode}
	}
	return response.Body, nil
}

// failureOf returns what a failed request of a blob means for the managers.
func failureOf(err error) warrenv1.BlobFailure {
	if _, answered := errors.AsType[*statusError](err); answered {
		return warrenv1.BlobFailure_BLOB_FAILURE_MISSING
	}
	return warrenv1.BlobFailure_BLOB_FAILURE_UNREACHABLE
}
