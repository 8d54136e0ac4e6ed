package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	loadNodes    = 100
	loadServices = 10
	loadReplicas = 10_000 // replicas of each service
)

// measureLoad measures the memory of a manager that has 100,000 tasks on 100 nodes. The nodes are
// simulated: they are sessions of this process, which immediately report every assigned task as
// running. The manager cannot distinguish them from real nodes, but the machine does not have to
// run 100,000 containers.
func measureLoad(ctx context.Context, b *bench) (err error) {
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
	begin := time.Now()
	for i := range loadServices {
		if err := c.create(ctx, hostSpec(fmt.Sprintf("load-%d", i), "hello:1", loadReplicas)); err != nil {
			return err
		}
	}
	for i := range loadServices {
		err := c.watch(ctx, fmt.Sprintf("load-%d", i), func(p *warrenv1.ServiceProgress) bool { return p.GetRunning() == loadReplicas })
		if err != nil {
			return err
		}
	}
	b.row("tasks_100k_s", time.Since(begin).Seconds(), "s", "from the first call to 100,000 tasks reported running")
	time.Sleep(settle)
	resident, err := c.manager.residentMB()
	if err != nil {
		return err
	}
	b.row("manager_rss_100k_mb", resident, "MB", "with 100,000 running tasks on 100 nodes")
	stop()
	if err := group.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return b.restart(c)
}

// attend joins simulated nodes, which stay connected until ctx ends.
func (c *cluster) attend(ctx context.Context, group *errgroup.Group, nodes int) error {
	for i := range nodes {
		node, err := c.join(ctx, fmt.Sprintf("node-%03d", i))
		if err != nil {
			return err
		}
		group.Go(func() error { return node.attend(ctx) })
	}
	return nil
}

// restart kills the manager and starts it again. It measures how long the new process takes until
// it answers requests about the cluster with all tasks.
func (b *bench) restart(c *cluster) error {
	ctx := context.Background()
	if err := c.manager.command.Process.Kill(); err != nil {
		return err
	}
	if err := c.manager.stop(); err != nil {
		return err
	}
	c.http.CloseIdleConnections()
	begin := time.Now()
	var err error
	if c.manager, err = c.startProcess(b.bin); err != nil {
		return err
	}
	err = until(ctx, "the manager leads again", func() (bool, error) {
		res, err := c.cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
		return err == nil && res.GetTasks() == loadServices*loadReplicas, nil
	})
	b.row("manager_restart_100k_ms", milliseconds(time.Since(begin)), "ms", "from the start after a kill -9 to an answer with all 100,000 tasks")
	return err
}
