package registryclient

import (
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The machine in this test cannot reach the registry itself. It resolves tags with the mirror that
// is configured for containerd.
func TestImageDigestFromRegistryMirror(t *testing.T) {
	config := nobody(t)
	backend := fake(t, "")
	var credentials []string
	mirror := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		credentials = append(credentials, r.Header.Get("Authorization"))
		if r.URL.Query().Get("ns") != "registry.invalid" {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		r.URL.Path = strings.TrimPrefix(r.URL.Path, "/cache")
		request, _ := http.NewRequestWithContext(r.Context(), r.Method, "http://"+backend+r.URL.Path, http.NoBody)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Error(err)
			return
		}
		defer response.Body.Close()
		maps.Copy(w.Header(), response.Header)
		w.WriteHeader(response.StatusCode)
		_, _ = io.Copy(w, response.Body)
	}))
	defer mirror.Close()
	dir := t.TempDir()
	defer func(before []string) { hostsDirs = before }(hostsDirs)
	hostsDirs = []string{dir}
	settings := filepath.Join(dir, "registry.invalid")
	if err := os.Mkdir(settings, 0o755); err != nil {
		t.Fatal(err)
	}
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: mirror.Certificate().Raw})
	hosts := fmt.Appendf(nil, "[host.%q]\n  ca = \"ca.pem\"\n  capabilities = [\"resolve\", \"pull\"]\n  override_path = true\n", mirror.URL+"/cache/v2")
	// The login is for registry.invalid. It must not be sent to the mirror.
	login := []byte(`{"auths": {"registry.invalid": {"auth": "YW5uYTpzZWNyZXQ="}}}`)
	if err := os.MkdirAll(filepath.Dir(config), 0o700); err != nil {
		t.Fatal(err)
	}
	for path, content := range map[string][]byte{filepath.Join(settings, "ca.pem"): certificate, filepath.Join(settings, "hosts.toml"): hosts, config: login} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := Resolve(t.Context(), "registry.invalid/team/app:1", DockerLogins)
	if !strings.HasPrefix(got.Name, "registry.invalid/team/app:1@sha256:") || err != nil {
		t.Errorf("got %s, %v", got.Name, err)
	}
	if strings.Join(credentials, "") != "" {
		t.Errorf("the mirror received credentials %q", credentials)
	}
}

func TestImageDigestErrorForRegistryRateLimit(t *testing.T) {
	nobody(t)
	var methods []string
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v2/" {
			methods = append(methods, r.Method)
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer registry.Close()
	_, err := Resolve(t.Context(), strings.TrimPrefix(registry.URL, "http://")+"/team/app:1", DockerLogins)
	if err == nil || !strings.Contains(err.Error(), "the registry limits the number of requests") || fmt.Sprint(methods) != "[GET]" {
		t.Errorf("got %v after requests %v", err, methods)
	}
}
