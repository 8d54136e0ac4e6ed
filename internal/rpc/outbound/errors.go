package outbound

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// Explain adds a remedy to the error of a failed connection. It returns other errors, and nil, unchanged.
func Explain(err error) error {
	if remedy := remedyOf(err); remedy != "" {
		return fmt.Errorf("%w: %s", err, remedy)
	}
	return err
}

func remedyOf(err error) string {
	if _, is := errors.AsType[x509.UnknownAuthorityError](err); is {
		return "if the server has a private CA or a self-signed certificate, run `warrenctl cluster update --trusted-ca FILE`"
	}
	if _, is := errors.AsType[x509.HostnameError](err); is {
		return "use a name that the certificate contains, or give the server a certificate for this name"
	}
	if invalid, is := errors.AsType[x509.CertificateInvalidError](err); is && invalid.Reason == x509.Expired {
		if c := invalid.Cert; c != nil && c.IsCA && len(c.DNSNames)+len(c.IPAddresses) == 0 { // not a self-signed server
			return fmt.Sprintf("the CA certificate %s is not valid now: add its successor with "+
				"`warrenctl cluster update --trusted-ca FILE`, or correct the manager's clock", CA{c}.ID())
		}
		return "renew the server's certificate, or correct the manager's clock"
	}
	if _, is := errors.AsType[*tls.CertificateVerificationError](err); is {
		return "give the server a valid certificate"
	}
	if _, is := errors.AsType[tls.RecordHeaderError](err); is {
		return "the server does not use TLS on this port: check the address"
	}
	if _, is := errors.AsType[*net.DNSError](err); is {
		return "check the name, and the DNS servers of the managers' machines"
	}
	if op, is := errors.AsType[*net.OpError](err); is && op.Op == "dial" {
		return "check the address, and that firewalls let the managers connect to it"
	}
	return ""
}

// EscapeLogin says how to write a URL for which AmbiguousURL is true.
const EscapeLogin = "in a password, write / as %2F, ? as %3F and # as %23; after the host, write @ as %40"

// AmbiguousURL reports whether the host of a URL may in fact be a part of a password. The host ends at
// the first /, ? or #, so the host of https://user:p@ss/word@example.com is "ss". Errors must not contain
// the host of such a URL.
func AmbiguousURL(text string) bool {
	_, rest, _ := strings.Cut(text, "://")
	end := strings.IndexAny(rest, "/?#")
	return end >= 0 && strings.ContainsAny(rest[:end], ":@") && strings.Contains(rest[end:], "@")
}

// BrokenLogin reports whether an ambiguous URL must be refused, because its host is almost certainly a
// part of a password. A host with a dot or a port, as in https://user:password@example.com/a@b, is
// taken as it is.
func BrokenLogin(text string) bool {
	u, err := url.Parse(text)
	return AmbiguousURL(text) && (err != nil || u.User != nil && !strings.ContainsAny(u.Host, ".:"))
}

// RedactURL removes everything that may be a login from a URL, also from an invalid one.
func RedactURL(text string) string {
	at := strings.LastIndexByte(text, '@')
	if at < 0 {
		return text
	}
	for _, scheme := range []string{"http://", "https://"} {
		if strings.HasPrefix(text, scheme) {
			return scheme + "…" + text[at:]
		}
	}
	return "…" + text[at:]
}
