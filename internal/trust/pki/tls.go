package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// These errors are the reasons to refuse a certificate.
var (
	// ErrForeign means that the certificate was not issued by a CA of this cluster.
	ErrForeign = errors.New("the certificate was not issued by this cluster's CA")
	// ErrExpired means that the certificate has expired.
	ErrExpired = errors.New("the certificate has expired")
	// ErrPinned means that a joining machine has connected to a server whose certificate was not
	// issued by the CA in the join token.
	ErrPinned = fmt.Errorf("%w: the join token belongs to another cluster, or is older than the cluster's CA, or another server answers at this address: "+
		"check the address, and get a new token with `warrenctl cluster join-token worker` (or manager) on a manager's machine", ErrForeign)
	// ErrNotYetValid means that the certificate will become valid only later. So one of the two
	// clocks is wrong.
	ErrNotYetValid = errors.New("the certificate is not valid yet")
)

// Holder holds the current credentials of a member. Its TLS configurations use the current
// credentials for each new connection. When the credentials are replaced, open connections continue
// with the old ones.
type Holder struct {
	mu      sync.Mutex
	current *Credentials
	changed chan struct{} // closed at the next change
}

// NewHolder returns a holder that contains the credentials c. c is nil if the machine has no
// credentials yet.
func NewHolder(c *Credentials) *Holder {
	return &Holder{current: c, changed: make(chan struct{})}
}

// Get returns the current credentials, or nil if there are none yet.
func (h *Holder) Get() *Credentials {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.current
}

// Set replaces the current credentials.
func (h *Holder) Set(c *Credentials) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.current = c
	close(h.changed)
	h.changed = make(chan struct{})
}

// Changed returns a channel that is closed at the next call of Set.
func (h *Holder) Changed() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changed
}

// PeerError is the error of a TLS handshake in which the client refused the server's certificate.
// Its text contains the reason and what to do.
type PeerError struct{ err error }

func (e *PeerError) Error() string { return e.err.Error() }

// Unwrap returns the reason why the certificate was refused, such as ErrForeign or ErrExpired.
func (e *PeerError) Unwrap() error { return e.err }

func refusedPeer(err error) error {
	if err == nil {
		return nil
	}
	return &PeerError{err}
}

// ErrNone means that this machine has no credentials yet, because it has not joined a cluster.
var ErrNone = errors.New("this machine is not a member of a cluster yet")

// ServerConfig returns the TLS configuration of a server that uses the current credentials.
//
// The handshake accepts any client certificate, and also clients without a certificate. Verify
// checks the certificate later, because then the server can still send the client an explanation.
// After a failed handshake it could not.
//
// TLS sessions are never resumed. Otherwise a new connection would still use the client's first
// certificate, even if the client has renewed it, and the client would not have to prove that it
// has the private key.
func (h *Holder) ServerConfig() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		ClientAuth:             tls.RequestClientCert,
		SessionTicketsDisabled: true,
		NextProtos:             []string{"h2", "http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			c := h.Get()
			if c == nil {
				return nil, ErrNone
			}
			return &c.tls, nil
		},
	}
}

// ClientConfig returns the TLS configuration of a member that connects to managers of its cluster.
// The server must have a manager's certificate of this cluster. The address and the host name of
// the server do not matter.
func (h *Holder) ClientConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2", "http/1.1"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			c := h.Get()
			if c == nil {
				return nil, ErrNone
			}
			return &c.tls, nil
		},
		// Go's own check would compare the host name. This is not useful here, because managers
		// change their addresses and are reached through forwarded ports. VerifyConnection checks
		// the chain and the role instead, even if a session is resumed.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			c := h.Get()
			if c == nil {
				return ErrNone
			}
			return refusedPeer(c.verifyManager(s.PeerCertificates, time.Now()))
		},
	}
}

func (c *Credentials) verifyManager(chain []*x509.Certificate, now time.Time) error {
	who, err := c.Verify(chain, now)
	if err != nil {
		return fmt.Errorf("the server at this address is not a manager of this cluster: %w%s", err, answered(err, c.Identity().Role))
	}
	if who.Role != warrenv1.Role_ROLE_MANAGER {
		return fmt.Errorf("the server at this address is not a manager but %s %s: check the address", RoleName(who.Role), who.Name)
	}
	return nil
}

// answered returns advice for a client that has refused a server's certificate. The advice depends on
// the client's role.
func answered(why error, role warrenv1.Role) string {
	switch {
	case errors.Is(why, ErrForeign) && IsUser(role):
		return ": check the address; if the cluster's CA was replaced, a user needs a new context from an administrator"
	case errors.Is(why, ErrForeign):
		return ": check the address; a machine that was away while the cluster's CA was replaced must leave " +
			"(`warrenctl cluster leave --all --force`) and join again"
	case errors.Is(why, ErrExpired):
		return ": set this machine's clock if it is wrong; else see the manager's log for why it did not renew its certificate"
	}
	return ""
}

// Verify checks that a certificate belongs to a member of the cluster, and returns the member's
// identity. `chain` contains the certificates that the member has sent, its own certificate first.
// Verify fails with ErrForeign, ErrExpired or ErrNotYetValid. With ErrExpired, it also returns the
// identity.
func (c *Credentials) Verify(chain []*x509.Certificate, now time.Time) (Identity, error) {
	who, _, err := c.VerifyIssuer(chain, now)
	return who, err
}

