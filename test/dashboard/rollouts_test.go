package dashboard

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	browserproto "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/cuemby/warren/internal/ctl/client"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// Rollouts can be paused, resumed and promoted, services restarted, and schedules run.
func TestRolloutActions(t *testing.T) {
	c := start(t)
	canary := simcluster.NewService("api", "api:1", 2)
	canary.Spec.Update = &warrenv1.UpdatePolicy{Strategy: warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY}
	if _, err := c.Client.Services.CreateService(t.Context(), canary); err != nil {
		t.Fatal(err)
	}
	b := open(t, c.Client)

	b.visit("/services/web")
	b.do("enter an image", chromedp.SetValue("[aria-label=Image]", ""), chromedp.SendKeys("[aria-label=Image]", "shop-slow:2"))
	b.click("Update")
	b.click("Update the image")
	b.sees("updating")
	b.click("Pause")
	b.sees("warrenctl service pause web")
	b.click("Pause the update")
	b.sees("update paused")
	b.click("Resume")
	b.sees("warrenctl service resume web")
	b.click("Resume the update")
	b.sees("updating")

	b.visit("/services/api")
	b.sees("2 of 2")
	b.click("Restart")
	b.sees("warrenctl service update --force api")
	b.click("Restart all tasks")
	b.sees("waits for promotion")
	b.click("Promote")
	b.sees("warrenctl service promote api")
	b.click("Promote api")
	b.do("wait until the update is complete", chromedp.PollFunction[chromedp.Void](`() => document.querySelector(".status .badge").innerText === "working"`))
}

func TestScheduleRuns(t *testing.T) {
	c := start(t)
	if _, err := c.Client.Schedules.CreateSchedule(t.Context(), &warrenv1.CreateScheduleRequest{Spec: &warrenv1.ScheduleSpec{
		Name: "report", Cron: "@yearly", Action: &warrenv1.ScheduleSpec_Job{Job: &warrenv1.ServiceSpec{
			Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{}},
			Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "report-once:1"}},
		}},
	}}); err != nil {
		t.Fatal(err)
	}
	b := open(t, c.Client)
	b.visit("/schedules/report")
	b.click("Run now")
	b.sees("warrenctl schedule run report")
	b.click("Run report now")
	b.sees("report-1", "complete")

	// Lists of services have one row for the finished runs, but a search finds each run.
	b.click("Run now")
	b.click("Run report now")
	b.sees("report-2")
	b.visit("/jobs")
	b.sees("report-2", "+1 earlier")
	if rows := b.count("tbody tr"); rows != 1 {
		t.Errorf("the list has %d rows:\n%s", rows, b.text())
	}
	b.visit("/jobs?q=report")
	b.sees("report-1", "report-2")
}

// A stack shows what each deploy has changed, and returns to an earlier one.
func TestStackDeploys(t *testing.T) {
	c := simcluster.Start(t, "m1")
	for _, image := range []string{"shop:1", "shop:2"} {
		spec := simcluster.NewService("shop_web", image, 1).GetSpec()
		spec.Labels = map[string]string{stackLabel: "shop"}
		if _, err := c.Client.Stacks.DeployStack(t.Context(), &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{spec}}}); err != nil {
			t.Fatal(err)
		}
	}
	b := open(t, c.Client)
	b.visit("/stacks/shop")
	b.sees("Deploy 2", "-     image: shop:1", "+     image: shop:2", "updated by deploy 2")
	b.click("Roll back to this")
	b.sees("warrenctl stack rollback shop --to 1", "back to revision 1") // the plan moves the button when it appears
	b.click("Roll back to deploy 1")
	b.sees("with the content of deploy 1")
}

// Usage, search by time and the download of output.
func TestUsageAndOutput(t *testing.T) {
	c := start(t)
	c.ReportMinute(t)
	if err := c.Write("web.1", warrenv1.OutputStream_OUTPUT_STREAM_STDERR, "<b>no database</b>", "ready"); err != nil {
		t.Fatal(err)
	}
	b := open(t, c.Client)
	b.visit("/services/web")
	b.sees("Processors\n0.2", "Memory\n128 MiB", "64 MiB of 128 MiB") // of two simulated tasks together, and of each

	b.visit("/services/web/logs?since=1h&q=database")
	b.sees("no database")
	dir, complete := t.TempDir(), make(chan struct{}, 1)
	if _, err := chromedp.CallBrowser(b.ctx, browserproto.SetDownloadBehavior, browserproto.SetDownloadBehaviorParams{
		Behavior: "allow", DownloadPath: dir, EventsEnabled: new(true),
	}); err != nil {
		t.Fatal(err)
	}
	if err := chromedp.ListenBrowser(b.ctx, func(event any) {
		if e, ok := event.(*browserproto.EventDownloadProgress); ok && e.State == browserproto.DownloadProgressStateCompleted {
			complete <- struct{}{}
		}
	}); err != nil {
		t.Fatal(err)
	}
	b.click("Download")
	select {
	case <-complete:
	case <-time.After(patience):
		t.Fatal("the page has not saved a file")
	}
	text, err := os.ReadFile(filepath.Join(dir, "web.log"))
	if err != nil || !strings.HasSuffix(string(text), "Z web.1 err <b>no database</b>\n") || strings.Count(string(text), "\n") != 1 {
		t.Errorf("the file should contain one line with time, task and stream: %q, %v", text, err)
	}
}

// While no manager answers, the page says so and keeps the last state. Then it continues.
func TestLostManager(t *testing.T) {
	c := start(t)
	user, err := client.New(client.Options{Socket: c.Proxy.Addr})
	if err != nil {
		t.Fatal(err)
	}
	b := open(t, user)
	b.visit("/services/web")
	b.sees("2 of 2")
	var lost atomic.Bool
	lost.Store(true)
	c.Proxy.Intercept(func(http.ResponseWriter, *http.Request) bool {
		if lost.Load() {
			panic(http.ErrAbortHandler) // breaks the connection
		}
		return false
	})
	c.Proxy.Break()
	b.sees("No manager answers, so this is the last known state", "2 of 2")
	lost.Store(false)
	if _, err := c.Client.Services.ScaleService(t.Context(), &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 3}); err != nil {
		t.Fatal(err)
	}
	b.sees("3 of 3")
	if b.count(".lost") != 0 {
		t.Error("the page still says that no manager answers")
	}
}
