package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	meshNodes   = 50 // more would overload two processors while they join
	meshCallers = 8  // nodes that are asked at the same time
)

// measureMesh measures a cluster of real agents, each with WireGuard, routes and packet rules in a network
// namespace of its own. The benchmark `fleet` has more nodes, but they have none of these.
func measureMesh(ctx context.Context, b *bench) (err error) {
	begin := time.Now()
	c, err := b.startCluster(ctx, meshNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	b.row("mesh_join_s", time.Since(begin).Seconds(), "s", fmt.Sprintf("%d agents joined, each with its overlay", meshNodes))
	time.Sleep(fleetSettle)
	percent, err := c.agents[meshNodes/2].process.share(ctx, fleetSettle)
	if err != nil {
		return err
	}
	resident, err := c.agents[meshNodes/2].process.residentMB()
	if err != nil {
		return err
	}
	b.row("mesh_agent_idle_percent", percent, "%", fmt.Sprintf("of a processor, in an idle agent with %d peers", meshNodes-1))
	b.row("mesh_agent_rss_mb", resident, "MB", "")

	s := served("web", b.machine.image)
	s.Endpoint.Ports[0].Published = webPort
	if err := c.create(ctx, s); err != nil {
		return err
	}
	if err := c.converged(ctx, "web"); err != nil {
		return err
	}
	begin = time.Now()
	if err := c.askAllNodes(ctx, b.machine.underlay.transport()); err != nil {
		return err
	}
	b.row("mesh_publish_ms", milliseconds(time.Since(begin)), "ms", "from the start of a service's tasks until each node has answered on its published port")

	tasks, err := c.placed(ctx, "web")
	if err != nil {
		return err
	}
	for _, victim := range c.agents[1:] { // the manager runs on the first machine
		if len(tasks[victim.name]) > 0 {
			took, err := c.unplug(ctx, victim, "web", replicas)
			if err == nil {
				b.row("mesh_node_loss_ms", milliseconds(took), "ms", "a node's plug pulled until its task runs elsewhere")
			}
			return err
		}
	}
	return errors.New("only the manager's machine has tasks")
}

// askAllNodes sends requests to the published port of each node, until the node answers one.
func (c *cluster) askAllNodes(ctx context.Context, transport *http.Transport) error {
	nodes, err := c.nodes.ListNodes(ctx, &warrenv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, Timeout: answerAtMost}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(meshCallers)
	for _, n := range nodes.GetNodes() {
		url := "http://" + net.JoinHostPort(n.GetNode().GetStatus().GetAddr(), strconv.Itoa(webPort))
		group.Go(func() error { return awaitAnswer(ctx, client, url) })
	}
	return group.Wait()
}

// awaitAnswer sends requests until one is answered with the status 200.
func awaitAnswer(ctx context.Context, client *http.Client, url string) error {
	return until(ctx, url+" answers", func() (bool, error) { return askOnce(ctx, client, url) == nil, nil })
}
