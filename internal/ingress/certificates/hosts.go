package certificates

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The folders of the shared files.
const (
	secretFolder      = "secret/"
	certificateFolder = "certificates/"
	challengeFolder   = "challenge_tokens/"
)

func certificateFile(host string) string {
	return certificateFolder + certmagic.StorageKeys.Safe(host) + ".json"
}

func challengeFile(host string) string {
	return challengeFolder + certmagic.StorageKeys.Safe(host) + ".json"
}

// hasCertificate reports whether handshakes can depend on a shared file.
func hasCertificate(name string) bool {
	return strings.HasPrefix(name, certificateFolder) || strings.HasPrefix(name, secretFolder)
}

// affectsJobs reports whether a shared file can change which certificates must be obtained.
func affectsJobs(name string) bool {
	return hasCertificate(name) || name == specs.EABKeyFile || name == rootFile
}

// need is what one route requires of the certificate of its host.
type need struct {
	host       string
	secret     string // the name of the secret with the certificate
	internalCA bool
}

// needsOf returns the needs of a service's routes.
func needsOf(routes []*warrenv1.Route) []need {
	var needs []need
	for _, r := range routes {
		if specs.NeedsCertificate(r) {
			n := need{strings.ToLower(r.GetHost()), r.GetCertificateSecret(), r.GetInternalCa()}
			if !slices.Contains(needs, n) {
				needs = append(needs, n)
			}
		}
	}
	return needs
}

// source is where the certificate of a host comes from: a secret, or a CA.
type source struct {
	secret string
	ca     string // internalCA, or the URL of an ACME directory
}

// internalCA is the name of the cluster's own CA where others have a URL.
const internalCA = "internal"

// defaultDirectory is the ACME directory of clusters that have not set one.
const defaultDirectory = certmagic.LetsEncryptProductionCA

// sources returns where the certificate of each host comes from. The routes of one host can require
// different sources. Then a secret has precedence over the internal CA, and the internal CA over
// the public CA. All nodes must make the same choice, so it does not depend on the order of the
// services.
func (c *content) sources(directory string) map[string]source {
	directory = cmp.Or(directory, defaultDirectory)
	sources := map[string]source{}
	for _, needs := range c.services {
		for _, n := range needs {
			s := source{secret: n.secret}
			if n.secret == "" {
				s.ca = directory
				if n.internalCA || private(n.host, directory) {
					s.ca = internalCA
				}
			}
			if other, ok := sources[n.host]; !ok || precedes(s, other) {
				sources[n.host] = s
			}
		}
	}
	return sources
}

func precedes(a, b source) bool {
	switch {
	case a.secret != b.secret:
		return b.secret == "" || a.secret != "" && a.secret < b.secret
	default:
		return a.ca == internalCA && b.ca != internalCA
	}
}

// private reports whether a host name has a meaning only in some networks, so that CAs issue no
// certificates for it. Names below .test (RFC 6761) are an exception: if the CA itself has a
// private address, it is a CA for tests, and issues certificates for them. Of the public CAs, only
// Let's Encrypt is known to issue certificates for IP addresses.
func private(host, directory string) bool {
	name := strings.TrimPrefix(host, "*.")
	if !strings.Contains(name, ".") || !certmagic.SubjectQualifiesForPublicCert(host) {
		return true
	}
	u, err := url.Parse(directory)
	if err != nil {
		return true
	}
	forTests := certmagic.SubjectIsInternal(u.Hostname()) || strings.HasSuffix(u.Hostname(), ".test")
	if isAddress(name) {
		return !forTests && !strings.HasSuffix(u.Hostname(), ".letsencrypt.org")
	}
	switch name[strings.LastIndexByte(name, '.')+1:] {
	case "test":
		return !forTests
	case "lan":
		return true
	}
	return false
}

// isAddress reports whether the host of a route is an IP address.
func isAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// host is a host name that needs a certificate. It is never changed.
type host struct {
	source
	content []byte // the shared file with the certificate, or nil

	certificate *tls.Certificate // nil: none that could be used
	issued      *issued          // unset if the certificate is from a secret
	problem     error            // why the secret has no certificate that could be used
}

// hosts returns the hosts that need certificates. It reuses unchanged hosts from `old`, because
// parsing certificates takes time.
func (c *content) hosts(directory string, old map[string]*host) map[string]*host {
	hosts := map[string]*host{}
	for name, s := range c.sources(directory) {
		file := certificateFile(name)
		if s.secret != "" {
			file = secretFolder + s.secret
		}
		content := c.files[file]
		if h := old[name]; h != nil && h.source == s && bytes.Equal(h.content, content) {
			hosts[name] = h
			continue
		}
		h := &host{source: s, content: content}
		if s.secret != "" {
			h.readSecret(old[name])
		} else if i, err := parseIssued(content); err == nil {
			h.issued, h.certificate = i, i.pair
		}
		hosts[name] = h
	}
	return hosts
}

// readSecret sets the certificate from the host's secret. If the secret no longer contains a valid
// certificate, the host keeps the certificate that it had.
func (h *host) readSecret(old *host) {
	if h.content == nil {
		h.problem = errors.New("the secret does not exist")
	} else {
		h.certificate, h.problem = parsePair(h.content)
	}
	if h.certificate == nil && old != nil && old.source == h.source {
		h.certificate = old.certificate
	}
}

// validFor returns an error if clients will not accept the certificate for the host.
func validFor(c *tls.Certificate, host string, now time.Time) error {
	// VerifyHostname expects the name of a server, and not a pattern.
	if err := c.Leaf.VerifyHostname(strings.Replace(host, "*", "any", 1)); err != nil {
		return fmt.Errorf("the certificate is not for %s, but for %s", host, strings.Join(names(c), ", "))
	}
	if now.After(c.Leaf.NotAfter) {
		return fmt.Errorf("the certificate expired on %s", c.Leaf.NotAfter.UTC().Format(time.DateOnly))
	}
	if now.Before(c.Leaf.NotBefore) {
		return fmt.Errorf("the certificate is valid only from %s", c.Leaf.NotBefore.UTC().Format(time.DateTime))
	}
	return nil
}

// names returns the names that a certificate is for.
func names(c *tls.Certificate) []string {
	all := slices.Clone(c.Leaf.DNSNames)
	for _, address := range c.Leaf.IPAddresses {
		all = append(all, address.String())
	}
	if len(all) == 0 {
		return []string{"no name"}
	}
	return all
}
