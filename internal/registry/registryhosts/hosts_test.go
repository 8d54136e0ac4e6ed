package registryhosts

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

const digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// resolve looks up the digest of the image team/app:1 in a registry, with the hosts that Access
// returns.
func resolve(t *testing.T, a Access, registry string) error {
	t.Helper()
	resolver := docker.NewResolver(docker.ResolverOptions{Hosts: func(name string) ([]docker.RegistryHost, error) {
		return a.Hosts(t.Context(), name, func(next http.RoundTripper) http.RoundTripper { return next })
	}})
	_, found, err := resolver.Resolve(t.Context(), registry+"/team/app:1")
	if err == nil && found.Digest != digest {
		t.Errorf("got %s", found.Digest)
	}
	return err
}

// serveManifest answers like a registry that contains every image.
func serveManifest(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
	w.Header().Set("Content-Length", "2")
	w.Header().Set("Docker-Content-Digest", digest)
}

// write creates a file in a folder of dir.
func write(t *testing.T, dir, name string, content []byte) {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func certificateOf(server *httptest.Server) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
}

func clientCertificate(t *testing.T) (certificate, key []byte, parsed *x509.Certificate) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "node"}, NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	if parsed, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}), parsed
}

// Docker's layout: /etc/docker/certs.d/HOST:PORT/{ca.crt,client.cert,client.key}.
func TestRegistryWithDockerCertificates(t *testing.T) {
	certificate, key, parsed := clientCertificate(t)
	server := httptest.NewUnstartedServer(http.HandlerFunc(serveManifest))
	server.TLS = &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	server.TLS.ClientCAs.AddCert(parsed)
	server.StartTLS()
	defer server.Close()
	registry := server.Listener.Addr().String()
	a := Access{Dirs: []string{filepath.Join(t.TempDir(), "none"), t.TempDir()}}
	if err := resolve(t, a, registry); err == nil {
		t.Error("the registry accepted a client without a certificate")
	}
	write(t, a.Dirs[1], registry+"/ca.crt", certificateOf(server))
	write(t, a.Dirs[1], registry+"/client.cert", certificate)
	write(t, a.Dirs[1], registry+"/client.key", key)
	if err := resolve(t, a, registry); err != nil {
		t.Error(err)
	}
}

func TestRegistryMirrorsTriedInOrder(t *testing.T) {
	var asked []string
	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked = append(asked, "empty")
		w.WriteHeader(http.StatusNotFound)
	}))
	defer empty.Close()
	mirror := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked = append(asked, r.Header.Get("X-Team")+" "+r.URL.String())
		serveManifest(w, r)
	}))
	defer mirror.Close()
	a := Access{Dirs: []string{t.TempDir()}}
	hosts := fmt.Sprintf("[host.%q]\n[host.%q]\n  ca = \"mirror.pem\"\n  capabilities = [\"pull\", \"resolve\"]\n  override_path = true\n  [host.%[2]q.header]\n    X-Team = \"red\"\n",
		empty.URL, mirror.URL+"/cache")
	write(t, a.Dirs[0], "_default/hosts.toml", []byte(hosts))
	if err := resolve(t, a, "registry.example"); err == nil || !strings.Contains(err.Error(), "mirror.pem") {
		t.Errorf("without the CA's file: %v", err)
	}
	// Now the certificate exists. It is used at once, without a restart, because the files are read
	// at each call.
	write(t, a.Dirs[0], "_default/mirror.pem", certificateOf(mirror))
	if err := resolve(t, a, "registry.example"); err != nil {
		t.Error(err)
	}
	if want := "[empty red /cache/team/app/manifests/1?ns=registry.example]"; fmt.Sprint(asked) != want {
		t.Errorf("got requests %v, want %v", asked, want)
	}
}

func TestInvalidRegistryHostsFileReported(t *testing.T) {
	a := Access{Dirs: []string{t.TempDir()}}
	write(t, a.Dirs[0], "registry.example/hosts.toml", []byte("server = \"https://x\"\n[host.\n"))
	err := resolve(t, a, "registry.example")
	if err == nil || !strings.Contains(err.Error(), filepath.Join(a.Dirs[0], "registry.example", "hosts.toml")+": line 2: ") {
		t.Errorf("got %v", err)
	}
}

func TestRegistryFolderPreferredToDefaultFolder(t *testing.T) {
	first, second := t.TempDir(), t.TempDir()
	write(t, first, "_default/hosts.toml", nil)
	write(t, second, "own.example_5000_/hosts.toml", nil)
	write(t, second, "_default/hosts.toml", nil)
	for registry, want := range map[string]string{
		"own.example:5000": filepath.Join(second, "own.example_5000_"), "own.example": filepath.Join(first, "_default"),
	} {
		if got, err := (Access{Dirs: []string{first, second}}).Dir(registry); got != want || err != nil {
			t.Errorf("%s: %s %v", registry, got, err)
		}
	}
}

// If an insecure registry supports TLS, Docker uses TLS. So must Warren.
func TestInsecureRegistryWithAndWithoutTLS(t *testing.T) {
	handler := http.HandlerFunc(serveManifest)
	for name, server := range map[string]*httptest.Server{"plain": httptest.NewServer(handler), "self-signed": httptest.NewTLSServer(handler)} {
		if err := resolve(t, Access{}, server.Listener.Addr().String()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		server.Close()
	}
}

func TestInsecureRegistriesMatchNamesAndRanges(t *testing.T) {
	registries, err := ParseInsecure([]string{"registry.lan", "other.lan:5000", "10.0.0.0/8", "fd00::/8"})
	if err != nil {
		t.Fatal(err)
	}
	for registry, want := range map[string]bool{
		"localhost:5000": true, "127.0.0.1:5000": true, "registry.lan": true, "REGISTRY.lan:99": true,
		"other.lan:5000": true, "other.lan:5001": false, "10.1.2.3:5000": true, "11.1.2.3": false,
		"[fd00::1]:5000": true, "docker.io": false,
	} {
		if got, err := registries.match(registry); got != want || err != nil {
			t.Errorf("%s: %v %v", registry, got, err)
		}
	}
	if _, err := ParseInsecure([]string{"10.0.0.0/99"}); err == nil {
		t.Error("accepted an invalid range")
	}
}
