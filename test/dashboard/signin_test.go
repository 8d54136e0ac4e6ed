package dashboard

import (
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/identityprovider"
	"github.com/cuemby/warren/test/simcluster"
)

// teamHost is the host name of the dashboard. The browser of the tests finds the manager there.
const teamHost = "ops.example.com"

// startProvider starts an identity provider, and returns it with its URL.
func startProvider(t *testing.T) (*identityprovider.Provider, string) {
	t.Helper()
	server := httptest.NewUnstartedServer(nil)
	address := "http://" + server.Listener.Addr().String()
	provider, err := identityprovider.New(address)
	if err != nil {
		t.Fatal(err)
	}
	server.Config.Handler = provider
	server.Start()
	t.Cleanup(server.Close)
	return provider, address
}

// configure changes the settings of the dashboard.
func configure(t *testing.T, c *simcluster.Cluster, change func(*warrenv1.DashboardSettings), secret string) {
	t.Helper()
	res, err := c.Client.Cluster.GetCluster(t.Context(), &warrenv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	spec := proto.CloneOf(res.GetCluster().GetSpec())
	if spec.Dashboard == nil {
		spec.Dashboard = &warrenv1.DashboardSettings{}
	}
	change(spec.Dashboard)
	if _, err := c.Client.Cluster.UpdateCluster(t.Context(), &warrenv1.UpdateClusterRequest{Spec: spec, OidcClientSecret: []byte(secret)}); err != nil {
		t.Fatal(err)
	}
}

// People sign in at an identity provider, and have the rights of their group.
func TestTeamSignsIn(t *testing.T) {
	c := start(t)
	provider, issuer := startProvider(t)
	provider.Set("anna", "everybody", "ops")
	provider.Set("vera", "everybody")
	configure(t, c, func(d *warrenv1.DashboardSettings) {
		d.Host, d.Issuer, d.ClientId = teamHost, issuer, identityprovider.ClientID
	}, identityprovider.ClientSecret)
	_, port, _ := net.SplitHostPort(c.Addr())
	b := openAt(t, "https://"+teamHost+":"+port)

	// Without a mapping, nobody gets in.
	b.visit("/services/web")
	b.click("anna")
	b.sees("anna has no role", "nobody can sign in", "warrenctl cluster update --oidc-role 'everybody=viewer'")

	configure(t, c, func(d *warrenv1.DashboardSettings) {
		d.Roles = map[string]warrenv1.Role{"everybody": warrenv1.Role_ROLE_VIEWER, "ops": warrenv1.Role_ROLE_OPERATOR}
	}, "")
	b.visit("/services/web?from=mail")
	b.click("anna")
	b.sees("2 of 2", "anna") // the view that she wanted to open
	b.do("enter 3 replicas", setReplicas("3")...)
	b.click("Scale")
	b.click("Scale to 3")
	b.sees("3 of 3")
	b.visit("/services/web/events")
	b.sees("anna")

	// The session works after a restart, and with each manager.
	if err := c.Restart(); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context(), "web", 3); err != nil { // without a leader, the page shows how to sign in
		t.Fatal(err)
	}
	b.visit("/services/web")
	b.sees("3 of 3")

	// A role that the group loses ends the session, at the next change in the cluster.
	configure(t, c, func(d *warrenv1.DashboardSettings) { delete(d.Roles, "ops") }, "")
	if _, err := c.Client.Services.ScaleService(t.Context(), &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 4}); err != nil {
		t.Fatal(err)
	}
	b.sees("Your session has ended")
	b.click("Sign in again")
	b.click("anna")
	b.sees("4 of 4")
	if n := b.count("main button:not(th *, .copy), main input:not([type=search])"); n != 0 { // sorting changes nothing
		t.Errorf("the page offers %d changes to a viewer", n)
	}
	b.click("Sign out")
	b.sees("You have signed out")
	b.visit("/")
	b.sees("vera") // the identity provider asks again
	if text := b.text(); strings.Contains(text, "web") {
		t.Errorf("after the end of the session, the page shows:\n%s", text)
	}
}

// Browsers without a certificate see how to get one.
func TestManagerExplainsCertificates(t *testing.T) {
	b := openAt(t, "https://"+start(t).Addr())
	b.visit("/")
	b.sees("Your browser has shown no certificate", "warrenctl context export --browser")
}
