package main

import (
	"bytes"
	"crypto/x509"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/daemon/daemonflags/daemonflagstest"
)

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "ingress.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestIngressSettings(t *testing.T) {
	var f flags
	path := file(t, "proxy-protocol-from: [192.0.2.7/24, '2001:db8::1']\ndrain-timeout: 90s\nhttp-addr: ''\n")
	if err := program().Parse(&f, []string{"--config", path}, io.Discard); err != nil {
		t.Fatal(err)
	}
	got := f.ingress(nil, nil)
	want := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8::1/128")}
	if !slices.Equal(got.ProxyProtocolFrom, want) || got.DrainTimeout != 90*time.Second || got.HTTPAddr != "" || got.HTTPSAddr != ":443" {
		t.Errorf("got %+v", got)
	}
}

func TestIngressRefusesInvalidSettings(t *testing.T) {
	for want, args := range map[string][]string{
		"--http-addr \"80\"":          {"--http-addr", "80"},
		"set at least one of them":    {"--http-addr", "", "--https-addr", ""},
		"--proxy-protocol-from \"a\"": {"--proxy-protocol-from", "a"},
		"--metrics-addr":              {"--metrics-addr", "7424"},
		"--dns-hook":                  {"--dns-hook", file(t, "not executable")},
		"not \"0s\"":                  {"--drain-timeout", "0s"},
	} {
		var f flags
		if err := program().Parse(&f, args, io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %s", args, err, want)
		}
	}
}

func TestIngressExitCodes(t *testing.T) {
	for name, c := range map[string]struct {
		args []string
		want int
	}{
		"help":                       {[]string{"--help"}, exitDone},
		"version":                    {[]string{"--version"}, exitDone},
		"usage":                      {[]string{"--no-such-flag"}, exitUsage},
		"config check with an error": {[]string{"config", "check", "--config", file(t, "log-level: loud")}, exitUsage},
	} {
		var out, errs bytes.Buffer
		if got := run(c.args, &out, &errs); got != c.want {
			t.Errorf("%s: exit code %d, want %d: %s%s", name, got, c.want, &out, &errs)
		}
	}
}

func TestPackagedIngressConfigurationContainsDefaults(t *testing.T) {
	daemonflagstest.CheckConffile[flags](t, program(), run)
}

// Go reads the root certificates of the machine only once, so no other test here may use them.
func TestIngressHasFallbackRootCertificates(t *testing.T) {
	t.Setenv("SSL_CERT_FILE", file(t, ""))
	t.Setenv("SSL_CERT_DIR", t.TempDir())
	if roots, err := x509.SystemCertPool(); err != nil || roots.Equal(x509.NewCertPool()) {
		t.Errorf("no root certificates: %v", err)
	}
}
