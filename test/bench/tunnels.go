package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	tunnelNodes = 7
	// returning is how many of these nodes fail and return in each round.
	returning = 4
	// handshakesAfter is how long a peer must be silent before WireGuard starts a new handshake.
	// handshakePause is the time between two attempts.
	handshakesAfter = 15 * time.Second
	handshakePause  = 5 * time.Second
)

// measureNewTunnels measures how long after the nodes of a new cluster are shown as ready all of them reach
// each other. All nodes join at the same time.
func measureNewTunnels(ctx context.Context, b *bench) error {
	var waits []time.Duration
	for range b.rounds {
		c, err := b.startCluster(ctx, tunnelNodes)
		if err != nil {
			return err
		}
		took, err := c.awaitTunnels(ctx, c.agents...)
		if err := errors.Join(err, c.close()); err != nil {
			return err
		}
		waits = append(waits, took)
	}
	b.times("tunnels_new", waits, fmt.Sprintf("until all %d nodes of a new cluster reach each other", tunnelNodes))
	return nil
}

// measureReturnedTunnels does the same for nodes that return after a power cut. Some of them get their
// network a few seconds after their agent has started.
func measureReturnedTunnels(ctx context.Context, b *bench) (err error) {
	c, err := b.startCluster(ctx, tunnelNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	var waits []time.Duration
	for range b.rounds {
		if _, err := c.awaitTunnels(ctx, c.agents...); err != nil {
			return err
		}
		var group errgroup.Group
		took, stable := make([]time.Duration, returning), c.agents[:tunnelNodes-returning]
		for i, a := range c.agents[len(stable):] {
			group.Go(func() (err error) {
				if err = c.reboot(ctx, a, time.Duration(i%2)*rand.N(2*handshakePause)); err == nil {
					took[i], err = c.awaitTunnels(ctx, append(slices.Clone(stable), a)...)
				}
				return err
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}
		waits = append(waits, took...)
	}
	b.times("tunnels_return", waits, fmt.Sprintf("until a returned node reaches the others, %d returns", len(waits)))
	return nil
}

// reboot cuts a node's power until the other nodes try handshakes with it. It returns when the node is
// shown as ready again. `late` is the delay between the agent's start and the uplink coming up.
func (c *cluster) reboot(ctx context.Context, a *agent, late time.Duration) (err error) {
	if err := errors.Join(cutPower(ctx, c, a), a.process.stop(), a.wireguard.stop()); err != nil {
		return err
	}
	time.Sleep(handshakesAfter + rand.N(handshakePause))
	for _, p := range []**process{&a.wireguard, &a.process} {
		if *p, err = a.machine.start(c.dir, (*p).command.Args[0], (*p).command.Args[1:]...); err != nil {
			return err
		}
	}
	time.Sleep(late)
	if err := a.machine.up(uplinkName); err != nil {
		return err
	}
	return until(ctx, a.name+" is ready", func() (bool, error) {
		res, err := c.nodes.GetNode(ctx, &warrenv1.GetNodeRequest{Ref: a.name})
		return res.GetEntry().GetNode().GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY, err
	})
}

// awaitTunnels returns the time until all these nodes reach each other over the overlay.
func (c *cluster) awaitTunnels(ctx context.Context, agents ...*agent) (time.Duration, error) {
	began := time.Now()
	var group errgroup.Group
	for i, to := range agents {
		res, err := c.nodes.GetNode(ctx, &warrenv1.GetNodeRequest{Ref: to.name})
		subnet, errSubnet := netip.ParsePrefix(res.GetEntry().GetNode().GetNetwork().GetSubnet())
		if err := errors.Join(err, errSubnet); err != nil {
			return 0, errors.Join(err, group.Wait())
		}
		closedPort := netip.AddrPortFrom(subnet.Addr().Next(), 9).String()
		for _, from := range agents[:i] {
			group.Go(func() error {
				return until(ctx, from.name+" reaches "+to.name, func() (bool, error) {
					ctx, cancel := context.WithTimeout(ctx, askAtMost)
					defer cancel()
					_, err := dial(ctx, from.machine.handle, closedPort)
					return errors.Is(err, syscall.ECONNREFUSED), nil
				})
			})
		}
	}
	err := group.Wait()
	return time.Since(began), err
}
