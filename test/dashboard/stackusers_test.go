package dashboard

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/client"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// openAs opens the page for sam, a user of the stack shop.
func openAs(t *testing.T, c *simcluster.Cluster, role warrenv1.Role) *browser {
	t.Helper()
	credentials, err := c.NewUser(t.Context(), "sam", role, "shop")
	if err != nil {
		t.Fatal(err)
	}
	user, err := client.New(client.Options{Addrs: []string{c.Addr()}, Credentials: credentials})
	if err != nil {
		t.Fatal(err)
	}
	return open(t, user)
}

func TestOperatorOfStackSeesOwnStack(t *testing.T) {
	c := start(t)
	c.Create(t, "vault", "missing", 1)
	b := openAs(t, c, warrenv1.Role_ROLE_STACK_OPERATOR)
	for path, texts := range map[string][]string{
		"/":                    {"All is well", "1 of 1 OK"},
		"/alerts":              {"No alert is open"},
		"/events":              {"service web created"},
		"/services":            {"web", "2/2"},
		"/services/web":        {"2 of 2", "web.1", "m1", "Last hour"},
		"/services/web/events": {"task web.1 is running"},
		"/schedules":           {"No schedules"},
		"/routes":              {"No routes"},
		"/networks":            {"No networks"},
		"/volumes":             {"No volumes"},
		"/images":              {"shop:1", "No images"},
		"/secrets":             {"No secrets"},
	} {
		b.visit(path)
		b.sees(texts...)
		if text := b.text(); strings.Contains(text, "vault") || strings.Contains(text, "Receivers") {
			t.Errorf("%s shows:\n%s", path, text)
		}
		if n := b.count(`.failure, .machines, a[href^="/nodes"], a[href="/check"]`); n != 0 {
			t.Errorf("%s has errors, or leads to the whole cluster:\n%s", path, b.text())
		}
	}
	b.visit("/nodes/m1")
	b.sees(`sam may not run "warrenctl node ls": this needs the role viewer`)

	b.visit("/services/web")
	b.sees("2 of 2")
	b.do("enter 3 replicas", setReplicas("3")...)
	b.click("Scale")
	b.click("Scale to 3")
	b.sees("3 of 3")
}

// A deployer sees the reason, and not an empty cluster.
func TestDeployerSeesReason(t *testing.T) {
	b := openAs(t, start(t), warrenv1.Role_ROLE_STACK_DEPLOYER)
	b.visit("/")
	b.sees(`sam may not run "warrenctl dashboard"`, "ask an operator of the stack")
	if n := b.count(".verdict, .lost"); n != 0 {
		t.Error("the page shows a state of the cluster")
	}
}