// VerifyIssuer is like Verify. Without an error, it also returns the result of Issuer, usually without
// verifying another signature.
func (c *Credentials) VerifyIssuer(chain []*x509.Certificate, now time.Time) (who Identity, issuer string, err error) {
	if len(chain) == 0 {
		return Identity{}, "", fmt.Errorf("%w: the other side sent no certificate", ErrForeign)
	}
	leaf := chain[0]
	// First check only who issued the certificate, at a time when the certificate was valid.
	// Otherwise an expired certificate of another cluster would be reported as expired, and not as
	// foreign.
	paths, err := leaf.Verify(x509.VerifyOptions{
		Roots: c.pool, Intermediates: c.between(chain), CurrentTime: times.Later(leaf.NotBefore, times.Earlier(now, leaf.NotAfter)),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		return Identity{}, "", fmt.Errorf("%w: %w", ErrForeign, err)
	}
	if who, err = c.member(leaf, now); err != nil {
		return who, "", err
	}
	if path := paths[0]; len(path) == 2 { // a trusted CA has signed the certificate itself
		return who, Digest(path[1]), nil
	}
	return who, c.Issuer(leaf, chain[1:]...), nil
}

// member returns the identity in a certificate whose signature is valid. Its errors are those of Verify.
func (c *Credentials) member(leaf *x509.Certificate, now time.Time) (Identity, error) {
	who, err := IdentityOf(leaf)
	if err != nil {
		return Identity{}, fmt.Errorf("%w: %w", ErrForeign, err)
	}
	if who.Cluster != c.identity.Cluster {
		return Identity{}, fmt.Errorf("%w: it belongs to cluster %s", ErrForeign, who.Cluster)
	}
	if now.After(leaf.NotAfter) {
		return who, fmt.Errorf("%w: it was valid until %s, and the time here is %s", ErrExpired, leaf.NotAfter.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	if now.Before(leaf.NotBefore) {
		return Identity{}, fmt.Errorf("%w: it is valid from %s, and the time here is %s: set the clocks (NTP)", ErrNotYetValid, leaf.NotBefore.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return who, nil
}

// maxBetween limits how many certificates of a peer are used in addition to its own certificate. A
// peer sends the certificate of its CA and, while the CA is being replaced, the bridge certificate
// and the certificate of the other CA.
const maxBetween = 3

// This function returns the certificates of a chain that can link the peer's own certificate to a
// trusted CA, such as the bridge certificate.
func (c *Credentials) between(chain []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, other := range along(chain) {
		// A trusted CA adds no path, and Go would verify the signature once more for it.
		if !slices.ContainsFunc(c.roots, other.Equal) {
			pool.AddCert(other)
		}
	}
	return pool
}

// This function returns the certificates that a peer has sent after its own certificate, at most
// maxBetween.
func along(chain []*x509.Certificate) []*x509.Certificate {
	return chain[1:min(len(chain), 1+maxBetween)]
}

// PinnedConfig returns the TLS configuration of a machine that is joining a cluster. The machine
// knows only the digest of the cluster's CA, from its join token. The server must have a manager's
// certificate that was issued by this CA.
func PinnedConfig(digest string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2", "http/1.1"},
		// VerifyConnection verifies the server instead of Go's own check, for the reasons given in
		// ClientConfig.
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			return refusedPeer(verifyPinned(s.PeerCertificates, digest, time.Now()))
		},
	}
}

// ManagersConfig returns the TLS configuration of a program that has no certificate, and connects
// to the managers of a cluster. `roots` contains the cluster's CAs, in DER. The configuration
// trusts none that cannot be parsed.
func ManagersConfig(roots [][]byte) *tls.Config {
	pool := x509.NewCertPool()
	for _, der := range roots {
		if root, err := parseRoot(der); err == nil {
			pool.AddCert(root)
		}
	}
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // see ClientConfig
		VerifyConnection: func(s tls.ConnectionState) error {
			who, err := IdentityOf(s.PeerCertificates[0])
			if err != nil {
				return refusedPeer(fmt.Errorf("%w: %w", ErrForeign, err))
			}
			c := &Credentials{identity: Identity{Cluster: who.Cluster}, pool: pool}
			return refusedPeer(c.verifyManager(s.PeerCertificates, time.Now()))
		},
	}
}

func verifyPinned(chain []*x509.Certificate, digest string, now time.Time) error {
	if len(chain) == 0 {
		return fmt.Errorf("%w: the other side sent no certificate", ErrForeign)
	}
	for _, ca := range along(chain) {
		if Digest(ca) != digest || !ca.IsCA {
			continue
		}
		who, err := IdentityOf(chain[0])
		if err != nil {
			return fmt.Errorf("%w: %w", ErrForeign, err)
		}
		c := &Credentials{identity: Identity{Cluster: who.Cluster}, roots: []*x509.Certificate{ca}, pool: x509.NewCertPool()}
		c.pool.AddCert(ca)
		return c.verifyManager(chain, now)
	}
	return ErrPinned
}
