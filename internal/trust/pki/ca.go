package pki

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"regexp"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// caLife is how long a CA certificate is valid. It is long because a cluster's CA should be
// replaced by `cluster ca rotate`, and not because it expires.
const caLife = 20 * 365 * 24 * time.Hour

// backdate is how long before its creation a new certificate already counts as valid. So members
// whose clocks are behind accept it.
const backdate = time.Hour

// CA issues certificates.
type CA struct {
	Certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

// NewCA creates the CA of a cluster.
func NewCA(cluster string, now time.Time) (*CA, error) {
	return newCA(cluster, now.Add(-backdate), now)
}

// newCA creates a CA. Its certificate is valid from the time `from` on.
func newCA(cluster string, from, now time.Time) (*CA, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{cluster}, CommonName: "Warren CA"},
		NotBefore:             from,
		NotAfter:              now.Add(caLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            1, // this CA can sign one more CA certificate below it: the bridge to its successor
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("create a CA certificate: %w", err)
	}
	return LoadCA(der, key)
}

// Successor creates the CA that replaces this CA, and the bridge certificate between the two (see
// Bridge). The new CA's certificate always becomes valid later than the old one, even if the clock
// was set back in the meantime. Members compare these times to find the newer CA (see
// Credentials.Ahead).
func (ca *CA) Successor(now time.Time) (next *CA, bridge []byte, err error) {
	from := now.Add(-backdate)
	if earliest := ca.Certificate.NotBefore.Add(time.Second); from.Before(earliest) {
		from = earliest
	}
	if next, err = newCA(ca.Certificate.Subject.Organization[0], from, now); err != nil {
		return nil, nil, err
	}
	if bridge, err = ca.Bridge(next.Certificate); err != nil {
		return nil, nil, err
	}
	return next, bridge, nil
}

// LoadCA returns the CA with this certificate (DER) and key.
func LoadCA(der []byte, key *ecdsa.PrivateKey) (*CA, error) {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	if public, ok := cert.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(&key.PublicKey) {
		return nil, fmt.Errorf("the CA's key does not belong to its certificate")
	}
	return &CA{Certificate: cert, key: key}, nil
}

// Bridge returns a certificate (DER) with the key and the name of another CA, signed by this CA.
// With this certificate, a member that trusts only this CA also accepts certificates from the other
// CA.
func (ca *CA) Bridge(to *x509.Certificate) ([]byte, error) {
	template := &x509.Certificate{
		Subject:               to.Subject,
		SubjectKeyId:          to.SubjectKeyId,
		AuthorityKeyId:        ca.Certificate.SubjectKeyId, // needed, as both CAs have the same name
		NotBefore:             to.NotBefore,
		NotAfter:              ca.Certificate.NotAfter,
		KeyUsage:              to.KeyUsage,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Certificate, to.PublicKey, ca.key)
	if err != nil {
		return nil, fmt.Errorf("sign the new CA's key with the old CA: %w", err)
	}
	return der, nil
}

// Key returns the CA's private key in PKCS #8. The caller must encrypt the key before storing it.
func (ca *CA) Key() ([]byte, error) { return x509.MarshalPKCS8PrivateKey(ca.key) }

// ParseKey parses a private key that Key returned.
func ParseKey(pkcs8 []byte) (*ecdsa.PrivateKey, error) {
	parsed, err := x509.ParsePKCS8PrivateKey(pkcs8)
	if err != nil {
		return nil, fmt.Errorf("read a private key: %w", err)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("read a private key: the key has type %T instead of ECDSA", parsed)
	}
	return key, nil
}

// Issue returns a certificate (DER) for the owner of a key. The parameter `who` is the owner's
// identity, and `life` is how long the certificate is valid. `hosts` are DNS names or IP addresses
// of a server, for clients that verify them. Members of the cluster do not need them.
func (ca *CA) Issue(key *ecdsa.PublicKey, who Identity, life time.Duration, now time.Time, hosts ...string) ([]byte, error) {
	if RoleName(who.Role) == "" || who.Name == "" || who.Cluster == "" {
		return nil, fmt.Errorf("issue a certificate: the role %v, the name %q or the cluster %q is invalid", who.Role, who.Name, who.Cluster)
	}
	template := &x509.Certificate{
		Subject:     who.subject(),
		NotBefore:   times.Later(now.Add(-backdate), ca.Certificate.NotBefore),
		NotAfter:    times.Earlier(now.Add(life), ca.Certificate.NotAfter), // a certificate must not outlive its CA
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if who.Role == warrenv1.Role_ROLE_MANAGER {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if isDNSName(host) {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Certificate, key, ca.key)
	if err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	return der, nil
}

// dnsName matches the host names that a certificate may contain. Issue omits all others, because
// the name of a machine can be any text.
var dnsName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*$`)
})

func isDNSName(host string) bool { return len(host) <= 253 && dnsName().MatchString(host) }

// IssuedAt returns the time at which a certificate was created. The certificate's validity starts
// earlier, because new certificates are backdated.
func IssuedAt(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(backdate) }
