package certificates

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Options configures a Manager.
type Options struct {
	// Write stores a file for all nodes with warren-ingress, or removes it. It returns when the
	// managers have done so.
	Write func(ctx context.Context, name string, content []byte, remove bool) error
	// Report is called with all certificates whose state has changed, while this node manages the
	// certificates. After a full update, it is called with all certificates.
	Report func([]*warrenv1.CertificateState)
	// DNSHook is the path of a program that creates and removes DNS records, so that a CA issues
	// wildcard certificates. Empty: none.
	DNSHook string
	Logger  *slog.Logger
}

// Manager has the certificates of all hosts. It is safe for concurrent use.
type Manager struct {
	options Options
	// challengeTypes are the checks of a CA that the nodes answer themselves.
	challengeTypes []string
	// resolvers are the DNS servers that are asked for the record of a wildcard host. Nil: those of
	// the system, and then those of the domain.
	resolvers []string
	waiting   chan struct{} // has one element for each request that waits for a challenge
	renewals  chan *renewal // from Renew to Run
	wake      chan struct{} // tells Run that the hosts, the settings or the certificates have changed

	// hosts has the certificates for handshakes. The map is never changed, only replaced.
	hosts atomic.Pointer[map[string]*host]

	mu       sync.Mutex // protects the fields below
	current  content
	incoming *content // the full update of which only some messages have arrived
	settings *warrenv1.IngressSettings
	full     int           // the number of full updates
	changed  chan struct{} // closed when a shared file has changed
}

// content is what an IngressUpdate describes, as far as certificates depend on it.
type content struct {
	services map[string][]need // by the id of the service
	files    map[string][]byte // the shared files by name
}

func newContent() content {
	return content{services: map[string][]need{}, files: map[string][]byte{}}
}

// maxWaiting limits how many requests wait for a challenge that this node does not have yet. Anyone
// can send such requests.
const maxWaiting = 256

// New returns a manager without certificates.
func New(o Options) *Manager {
	m := &Manager{
		options:        o,
		challengeTypes: []string{acme.ChallengeTypeHTTP01, acme.ChallengeTypeTLSALPN01},
		waiting:        make(chan struct{}, maxWaiting),
		renewals:       make(chan *renewal),
		wake:           make(chan struct{}, 1),
		current:        newContent(),
		changed:        make(chan struct{}),
	}
	m.hosts.Store(&map[string]*host{})
	return m
}

// Apply applies an update of the agent. New handshakes use the update when Apply returns. If a full
// update consists of several messages, they use it after the last message.
func (m *Manager) Apply(u *warrenv1.IngressUpdate) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if u.GetFull() {
		incoming := newContent()
		m.incoming = &incoming
	}
	target := &m.current
	if m.incoming != nil {
		target = m.incoming
	}
	hostsChanged, filesChanged := target.apply(u)
	if u.GetSettings() != nil {
		m.settings = u.GetSettings()
		hostsChanged = true
	}
	if m.incoming != nil {
		if u.GetMore() {
			return
		}
		m.current, m.incoming = *m.incoming, nil
		m.full++
		hostsChanged, filesChanged = true, true
	}
	m.publish(hostsChanged, filesChanged)
}

// apply reports whether any file has changed, and whether certificates of hosts may have changed or
// can be obtained now.
func (c *content) apply(u *warrenv1.IngressUpdate) (hosts, files bool) {
	for _, id := range u.GetRemovedServices() {
		hosts = hosts || len(c.services[id]) > 0
		delete(c.services, id)
	}
	for _, s := range u.GetServices() {
		// Most updates change only the tasks of a service.
		if needs := needsOf(s.GetRoutes()); !slices.Equal(needs, c.services[s.GetServiceId()]) {
			c.services[s.GetServiceId()] = needs
			hosts = true
		}
	}
	for _, name := range u.GetRemovedFiles() {
		delete(c.files, name)
		hosts, files = hosts || affectsJobs(name), true
	}
	for _, f := range u.GetFiles() {
		c.files[f.GetName()] = f.GetContent()
		hosts, files = hosts || affectsJobs(f.GetName()), true
	}
	return hosts, files
}

// publish makes changes of m.current visible. m.mu must be locked.
func (m *Manager) publish(hostsChanged, filesChanged bool) {
	if hostsChanged {
		hosts := m.current.hosts(m.settings.GetAcme().GetDirectory(), *m.hosts.Load())
		m.hosts.Store(&hosts)
		select {
		case m.wake <- struct{}{}:
		default: // Run has not yet handled the last change
		}
	}
	if filesChanged {
		close(m.changed)
		m.changed = make(chan struct{})
	}
}

func (m *Manager) keyGeneration() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.settings.GetKeyGeneration()
}

// file returns the content of a shared file, or nil.
func (m *Manager) file(name string) []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.current.files[name]
}

// writeError is an error of Options.Write.
type writeError struct {
	name string
	err  error
}

func (e *writeError) Error() string {
	return fmt.Sprintf("write the shared file %s: %v", e.name, e.err)
}

func (e *writeError) Unwrap() error { return e.err }

// write stores a file for all nodes and then on this node. If the managers refuse the file, this
// node keeps the one that it has.
func (m *Manager) write(ctx context.Context, name string, data []byte) error {
	if err := m.options.Write(ctx, name, data, false); err != nil {
		return &writeError{name, err}
	}
	m.put(name, data)
	return nil
}

