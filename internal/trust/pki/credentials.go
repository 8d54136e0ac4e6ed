package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"time"
)

// Credentials are a member's key and certificate, and the CAs that it trusts. They are immutable: a
// renewal creates new credentials.
type Credentials struct {
	identity    Identity
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	roots       []*x509.Certificate
	issuers     []*x509.Certificate // those of the roots that have signed the certificate
	bridge      []byte              // DER; only set while the CA is being replaced
	pool        *x509.CertPool
	tls         tls.Certificate
}

// maxRoots limits how many CAs a member can trust at the same time. Normally a member trusts one
// CA, or two while the cluster's CA is being replaced.
const maxRoots = 8

// New creates credentials from a private key, its certificate and the certificates of the trusted
// CAs, all certificates in DER. While the cluster's CA is being replaced, there is also a bridge
// certificate (see CA.Bridge), which the member sends together with its own certificate. New fails
// if these parts do not belong together.
func New(key *ecdsa.PrivateKey, certificate []byte, roots [][]byte, bridge []byte) (*Credentials, error) {
	c := &Credentials{key: key, bridge: bridge, pool: x509.NewCertPool()}
	var err error
	if c.certificate, err = x509.ParseCertificate(certificate); err != nil {
		return nil, fmt.Errorf("read the certificate: %w", err)
	}
	if public, ok := c.certificate.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(&key.PublicKey) {
		return nil, errors.New("the certificate is for another key")
	}
	if c.identity, err = IdentityOf(c.certificate); err != nil {
		return nil, err
	}
	if len(roots) == 0 || len(roots) > maxRoots {
		return nil, fmt.Errorf("found %d CA certificates with the certificate, expected 1 to %d", len(roots), maxRoots)
	}
	for _, der := range roots {
		root, err := parseRoot(der)
		if err != nil {
			return nil, err
		}
		c.roots = append(c.roots, root)
		c.pool.AddCert(root)
		if c.certificate.CheckSignatureFrom(root) == nil {
			c.issuers = append(c.issuers, root)
		}
	}
	if len(c.issuers) == 0 {
		return nil, errors.New("the certificate was not issued by any of the CAs that come with it")
	}
	if err := c.checkBridge(); err != nil {
		return nil, err
	}
	c.tls = tls.Certificate{Certificate: c.chain(), PrivateKey: key, Leaf: c.certificate}
	return c, nil
}

// parseRoot parses a CA certificate. It refuses a certificate that does not belong to a CA, because
// package x509 would trust every certificate in a pool of roots as a CA.
func parseRoot(der []byte) (*x509.Certificate, error) {
	root, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read a CA certificate: %w", err)
	}
	if !root.BasicConstraintsValid || !root.IsCA {
		return nil, errors.New("a certificate in the list of trusted CAs does not belong to a CA")
	}
	return root, nil
}

// checkBridge returns an error if the bridge certificate cannot be parsed, or if none of the
// trusted CAs signed it. Without this check, a peer that cannot parse the bridge would close the
// connection.
func (c *Credentials) checkBridge() error {
	if len(c.bridge) == 0 {
		c.bridge = nil
		return nil
	}
	bridge, err := x509.ParseCertificate(c.bridge)
	if err != nil {
		return fmt.Errorf("read the bridge between two CAs: %w", err)
	}
	if !bridge.IsCA || !slices.ContainsFunc(c.roots, func(root *x509.Certificate) bool { return bridge.CheckSignatureFrom(root) == nil }) {
		return errors.New("the bridge certificate was not signed by any of the trusted CAs")
	}
	return nil
}

// chain returns the certificates that the member sends to its peers: its own, then the certificate
// of its CA, which a joining machine compares with its join token. While the cluster's CA is being
// replaced, two more certificates follow: the bridge certificate, with which the old CA confirms
// the new CA's key (see CA.Bridge), and the certificate of the other CA. Some peers need them to
// verify a certificate from the new CA: peers that trust only the old CA, and machines that join
// with a token of the old CA.
func (c *Credentials) chain() [][]byte {
	chain := [][]byte{c.certificate.Raw}
	var others [][]byte
	for _, root := range c.roots {
		if slices.Contains(c.issuers, root) {
			chain = append(chain, root.Raw)
		} else {
			others = append(others, root.Raw)
		}
	}
	if c.bridge == nil {
		return chain
	}
	chain = append(append(chain, c.bridge), others...)
	return chain[:min(len(chain), 1+maxBetween)]
}

