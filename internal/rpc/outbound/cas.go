package outbound

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"

	"github.com/cuemby/warren/internal/texts"
)

// Trust makes a TLS configuration accept the given CAs, which are PEM certificates, in addition to those
// that it accepts already. It returns config, or a new configuration if config is nil.
func Trust(config *tls.Config, cas []string) *tls.Config {
	if config == nil {
		config = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if len(cas) == 0 {
		return config
	}
	if config.RootCAs != nil {
		config.RootCAs = config.RootCAs.Clone() // other configurations may share the pool
	} else if config.RootCAs, _ = x509.SystemCertPool(); config.RootCAs == nil { // the machine has no CAs
		config.RootCAs = x509.NewCertPool()
	}
	for _, ca := range cas {
		config.RootCAs.AppendCertsFromPEM([]byte(ca))
	}
	return config
}

// Transport is an HTTP transport that also trusts private CAs, and adds remedies to its errors.
type Transport struct {
	// CAs returns the current private CAs. It may be nil.
	CAs func() []string
	// Next sends the requests. Nil means http.DefaultTransport.
	Next *http.Transport
}

// RoundTrip implements http.RoundTripper. With private CAs, each request has its own connection, so that
// a change of the CAs applies to the next request.
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	next := http.DefaultTransport
	if t.Next != nil {
		next = t.Next
	}
	if base, ok := next.(*http.Transport); ok && t.CAs != nil {
		if cas := t.CAs(); len(cas) > 0 {
			single := base.Clone()
			single.TLSClientConfig, single.DisableKeepAlives = Trust(single.TLSClientConfig, cas), true
			next = single
		}
	}
	res, err := next.RoundTrip(r)
	return res, Explain(err)
}

// CloseIdleConnections is called by http.Client.
func (t Transport) CloseIdleConnections() {
	if t.Next != nil {
		t.Next.CloseIdleConnections()
	}
}

// CA is the certificate of a private CA, or a self-signed certificate of a server.
type CA struct{ *x509.Certificate }

var indentation = regexp.MustCompile(`(?m)^[ \t]+`)

// ParseCAs returns the certificates in a file, as PEM or DER. It skips other PEM blocks, such as keys.
func ParseCAs(content []byte) (cas []CA, err error) {
	if c, err := x509.ParseCertificate(content); err == nil {
		return []CA{{c}}, nil
	}
	// Certificates are indented in YAML, and `cat` joins the lines of files without a last line break.
	text := []byte(strings.ReplaceAll(indentation.ReplaceAllString(texts.Decode(content), ""), "----------", "-----\n-----"))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("has a damaged certificate: %w", err)
		}
		cas = append(cas, CA{c})
	}
	switch {
	case len(cas) < bytes.Count(text, []byte("BEGIN CERTIFICATE-")): // pem.Decode skips damaged blocks
		return nil, errors.New("has an incomplete or damaged certificate")
	case len(cas) == 0:
		return nil, errors.New("has no certificate: it must contain -----BEGIN CERTIFICATE-----; " +
			"convert other formats with `openssl x509`, `openssl pkcs7 -print_certs` or `openssl pkcs12 -nokeys`")
	}
	return cas, nil
}

// PEM returns the certificate in the form of ClusterSpec.trusted_cas.
func (c CA) PEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
}

// ID returns the first 12 digits of the certificate's SHA-256 fingerprint.
func (c CA) ID() string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:6])
}
