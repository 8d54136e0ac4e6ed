package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netns"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// connectEvery gives 50 new connections a second.
const connectEvery = 20 * time.Millisecond

// measureWaits measures what clients on another node notice while the only task of a service is
// replaced with order stop-first, or killed. The floor is the same as in measurePause.
func measureWaits(ctx context.Context, b *bench) (err error) {
	c, err := b.startCluster(ctx, maxNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	f, err := newFloor(ctx, b.machine)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	from, err := c.caller(ctx, b.machine.image)
	if err != nil {
		return err
	}
	s := served("db", b.machine.image)
	s.GetReplicated().Replicas, s.Update.Order = 1, warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST
	if err := errors.Join(c.create(ctx, s), c.converged(ctx, "db")); err != nil {
		return err
	}
	url, err := c.url(ctx, "db")
	if err != nil {
		return err
	}
	var waits, floors, extras, refusals []time.Duration
	sent, failed := 0, 0
	for range 2 * b.rounds {
		least, err := f.restart(ctx)
		if err != nil {
			return fmt.Errorf("floor: %w", err)
		}
		update, err := connectDuring(ctx, from, url, connectEvery, func() error { return c.forceUpdateOf(ctx, "db") })
		if err != nil {
			return err
		}
		sent, failed = sent+update.sent, failed+len(update.failures)
		waits, floors, extras = append(waits, update.longest), append(floors, least), append(extras, update.longest-least)
		refused, err := c.refusalsAfterKill(ctx, from, url)
		if err != nil {
			return err
		}
		refusals = append(refusals, refused)
	}
	b.row("waits_update_failed", float64(failed), "", fmt.Sprintf("of %d connections during %d updates", sent, len(waits)))
	b.row("waits_update_extra_ms", milliseconds(median(extras)), "ms", fmt.Sprintf("the longest wait of %v, less the floor of %v",
		median(waits).Round(time.Millisecond), median(floors).Round(time.Millisecond)))
	b.row("waits_kill_refused_ms", milliseconds(median(refusals)), "ms", fmt.Sprintf(
		"from kill -9 to the last connection that fails; worst %v", slices.Max(refusals).Round(time.Millisecond)))
	return c.clean(ctx, "db", "caller")
}

// refusalsAfterKill kills the program of the service db, and returns how long afterwards the last failed
// connection was opened.
func (c *cluster) refusalsAfterKill(ctx context.Context, from netns.NsHandle, url string) (time.Duration, error) {
	tasks, err := c.tasks.ListTasks(ctx, &warrenv1.ListTasksRequest{Service: "db", RunningOnly: true})
	if err != nil || len(tasks.GetTasks()) != 1 {
		return 0, errors.Join(err, errors.New("the service db must have exactly one running task"))
	}
	victim := tasks.GetTasks()[0].GetTask().GetStatus()
	time.Sleep(traffic.HoldTime) // the rules of the update would still hold connections
	var killed time.Time
	seen, err := connectDuring(ctx, from, url, askPause, func() error {
		killed = time.Now()
		return errors.Join(syscall.Kill(int(victim.GetPid()), syscall.SIGKILL), c.watch(ctx, "db", func(p *warrenv1.ServiceProgress) bool {
			return p.GetRunning() == 1 && p.GetSlots()[0].GetAttempt() > victim.GetAttempt()
		}))
	})
	return slices.MaxFunc(append(seen.failures, killed), time.Time.Compare).Sub(killed), err
}

// connections is what the clients of connectDuring have seen.
type connections struct {
	sent     int
	longest  time.Duration // of the successful requests
	failures []time.Time   // when these requests began
}

// connectDuring sends requests at a fixed rate, each on a new connection, until a change has ended and
// the service answers again. No request waits for an earlier one.
func connectDuring(ctx context.Context, from netns.NsHandle, url string, every time.Duration, change func() error) (connections, error) {
	if err := askUntilAnswer(ctx, from, url); err != nil {
		return connections{}, err
	}
	asker := &http.Client{Timeout: 2 * traffic.HoldTime, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, from, addr) },
	}}
	var (
		seen    connections
		mu      sync.Mutex
		running sync.WaitGroup
	)
	ask := func() {
		began := time.Now()
		err := askOnce(ctx, asker, url)
		mu.Lock()
		defer mu.Unlock()
		if seen.sent++; err != nil {
			seen.failures = append(seen.failures, began)
		} else {
			seen.longest = max(seen.longest, time.Since(began))
		}
	}
	changed := make(chan error, 1)
	go func() { changed <- errors.Join(change(), askUntilAnswer(ctx, from, url)) }()
	for ticks := time.Tick(every); len(changed) == 0; <-ticks {
		running.Go(ask)
	}
	running.Wait()
	return seen, <-changed
}
