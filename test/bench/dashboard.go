package main

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"time"

	"github.com/chromedp/chromedp"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/webui"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	shownServices = 1000
	shownReplicas = 10 // of each service
	// pageWatched is how long the manager's processor time is measured, in turns with and without a
	// page.
	pageWatched = 20 * time.Second
	// updateEvery is the time between two updates of a service, which go on during the measurement.
	updateEvery = 5 * time.Second
)

// firstView returns how long the page took until it had drawn everything in the window, in ms since
// the request.
const firstView = `new Promise(resolve => {
	const look = () => {
		if (!document.querySelector("a.task")) requestAnimationFrame(look);
		else requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
	};
	look();
})`

// change returns when the page has drawn this text, in ms since 1970.
const change = `new Promise(resolve => {
	const look = () => {
		if (!document.querySelector(".verdict").innerText.includes(%q)) return;
		observer.disconnect();
		requestAnimationFrame(() => setTimeout(() => resolve(Date.now())));
	};
	const observer = new MutationObserver(look);
	observer.observe(document.body, { subtree: true, childList: true, characterData: true });
	look();
})`

// measureDashboard measures the dashboard of a cluster with 10,000 tasks on 100 simulated nodes,
// whose heartbeats, samples and updates go on: how fast the page is, and what it costs the manager.
func measureDashboard(ctx context.Context, b *bench) (err error) {
	c, err := b.startManager(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	ctx, stop := context.WithCancel(ctx)
	group, ctx := errgroup.WithContext(ctx)
	defer func() {
		stop()
		if werr := group.Wait(); werr != nil && !errors.Is(werr, context.Canceled) {
			err = errors.Join(err, werr)
		}
	}()
	if err := c.attend(ctx, group, loadNodes); err != nil {
		return err
	}
	name := func(i int) string { return fmt.Sprintf("service-%d", i%shownServices) }
	for i := range shownServices {
		if err := c.create(ctx, hostSpec(name(i), "hello:1", shownReplicas)); err != nil {
			return err
		}
	}
	for i := range shownServices {
		err := c.watch(ctx, name(i), func(p *warrenv1.ServiceProgress) bool { return p.GetRunning() == shownReplicas })
		if err != nil {
			return err
		}
	}

	user, err := client.New(client.Options{Socket: c.socket()})
	if err != nil {
		return err
	}
	server := httptest.NewServer(webui.Handler(user.Transport, user.Base))
	defer server.Close()
	defer server.CloseClientConnections()
	allocator, end := chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.WindowSize(1280, 900),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...) // the browser reaches only the server above
	defer end()
	window, closeWindow := chromedp.NewContext(allocator)
	defer closeWindow()

	var first, updates []float64
	for range b.rounds {
		if err := chromedp.Do(window, chromedp.Navigate(server.URL)); err != nil {
			return err
		}
		ms, err := chromedp.Run(window, chromedp.Evaluate[float64](firstView, chromedp.EvalAwaitPromise))
		if err != nil {
			return err
		}
		first = append(first, ms)
	}
	b.row("dashboard_first_view_ms", median(first), "ms", "from the request until the overview is drawn")

	for i := range 2 * b.rounds {
		begin := time.Now()
		if err := c.scale(ctx, name(i), shownReplicas+1); err != nil {
			return err
		}
		text := fmt.Sprintf("10,%03d tasks", i+1)
		at, err := chromedp.Run(window, chromedp.Evaluate[float64](fmt.Sprintf(change, text), chromedp.EvalAwaitPromise))
		if err != nil {
			return err
		}
		updates = append(updates, at-float64(begin.UnixMicro())/1000)
	}
	b.row("dashboard_update_ms", median(updates), "ms", "from the call that scales a service until the page shows its new task")

	group.Go(func() error { return c.keepUpdating(ctx, name) })
	var without, with []float64
	for range b.rounds {
		for _, to := range []struct {
			address string
			shares  *[]float64
		}{{"about:blank", &without}, {server.URL, &with}} {
			if err := chromedp.Do(window, chromedp.Navigate(to.address)); err != nil {
				return err
			}
			time.Sleep(settle) // the first view is not part of the figure
			share, err := c.manager.share(ctx, pageWatched)
			if err != nil {
				return err
			}
			*to.shares = append(*to.shares, share)
		}
	}
	b.row("dashboard_manager_cpu_percent", median(with)-median(without), "%", fmt.Sprintf("of a processor, in the manager, for an open page; %.1f %% without it", median(without)))
	return nil
}

// keepUpdating updates one service after the other, until ctx ends.
func (c *cluster) keepUpdating(ctx context.Context, name func(int) string) error {
	ticker := time.NewTicker(updateEvery)
	defer ticker.Stop()
	for i := 0; ; i++ {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		current, err := c.services.GetService(ctx, &warrenv1.GetServiceRequest{Ref: name(i)})
		if err != nil {
			return err
		}
		service := current.GetEntry().GetService()
		service.Spec.Task.Container.Image = fmt.Sprintf("hello:%d", i+2)
		if _, err := c.services.UpdateService(ctx, &warrenv1.UpdateServiceRequest{Ref: name(i), Version: service.GetMeta().GetVersion(), Spec: service.GetSpec()}); err != nil {
			return err
		}
	}
}
