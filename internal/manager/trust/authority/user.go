package authority

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// UserGrant is a new certificate for a user.
type UserGrant struct {
	Grant
	// KeyDigest is the digest of the certificate's public key, as in warrenv1.User.
	KeyDigest []byte
	Expires   time.Time
}

// IssueToUser issues a certificate for a user's name and role. The certificate is valid for the
// duration `life`. The caller must check that the user exists and has this key. If the request is
// not valid, IssueToUser fails with pki.ErrClock or pki.ErrRequest.
func (a *Authority) IssueToUser(name string, role warrenv1.Role, request *warrenv1.CertificateRequest, life time.Duration, now time.Time) (UserGrant, error) {
	public, err := pki.Check(request, now)
	if err != nil {
		return UserGrant{}, err
	}
	digest, err := keyDigest(public)
	if err != nil {
		return UserGrant{}, err
	}
	grant, err := a.issue(public, role, name, life, now)
	if err != nil {
		return UserGrant{}, err
	}
	certificate, err := x509.ParseCertificate(grant.Certificate)
	if err != nil {
		return UserGrant{}, fmt.Errorf("read the new certificate: %w", err)
	}
	return UserGrant{Grant: grant, KeyDigest: digest, Expires: certificate.NotAfter}, nil
}