// Trusting returns new credentials with the same key and the same certificate, but with other
// trusted CAs. It fails if none of these CAs issued the certificate.
func (c *Credentials) Trusting(roots [][]byte, bridge []byte) (*Credentials, error) {
	return New(c.key, c.certificate.Raw, roots, bridge)
}

// Trusts reports whether the credentials contain exactly this list of trusted CAs (DER), in the
// same order, and this bridge certificate.
func (c *Credentials) Trusts(roots [][]byte, bridge []byte) bool {
	return bytes.Equal(c.bridge, bridge) &&
		slices.EqualFunc(c.roots, roots, func(mine *x509.Certificate, der []byte) bool { return bytes.Equal(mine.Raw, der) })
}

// Ahead reports whether the credentials already contain newer CAs than the list `roots`. The list
// is then outdated, because it comes from a manager that has not received the latest changes. The
// member must ignore this list. Otherwise, it would trust only an old CA, and could no longer
// connect to the other members. Ahead compares when the CAs become valid: each CA becomes valid
// later than the CA that it replaces (see CA.Successor). If both lists contain the same newest CA,
// the shorter list is the newer one, because the old CA is removed when its replacement is
// complete.
func (c *Credentials) Ahead(roots [][]byte) bool {
	if len(roots) == 0 {
		return true
	}
	if bytes.Equal(c.roots[0].Raw, roots[0]) {
		return len(c.roots) < len(roots)
	}
	issuing, err := x509.ParseCertificate(roots[0])
	return err == nil && c.roots[0].NotBefore.After(issuing.NotBefore)
}

// Key returns the member's private key. When the member renews its certificate, it signs the
// request with this key to prove that the name in the certificate belongs to it.
func (c *Credentials) Key() *ecdsa.PrivateKey { return c.key }

// Issuer returns the Digest of the CA that issued the certificate cert, or "" if this CA is
// unknown. The list `along` contains the other certificates that the peer has sent. Issuer needs
// this list while the CA is being replaced: if this member trusts only the old CA, it finds the new
// CA's certificate only there. Issuer accepts only CA certificates that are signed with their own
// key. This excludes the bridge certificate, which has the new CA's key but another digest.
func (c *Credentials) Issuer(cert *x509.Certificate, along ...*x509.Certificate) string {
	if cert == c.certificate {
		return Digest(c.issuers[0])
	}
	for _, root := range c.roots {
		if cert.CheckSignatureFrom(root) == nil {
			return Digest(root)
		}
	}
	for _, ca := range along[:min(len(along), maxBetween)] {
		if ca.IsCA && ca.CheckSignatureFrom(ca) == nil && cert.CheckSignatureFrom(ca) == nil {
			return Digest(ca)
		}
	}
	return ""
}

// Current reports whether the member's certificate was issued by the current CA, which is the first
// of the trusted CAs.
func (c *Credentials) Current() bool { return c.IssuedBy(c.roots[0].Raw) }

// IssuedBy reports whether the CA with the certificate ca (in DER) issued the member's certificate.
// It verifies no signature if the member trusts this CA, because managers call it after each change
// of the state.
func (c *Credentials) IssuedBy(ca []byte) bool {
	isCA := func(root *x509.Certificate) bool { return bytes.Equal(root.Raw, ca) }
	if slices.ContainsFunc(c.roots, isCA) {
		return slices.ContainsFunc(c.issuers, isCA)
	}
	parsed, err := x509.ParseCertificate(ca)
	return err == nil && c.certificate.CheckSignatureFrom(parsed) == nil
}

// Certificate returns the member's certificate.
func (c *Credentials) Certificate() *x509.Certificate { return c.certificate }

