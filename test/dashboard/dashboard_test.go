package dashboard

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/webui"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// patience limits how long a page may take to show something, on a busy machine.
const patience = time.Minute

// browser is a window that shows the dashboard.
type browser struct {
	t     *testing.T
	ctx   context.Context
	base  string
	close func()
}

// open serves the page for the client's user, and opens a browser. The test fails if the page reports
// an error that the test does not expect.
func open(t *testing.T, user *client.Client) *browser {
	t.Helper()
	server := httptest.NewServer(webui.Handler(user.Transport, user.Base))
	b := openAt(t, server.URL)
	t.Cleanup(func() {
		b.close()
		server.CloseClientConnections()
		server.Close()
	})
	return b
}

// openAt opens a browser for the dashboard at an address. Views are below it.
func openAt(t *testing.T, base string) *browser {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.Flag("disable-quic", true),
		chromedp.Flag("host-resolver-rules", "MAP "+teamHost+" 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), // the browser reaches only the test's servers
		chromedp.Flag("ignore-certificate-errors", true),                                                       // it does not know the CA of the cluster
		chromedp.WindowSize(1280, 900))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium refuses to start otherwise
	}
	allocator, stop := chromedp.NewExecAllocator(t.Context(), options...)
	ctx, closeWindow := chromedp.NewContext(allocator)
	end := func() {
		closeWindow()
		stop()
	}
	t.Cleanup(end)
	// The browser lives as long as the context of the first call.
	if err := chromedp.Listen(ctx, func(event any) {
		if e, ok := event.(*runtime.EventExceptionThrown); ok {
			t.Errorf("the page has thrown an exception: %v", e.ExceptionDetails)
		}
	}); err != nil {
		t.Fatal(err)
	}
	return &browser{t: t, ctx: ctx, base: base, close: end}
}

func (b *browser) do(what string, steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	err := chromedp.Do(ctx, steps...)
	for err != nil && strings.Contains(err.Error(), "(-32000)") { // another page has replaced this one
		err = chromedp.Do(ctx, steps...)
	}
	if err != nil {
		b.t.Fatalf("%s: %v; the page shows:\n%s", what, err, b.text())
	}
}

func (b *browser) text() string {
	text, _ := chromedp.Run(b.ctx, chromedp.Text("body")) // only for messages
	return text
}

func setReplicas(n string) []chromedp.Action[chromedp.Void] {
	return []chromedp.Action[chromedp.Void]{chromedp.SetValue("[aria-label=Replicas]", ""), chromedp.SendKeys("[aria-label=Replicas]", n)}
}

func (b *browser) visit(path string) {
	b.t.Helper()
	b.do("open "+path, chromedp.Navigate(b.base+path))
}

// sees waits until the page shows all texts.
func (b *browser) sees(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.do("wait for the text "+text, chromedp.PollFunction[chromedp.Void]("text => document.body?.innerText.includes(text)", chromedp.WithPollingArgs(text)))
	}
}

// click clicks the button or the link with this text.
func (b *browser) click(text string) {
	b.t.Helper()
	b.do("click "+text, chromedp.Click(`//button[normalize-space()="`+text+`"] | //a[normalize-space()="`+text+`"]`, chromedp.NodeEnabled))
}

func (b *browser) count(selector string) int {
	b.t.Helper()
	n, err := chromedp.Run(b.ctx, chromedp.Evaluate[int]("document.querySelectorAll('"+selector+"').length"))
	if err != nil {
		b.t.Fatal(err)
	}
	return n
}

// stackLabel names the stack of a service.
const stackLabel = "com.docker.stack.namespace"

func start(t *testing.T) *simcluster.Cluster {
	t.Helper()
	c := simcluster.Start(t, "m1", "m2")
	shop := simcluster.NewService("web", "shop:1", 2)
	shop.Spec.Labels = map[string]string{stackLabel: "shop"}
	if _, err := c.Client.Services.CreateService(t.Context(), shop); err != nil {
		t.Fatal(err)
	}
	if err := c.Await(t.Context(), "web", 2); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestEveryViewOpens(t *testing.T) {
	c := start(t)
	c.Create(t, "broken", "missing", 1)
	if _, err := c.Client.Schedules.CreateSchedule(t.Context(), &warrenv1.CreateScheduleRequest{Spec: &warrenv1.ScheduleSpec{
		Name: "report", Cron: "@daily", Action: &warrenv1.ScheduleSpec_Job{Job: &warrenv1.ServiceSpec{
			Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{}},
			Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "report:1"}},
		}},
	}}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Client.Secrets.CreateSecret(t.Context(), &warrenv1.CreateSecretRequest{
		Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: "password"}, Value: []byte("hunter2"),
	}); err != nil {
		t.Fatal(err)
	}
	b := open(t, c.Client)
	for path, texts := range map[string][]string{
		"/":                       {"test", "Service broken is down", "broken", "m1", "m2"},
		"/services":               {"web", "shop:1", "2/2"},
		"/services?q=brok":        {"broken", "missing"},
		"/services/web":           {"2 of 2", "web.1", "web.2", "running"},
		"/services/web/revisions": {"Revision 1", "current"},
		"/services/web/events":    {"service web created"},
		"/services/web/settings":  {"image: shop:1", "10.224."},
		"/services/broken":        {"down", "missing"},
		"/stacks/shop":            {"web"},
		"/jobs":                   {"No jobs"},
		"/schedules":              {"report", "@daily"},
		"/schedules/report":       {"has not run yet"},
		"/nodes":                  {"m1", "m2", "working", "13 %"},
		"/nodes/m1":               {"Processors", "Memory", "Events"},
		"/routes":                 {"No routes"},
		"/networks":               {"default"},
		"/networks/default":       {"web"},
		"/volumes":                {"No volumes"},
		"/secrets":                {"password"},
		"/secrets/password":       {"No service uses it", "7 B"},
		"/events":                 {"web.1"},
		"/nowhere":                {"There is no such view"},
	} {
		b.visit(path)
		b.sees(texts...)
	}
}

