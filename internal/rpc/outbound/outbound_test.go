package outbound

import (
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestTransportFollowsCAs(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	var cas []string
	client := &http.Client{Transport: Transport{CAs: func() []string { return cas }}}
	expect := func(url, want string) {
		t.Helper()
		res, err := client.Get(url)
		if err == nil {
			res.Body.Close()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
	expect(server.URL, "--trusted-ca FILE")
	cas = []string{CA{server.Certificate()}.PEM()}
	expect(server.URL, "")
	expect(strings.Replace(server.URL, "127.0.0.1", "localhost", 1), "use a name that the certificate contains")
	cas = nil
	expect(server.URL, "--trusted-ca FILE")
	server.Close()
	expect(server.URL, "check the address")
}

func TestParseCAs(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	text := CA{server.Certificate()}.PEM()
	for name, c := range map[string]struct {
		content string
		want    int
	}{
		"PEM":          {text, 1},
		"DER":          {string(server.Certificate().Raw), 1},
		"BOM and CRLF": {"\xef\xbb\xbf" + strings.ReplaceAll(text, "\n", "\r\n"), 1},
		"with a key":   {"# a comment\n" + text + "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n" + text, 2},
		"indented":     {"ca: |\n  " + strings.ReplaceAll(text, "\n", "\n  "), 1},
		"joined":       {strings.TrimSpace(text) + text, 2},
		"cut off":      {text + text[:200], 0},
		"empty":        {"", 0},
	} {
		cas, err := ParseCAs([]byte(c.content))
		if len(cas) != c.want || (err == nil) != (c.want > 0) || len(cas) > 0 && cas[0].PEM() != text {
			t.Errorf("%s: got %d certificates and the error %v", name, len(cas), err)
		}
	}
}

// Whatever a password contains, no part of it counts as the host or stays in a redacted URL.
func FuzzPasswordInURL(f *testing.F) {
	for _, password := range []string{"p@ss", "p@ss/word", "12/34", "a#b", "a?b@c", "@", "%"} {
		f.Add(password)
	}
	f.Fuzz(func(t *testing.T, password string) {
		text := "https://user:" + password + "@example.com/hook"
		if u, err := url.Parse(text); err == nil && u.Host != "example.com" && !AmbiguousURL(text) {
			t.Errorf("%q has the host %q", text, u.Host)
		}
		if got := RedactURL(text); got != "https://…@example.com/hook" {
			t.Errorf("got %q", got)
		}
	})
}

func TestExplainExpiredCertificate(t *testing.T) {
	for want, c := range map[string]*x509.Certificate{
		"--trusted-ca":       {IsCA: true},
		"renew the server's": {IsCA: true, DNSNames: []string{"example.com"}},
	} {
		if got := Explain(x509.CertificateInvalidError{Cert: c, Reason: x509.Expired}); !strings.Contains(got.Error(), want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}