// Identity returns the identity in the certificate.
func (c *Credentials) Identity() Identity { return c.identity }

// Roots returns the certificates of the trusted CAs.
func (c *Credentials) Roots() []*x509.Certificate { return c.roots }

// NotAfter returns the time at which the certificate expires.
func (c *Credentials) NotAfter() time.Time { return c.certificate.NotAfter }

// IssuedAt returns the time at which the member's certificate was created. The certificate is valid
// from an hour earlier, for members whose clocks are behind.
func (c *Credentials) IssuedAt() time.Time { return IssuedAt(c.certificate) }

// RenewAt returns a random time at which to renew the certificate, after 50 % to 80 % of its
// lifetime. Members that joined together therefore renew at different times, and there is time to
// retry after a failure. Every call returns another time, so call RenewAt once for each
// certificate.
func (c *Credentials) RenewAt() time.Time {
	issued := IssuedAt(c.certificate)
	life := c.certificate.NotAfter.Sub(issued)
	if life < time.Second {
		return issued // too short to choose a time
	}
	return issued.Add(life/2 + rand.N(life*3/10))
}

// These are the types of the PEM blocks in a credentials file.
const (
	pemKey         = "PRIVATE KEY"
	pemCertificate = "CERTIFICATE"
	pemBridge      = "WARREN BRIDGE CERTIFICATE"
)

// maxFileBytes limits the size of a credentials file. The file contains a key, a certificate, and
// one CA certificate, or two while the CA is being replaced.
const maxFileBytes = 64 << 10

// Encode returns the credentials in PEM: the key, the certificate, the CAs and the bridge.
func (c *Credentials) Encode() ([]byte, error) {
	key, err := x509.MarshalPKCS8PrivateKey(c.key)
	if err != nil {
		return nil, fmt.Errorf("encode the private key: %w", err)
	}
	var b bytes.Buffer
	blocks := []*pem.Block{{Type: pemKey, Bytes: key}, {Type: pemCertificate, Bytes: c.certificate.Raw}}
	for _, root := range c.roots {
		blocks = append(blocks, &pem.Block{Type: pemCertificate, Bytes: root.Raw})
	}
	if len(c.bridge) > 0 {
		blocks = append(blocks, &pem.Block{Type: pemBridge, Bytes: c.bridge})
	}
	for _, block := range blocks {
		if err := pem.Encode(&b, block); err != nil {
			return nil, fmt.Errorf("encode credentials: %w", err)
		}
	}
	return b.Bytes(), nil
}

// Decode parses the output of Encode.
func Decode(text []byte) (*Credentials, error) {
	if len(text) > maxFileBytes {
		return nil, fmt.Errorf("the file is too large for a certificate and its key: it has %d bytes", len(text))
	}
	var key *ecdsa.PrivateKey
	var certificates [][]byte
	var bridge []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		switch block.Type {
		case pemKey:
			if key != nil {
				return nil, errors.New("the file contains two private keys")
			}
			var err error
			if key, err = ParseKey(block.Bytes); err != nil {
				return nil, err
			}
		case pemCertificate:
			certificates = append(certificates, block.Bytes)
		case pemBridge:
			bridge = block.Bytes
		}
	}
	if key == nil || len(certificates) < 2 {
		return nil, errors.New("the file must contain a private key, a certificate and a CA certificate in PEM")
	}
	return New(key, certificates[0], certificates[1:], bridge)
}

// Save writes the credentials to a file that only its owner can read (see WriteSecret).
func (c *Credentials) Save(path string) error {
	text, err := c.Encode()
	if err == nil {
		err = WriteSecret(path, text)
	}
	if err != nil {
		return fmt.Errorf("save credentials: %w", err)
	}
	return nil
}

// LoadFile reads credentials that Save wrote. It fails with fs.ErrNotExist if there is no such
// file.
func LoadFile(path string) (*Credentials, error) {
	text, err := ReadSecret(path, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var c *Credentials
	if err == nil {
		c, err = Decode(text)
	}
	if err != nil {
		return nil, fmt.Errorf("read credentials %s: %w", path, err)
	}
	return c, nil
}