// remove deletes a file on this node and on all nodes.
func (m *Manager) remove(ctx context.Context, name string) error {
	m.put(name, nil)
	if err := m.options.Write(ctx, name, nil, true); err != nil {
		return &writeError{name, err}
	}
	return nil
}

// put changes a file on this node only. It removes the file if `data` is nil.
func (m *Manager) put(name string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if data == nil {
		delete(m.current.files, name)
	} else {
		m.current.files[name] = data
	}
	m.publish(hasCertificate(name), true)
}

// GetCertificate returns the certificate for a TLS handshake. It never waits for the network,
// except if a CA checks the host name (TLS-ALPN-01, RFC 8737). It returns nil without an error if
// no route has the host name. crypto/tls then tells the client that the name is not recognized, and
// not that the server has an internal error.
func (m *Manager) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == acmeProtocol {
		return m.challengeCertificate(hello)
	}
	name := strings.ToLower(hello.ServerName)
	if name == "" && hello.Conn != nil { // clients send no name if they connect to an IP address
		name, _, _ = net.SplitHostPort(hello.Conn.LocalAddr().String())
	}
	hosts := *m.hosts.Load()
	if hello.ServerName == "" && hosts[name] == nil {
		name = cmp.Or(onlyAddress(hosts), name)
	}
	if h := hosts[name]; h != nil && h.certificate != nil {
		return h.certificate, nil
	}
	if _, domain, ok := strings.Cut(name, "."); ok {
		if h := hosts["*."+domain]; h != nil && h.certificate != nil {
			return h.certificate, nil
		}
	}
	if hosts[name] != nil {
		return nil, fmt.Errorf("%s has no certificate yet", name)
	}
	return nil, nil
}

// onlyAddress returns the host that is an IP address, if there is exactly one. Machines behind a
// NAT do not know to which public address a client has connected.
func onlyAddress(hosts map[string]*host) (only string) {
	for name := range hosts {
		if isAddress(name) {
			if only != "" {
				return ""
			}
			only = name
		}
	}
	return only
}

// Lifetime returns how long the certificate of a host is valid in total, or 0 if the host has none.
func (m *Manager) Lifetime(name string) time.Duration {
	h := (*m.hosts.Load())[name]
	if h == nil || h.certificate == nil {
		return 0
	}
	return h.certificate.Leaf.NotAfter.Sub(h.certificate.Leaf.NotBefore)
}

// renewal is a call of Renew.
type renewal struct {
	ctx    context.Context
	host   string
	revoke bool
	done   chan renewed // has space for the result
}

type renewed struct {
	state *warrenv1.CertificateState
	err   error
}

// Renew replaces the certificate of a host by a new one with a new key. It first revokes the old
// certificate if `revoke` is set. It returns when this node uses the new certificate and the
// managers have stored it. Only the node that manages the certificates can do this.
func (m *Manager) Renew(ctx context.Context, host string, revoke bool) (*warrenv1.CertificateState, error) {
	r := &renewal{ctx: ctx, host: strings.ToLower(host), revoke: revoke, done: make(chan renewed, 1)}
	select {
	case m.renewals <- r:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case result := <-r.done:
		return result.state, result.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// errNotManaging is the answer to Renew on all nodes but one.
var errNotManaging = errors.New("another node manages the certificates now; try again")

// view contains the data from the latest updates that Run needs.
type view struct {
	managing bool
	settings *warrenv1.IngressSettings
	full     int
	hosts    map[string]*host
	eabKey   []byte // see specs.EABKeyFile
	root     []byte // the key identifier of the internal CA, or nil if there is none
}

func (m *Manager) view() view {
	m.mu.Lock()
	defer m.mu.Unlock()
	return view{m.settings.GetManagesCertificates(), m.settings, m.full, *m.hosts.Load(), m.current.files[specs.EABKeyFile], rootID(m.current.files[rootFile])}
}

// leftovers returns the names of files that no host needs any more: answers for checks of a CA, and
// certificates that have expired or whose keys others may know. Other certificates are kept for a
// route that is created again, because CAs limit how many certificates they issue. Some of them are
// removed only if the space for files runs out.
func (m *Manager) leftovers(now time.Time) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	needed := map[string]bool{}
	for name := range *m.hosts.Load() {
		needed[certificateFile(name)], needed[challengeFile(name)] = true, true
	}
	var names []string
	var unused []unusedCertificate
	for _, name := range slices.Sorted(maps.Keys(m.current.files)) {
		switch {
		case needed[name]:
		case strings.HasPrefix(name, challengeFolder):
			names = append(names, name)
		case strings.HasPrefix(name, certificateFolder):
			if i, err := parseIssued(m.current.files[name]); err != nil || now.After(i.pair.Leaf.NotAfter) || i.outdated(m.settings.GetKeyGeneration(), rootID(m.current.files[rootFile])) {
				names = append(names, name)
			} else {
				unused = append(unused, unusedCertificate{name, len(m.current.files[name]), i.pair.Leaf.NotAfter})
			}
		}
	}
	used := m.current.space()
	for _, name := range names {
		used.files--
		used.bytes -= len(m.current.files[name])
	}
	return append(names, surplus(unused, used)...)
}
