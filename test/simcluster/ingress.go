package simcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/cluster/session"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// UnknownHost is the beginning of host names that do not exist in the simulated DNS, so that the CA
// issues no certificates for them.
const UnknownHost = "unknown."

// InternalCA is the content of the simulated certificate of the internal CA.
const InternalCA = "-----BEGIN CERTIFICATE-----\nc2ltdWxhdGVk\n-----END CERTIFICATE-----\n"

// certificateLife is the lifetime of simulated certificates.
const certificateLife = 90 * 24 * time.Hour

// ingress simulates warren-ingress on one node. It receives no requests. It has a certificate for
// each route with HTTPS, and the access log of each service contains one request.
type ingress struct {
	node  *Node
	facts chan struct{} // holds a request to report the node's facts

	mu         sync.Mutex
	running    bool
	configured chan struct{} // closed when the managers have sent settings
	manages    bool
	renewed    map[string]time.Time // by host
}

var _ session.Ingress = (*ingress)(nil)

func newIngress(n *Node) *ingress {
	return &ingress{node: n, facts: make(chan struct{}, 1), configured: make(chan struct{}), renewed: map[string]time.Time{}}
}

// StartIngress starts the simulated warren-ingress of the node. It returns when the node has
// received the settings for web requests from the managers, and when the internal CA exists.
func (n *Node) StartIngress(ctx context.Context) error {
	n.ingress.mu.Lock()
	n.ingress.running = true
	n.ingress.mu.Unlock()
	notify(n.ingress.facts)
	select {
	case <-n.ingress.configured:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !n.ingress.managesCertificates() {
		return nil
	}
	return n.shared.Put(ctx, &warrenv1.PutSharedFileRequest{Name: "internal/ca.crt", Content: []byte(InternalCA)})
}

// version returns the version of warren-ingress, or "" if it does not run.
func (i *ingress) version() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.running {
		return "1.2.3"
	}
	return ""
}

func (i *ingress) managesCertificates() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.manages
}

// Receive implements session.Ingress.
func (i *ingress) Receive(m *warrenv1.SharedFiles) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if m.GetSettings() == nil {
		return
	}
	i.manages = m.GetSettings().GetManagesCertificates()
	select {
	case <-i.configured:
	default:
		close(i.configured)
	}
}

// Configure implements session.Ingress.
func (i *ingress) Configure(warrenv1.SecretsOnNodes) {}

// Certificates implements session.Ingress.
func (i *ingress) Certificates() ([]*warrenv1.CertificateState, error) {
	var all []*warrenv1.CertificateState
	for _, host := range i.node.network.securedHosts() {
		all = append(all, i.certificate(host))
	}
	return all, nil
}

func (i *ingress) certificate(host string) *warrenv1.CertificateState {
	i.mu.Lock()
	defer i.mu.Unlock()
	if strings.HasPrefix(host, UnknownHost) {
		return &warrenv1.CertificateState{Host: host, RetryAt: timestamppb.New(time.Now().Add(time.Hour)), Problem: &warrenv1.Reason{
			Code: warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_DNS, Text: "NXDOMAIN",
			Details: &warrenv1.Reason_Certificate{Certificate: &warrenv1.CertificateReason{Host: host}},
		}}
	}
	if i.renewed[host].IsZero() {
		i.renewed[host] = time.Now()
	}
	return &warrenv1.CertificateState{Host: host, Issuer: "Simulated CA", ExpiresAt: timestamppb.New(i.renewed[host].Add(certificateLife))}
}

// Renew implements session.Ingress.
func (i *ingress) Renew(_ context.Context, host string, _ bool) (*warrenv1.CertificateState, error) {
	switch {
	case !i.managesCertificates():
		return nil, errors.New("another node manages the certificates")
	case strings.HasPrefix(host, UnknownHost):
		return nil, errors.New("DNS problem: NXDOMAIN")
	}
	i.mu.Lock()
	i.renewed[host] = time.Now()
	i.mu.Unlock()
	return i.certificate(host), nil
}

// ReadAccess implements session.Ingress.
func (i *ingress) ReadAccess(ctx context.Context, service string, selection *warrenv1.LogSelection, emit func(lines []*warrenv1.LogLine, caughtUp bool) error) error {
	line := fmt.Sprintf(`{"client":"192.0.2.1","method":"GET","uri":"/","status":200,"node":%q}`, i.node.hostname)
	lines := []*warrenv1.LogLine{{Time: timestamppb.Now(), Stream: warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, Line: []byte(line)}}
	if !i.node.network.hasRoutes(service) {
		lines = nil
	}
	if err := emit(lines, true); err != nil || !selection.GetFollow() {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// securedHosts returns the host names of all routes with HTTPS.
func (n *network) securedHosts() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var hosts []string
	for _, routes := range n.routes {
		for _, r := range routes {
			if r.GetScheme() != warrenv1.RouteScheme_ROUTE_SCHEME_HTTP {
				hosts = append(hosts, r.GetHost())
			}
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func (n *network) hasRoutes(service string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.routes[service]) > 0
}

func (n *network) routedServices() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.routes))
}
