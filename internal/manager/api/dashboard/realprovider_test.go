package dashboard_test

import (
	"bufio"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// startRealProvider starts oidc-provider from npm, with a certificate that no machine trusts.
func startRealProvider(t *testing.T) *httptest.Server {
	t.Helper()
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("needs npm")
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/oidc-provider")); err != nil {
		t.Fatal(err)
	}
	install := exec.CommandContext(t.Context(), "npm", "ci", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund")
	install.Dir = dir
	if output, err := install.CombinedOutput(); err != nil {
		t.Fatalf("npm ci: %v\n%s", err, output)
	}
	front := httptest.NewUnstartedServer(nil)
	t.Cleanup(front.Close)
	node := exec.CommandContext(t.Context(), "node", "server.js", "https://"+front.Listener.Addr().String(), "https://"+host+"/sign-in/callback")
	node.Dir, node.Stderr = dir, t.Output()
	output, err := node.StdoutPipe()
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Wait() })
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if port, ok := strings.CutPrefix(lines.Text(), "port "); ok {
			front.Config.Handler = &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
				r.SetURL(&url.URL{Scheme: "http", Host: "127.0.0.1:" + port})
				r.SetXForwarded()
			}}
			front.StartTLS()
			return front
		}
	}
	t.Fatal("the provider has ended")
	return nil
}

func TestSignInAtRealProvider(t *testing.T) {
	provider := startRealProvider(t)
	c := &team{T: t, cluster: simcluster.Start(t)}
	signIn := func(client, claim string) answer {
		c.configure(strings.Repeat("s", 40), func(d *warrenv1.DashboardSettings) {
			d.Host, d.Issuer, d.ClientId, d.GroupsClaim = host, provider.URL, client, claim
			d.Roles = map[string]warrenv1.Role{"ops": viewer}
		})
		browser := c.browser()
		browser.CheckRedirect = func(_ *http.Request, before []*http.Request) error {
			if len(before) > 20 {
				return http.ErrUseLastResponse
			}
			return nil
		}
		return c.open(browser, "https://"+host+"/nodes")
	}
	trust := func(cas ...string) {
		spec := c.spec()
		spec.TrustedCas = cas
		if _, err := c.cluster.Client.Cluster.UpdateCluster(t.Context(), &warrenv1.UpdateClusterRequest{Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	c.expect("unknown CA", signIn("plain", ""), http.StatusBadGateway)
	trust(outbound.CA{Certificate: provider.Certificate()}.PEM())
	for _, test := range []struct {
		client, claim string
		status        int
		text          string
	}{
		{"plain", "", http.StatusOK, ""},
		{"without-groups-scope", "", http.StatusForbidden, "has sent no groups"},
		{"without-groups-scope", "realm_access.roles", http.StatusOK, ""},
		{"without-email-scope", "", http.StatusBadGateway, ""}, // and no endless loop
		{"plain", "resource_access.ops.example.com.roles", http.StatusOK, ""},
		{"plain", "resource_access.other.roles", http.StatusForbidden, "Your groups: guest."},
		{"jwt-access-token", "only_access.roles", http.StatusOK, ""},
		{"hs256", "", http.StatusBadGateway, "choose a Signing Key"},
	} {
		got := signIn(test.client, test.claim)
		c.expect(test.client+" "+test.claim, got, test.status, test.text)
		if got.StatusCode == http.StatusOK && got.Request.URL.Path != "/nodes" {
			t.Errorf("%s leads to %s", test.client, got.Request.URL)
		}
	}
	trust()
	c.expect("removed CA", signIn("plain", ""), http.StatusBadGateway)
}
