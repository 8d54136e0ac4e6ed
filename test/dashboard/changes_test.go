package dashboard

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// openThroughProxy opens a page whose calls pass the cluster's proxy.
func openThroughProxy(t *testing.T, c *simcluster.Cluster) *browser {
	t.Helper()
	user, err := client.New(client.Options{Socket: c.Proxy.Addr})
	if err != nil {
		t.Fatal(err)
	}
	return open(t, user)
}

// deployShop deploys the stack shop with one service.
func deployShop(t *testing.T, c *simcluster.Cluster, image string) {
	t.Helper()
	spec := simcluster.NewService("shop_web", image, 1).GetSpec()
	spec.Labels = map[string]string{stackLabel: "shop"}
	stack := &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{spec}}
	if _, err := c.Client.Stacks.DeployStack(t.Context(), &warrenv1.DeployStackRequest{Name: "shop", Spec: stack}); err != nil {
		t.Fatal(err)
	}
}

func TestFieldKeepsFirstInput(t *testing.T) {
	b := open(t, start(t).Client)
	b.visit("/services")
	b.sees("shop:1")
	b.do("type as soon as the field exists", chromedp.Evaluate[chromedp.Void](`new Promise(resolve => {
		new MutationObserver((_, observer) => {
			const field = document.querySelector("[aria-label=Replicas]");
			if (!field) return;
			observer.disconnect();
			field.value = "7";
			field.dispatchEvent(new Event("input"));
			resolve();
		}).observe(document, {subtree: true, childList: true});
		document.querySelector("a[href='/services/web']").click();
	})`, chromedp.EvalAwaitPromise))
	b.sees("web.1")
	b.click("Scale")
	b.sees("warrenctl service scale web=7")
}

func TestViewShowsChangeBeforeEventStreamOpens(t *testing.T) {
	c := simcluster.Start(t, "m1")
	deployShop(t, c, "shop:1")
	changed := make(chan struct{})
	c.Proxy.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/WatchEvents") {
			select {
			case <-changed:
			case <-t.Context().Done():
			}
		}
		return false
	})
	b := openThroughProxy(t, c)
	b.visit("/stacks/shop")
	b.sees("Deploy 1")
	deployShop(t, c, "shop:2")
	if err := c.Await(t.Context(), "shop_web", 1); err != nil {
		t.Fatal(err)
	}
	close(changed)
	b.sees("Deploy 2")
}

func TestStackListShowsWhenServicesBecomeReady(t *testing.T) {
	c := simcluster.Start(t, "m1")
	deployShop(t, c, "missing")
	b := open(t, c.Client)
	b.visit("/stacks")
	b.sees("0 of 1 OK")
	deployShop(t, c, "shop:1")
	b.sees("1 of 1 OK")
}

func TestOpenOverviewShowsUnreachableManager(t *testing.T) {
	c := start(t)
	var reachable atomic.Uint32
	reachable.Store(4)
	c.Proxy.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, "/GetCluster") {
			return false
		}
		answer, err := proto.Marshal(&warrenv1.GetClusterResponse{Managers: make([]*warrenv1.Manager, 5), ManagersReachable: reachable.Load(), Quorum: 3})
		if err != nil {
			t.Error(err)
		}
		w.Header().Set("Content-Type", "application/proto")
		_, _ = w.Write(answer) // the page may be closed
		return true
	})
	b := openThroughProxy(t, c)
	b.visit("/")
	b.sees("4 of 5 managers can be reached")
	reachable.Store(3)
	b.sees("3 of 5 managers can be reached")
}
