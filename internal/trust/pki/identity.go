package pki

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base32"
	"errors"
	"fmt"

	"github.com/cuemby/warren/internal/id"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Identity describes to whom a certificate belongs.
type Identity struct {
	// Cluster is the id of the cluster. In the certificate, it is the organization of the subject.
	Cluster string
	// Role is the role of the certificate's owner. In the certificate, it is the organizational
	// unit of the subject.
	Role warrenv1.Role
	// Name is the id of a node or manager, or the name of a user. In the certificate, it is the
	// common name of the subject.
	Name string
}

// roleNames contains the roles that a certificate can have, with their names in certificates.
var roleNames = map[warrenv1.Role]string{
	warrenv1.Role_ROLE_VIEWER:   "viewer",
	warrenv1.Role_ROLE_OPERATOR: "operator",
	warrenv1.Role_ROLE_ADMIN:    "admin",
	warrenv1.Role_ROLE_AGENT:    "agent",
	warrenv1.Role_ROLE_MANAGER:  "manager",

	warrenv1.Role_ROLE_STACK_OPERATOR: "stack-operator",
	warrenv1.Role_ROLE_STACK_DEPLOYER: "stack-deployer",
}

// IsUser reports whether a role belongs to people and programs, and not to machines.
func IsUser(r warrenv1.Role) bool {
	switch r {
	case warrenv1.Role_ROLE_VIEWER, warrenv1.Role_ROLE_OPERATOR, warrenv1.Role_ROLE_ADMIN:
		return true
	}
	return IsStackUser(r)
}

// IsStackUser reports whether a role belongs to users who may only use some stacks.
func IsStackUser(r warrenv1.Role) bool {
	return r == warrenv1.Role_ROLE_STACK_OPERATOR || r == warrenv1.Role_ROLE_STACK_DEPLOYER
}

// RoleName returns the name of a role, or "" if certificates cannot have this role.
func RoleName(r warrenv1.Role) string { return roleNames[r] }

// ParseRole returns the role with the given name. It also accepts "worker", which is Docker Swarm's
// word for an agent.
func ParseRole(name string) (warrenv1.Role, error) {
	if name == "worker" {
		return warrenv1.Role_ROLE_AGENT, nil
	}
	for r, known := range roleNames {
		if known == name {
			return r, nil
		}
	}
	return 0, fmt.Errorf("%q is not a role: use viewer, operator, admin, agent or manager", name)
}

func (i Identity) subject() pkix.Name {
	return pkix.Name{Organization: []string{i.Cluster}, OrganizationalUnit: []string{roleNames[i.Role]}, CommonName: i.Name}
}

// IdentityOf returns the identity in a certificate. It does not verify the certificate.
func IdentityOf(cert *x509.Certificate) (Identity, error) {
	s := cert.Subject
	if len(s.Organization) != 1 || len(s.OrganizationalUnit) != 1 || s.CommonName == "" || s.Organization[0] == "" {
		return Identity{}, errors.New("the certificate does not belong to a Warren cluster")
	}
	role, err := ParseRole(s.OrganizationalUnit[0])
	if err != nil || roleNames[role] != s.OrganizationalUnit[0] {
		return Identity{}, fmt.Errorf("the certificate contains an unknown role: %q", s.OrganizationalUnit[0])
	}
	return Identity{Cluster: s.Organization[0], Role: role, Name: s.CommonName}, nil
}

var lowerBase32 = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NameOf returns the name that a machine with this public key has in the cluster. The name has the
// form of package id. It is computed from the key, so a machine with another key cannot use the
// same name.
func NameOf(public crypto.PublicKey) (string, error) {
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return "", fmt.Errorf("encode the public key: %w", err)
	}
	sum := sha256.Sum256(der)
	return lowerBase32.EncodeToString(sum[:])[:id.Length], nil
}

// KeyDigest returns the digest of a certificate's public key: SHA-256 of its SubjectPublicKeyInfo.
func KeyDigest(cert *x509.Certificate) []byte {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return sum[:]
}

// Digest returns the digest of a CA certificate in the form that join tokens contain: SHA-256 in
// lower-case base32, which has 52 characters.
func Digest(ca *x509.Certificate) string {
	sum := sha256.Sum256(ca.Raw)
	return lowerBase32.EncodeToString(sum[:])
}

// IsDigest reports whether s can be the result of Digest. It accepts only one text for each digest,
// although Go's decoder would accept several: the decoder ignores line breaks, and some bits of the
// last letter.
func IsDigest(s string) bool {
	sum, err := lowerBase32.DecodeString(s)
	return err == nil && len(sum) == sha256.Size && s == lowerBase32.EncodeToString(sum)
}