func TestNewTagDropsDigest(t *testing.T) {
	c := start(t)
	digest, other := "@sha256:"+strings.Repeat("a", 64), "@sha256:"+strings.Repeat("b", 64)
	c.Create(t, "api", "api:1"+digest, 1)
	b := open(t, c.Client)
	for _, image := range []struct{ typed, want string }{{"api:2" + other, "api:2" + other}, {"api:2" + digest, "api:2"}} {
		b.visit("/services/api")
		b.sees("Image\napi:1\n")
		b.do("enter an image", chromedp.SetValue("[aria-label=Image]", ""), chromedp.SendKeys("[aria-label=Image]", image.typed))
		b.click("Update")
		b.sees("warrenctl service update --image " + image.want + " api")
	}
	b.click("Update the image")
	b.sees("Image\napi:2\n")
}

// A change first shows its dry run and the command, and then happens.
func TestActions(t *testing.T) {
	c := start(t)
	b := open(t, c.Client)
	b.visit("/services/web")
	b.sees("2 of 2")
	b.do("enter 3 replicas", setReplicas("3")...)
	b.click("Scale")
	b.sees("warrenctl service scale web=3", "scaled")
	b.click("Scale to 3")
	b.sees("3 of 3")

	b.do("enter an image", chromedp.SetValue("[aria-label=Image]", ""), chromedp.SendKeys("[aria-label=Image]", "shop:2"))
	b.click("Update")
	b.sees("warrenctl service update --image shop:2 web")
	b.click("Update the image")
	if err := c.Await(t.Context(), "web", 3); err != nil {
		t.Fatal(err)
	}
	b.visit("/services/web/revisions")
	b.sees("+     image: shop:2", "-     image: shop:1")
	b.click("Roll back to this")
	b.click("Roll back to revision 1")
	b.sees("Image\nshop:1")

	b.visit("/nodes/m2")
	b.click("Drain")
	b.sees("warrenctl node drain m2")
	b.click("Drain m2")
	b.sees("drained", "No tasks")
	b.click("Activate")
	b.click("Activate m2")
	b.until(`!document.querySelector(".status .tag")`)
}

// The names on the machines lead to the services, without loading the page again.
func TestTaskOnMachineLeadsToService(t *testing.T) {
	c := start(t)
	b := open(t, c.Client)
	b.visit("/")
	b.do("mark the page", chromedp.WaitVisible("a.task"), chromedp.Evaluate[chromedp.Void]("void (window.marked = true)"))
	b.do("click a task", chromedp.Click("a.task"))
	b.sees("2 of 2", "web.1")
	b.do("look for the mark", chromedp.PollFunction[chromedp.Void]("() => window.marked"))
}

func TestOutputStaysText(t *testing.T) {
	c := start(t)
	b := open(t, c.Client)
	b.visit("/services/web/logs")
	b.sees("No output yet")
	if err := c.Write("web.1", warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, "<img src=x onerror=alert(1)>", "\x1b[31mERROR\x1b[0m no database"); err != nil {
		t.Fatal(err)
	}
	b.sees("<img src=x onerror=alert(1)>", "ERROR no database")
	if n := b.count(".log img"); n != 0 {
		t.Errorf("the page has made %d images of a program's output", n)
	}
	b.do("search", chromedp.SendKeys("[aria-label=\"Search in the output\"]", "database"))
	b.do("wait for the result", chromedp.PollFunction[chromedp.Void]("() => document.querySelectorAll('.log > div').length === 1"))
}

func TestPageReconnects(t *testing.T) {
	c := start(t)
	user, err := client.New(client.Options{Socket: c.Proxy.Addr})
	if err != nil {
		t.Fatal(err)
	}
	b := open(t, user)
	b.visit("/services/web/events")
	b.sees("2 of 2", "service web created")
	if err := c.Restart(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Client.Services.ScaleService(t.Context(), &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 4}); err != nil {
		t.Fatal(err)
	}
	b.sees("4 of 4", "scaled") // the events continue too
	b.do("wait for the end of the warning", chromedp.PollFunction[chromedp.Void]("() => !document.querySelector('.lost')"))
}

// Another site, or another user of the computer, cannot make calls.
func TestOtherSitesRefused(t *testing.T) {
	c := start(t)
	server := httptest.NewServer(webui.Handler(c.Client.Transport, c.Client.Base))
	defer server.Close()
	for header, value := range map[string]string{"Origin": "https://example.com", "Sec-Fetch-Site": "cross-site"} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/api/warren.v1.NodeService/ListNodes", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set(header, value)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
		if res.StatusCode != http.StatusForbidden {
			t.Errorf("with %s: %s, got %s", header, value, res.Status)
		}
	}
}
