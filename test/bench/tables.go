package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// measureTables measures two real agents, each in a network namespace, in a cluster of 5,000 simulated
// nodes. So their WireGuard devices, routes and packet rules have the size that they have in such a cluster.
// The simulated nodes answer no packets, so the agents also repeat their handshakes with all of them.
func measureTables(ctx context.Context, b *bench) error {
	const limit = "WARREN_WIREGUARD_MEMORY_LIMIT"
	if err := os.Setenv(limit, "2g"); err != nil { // WireGuard as a program needs more than its default limit
		return err
	}
	defer os.Unsetenv(limit)
	return b.withFleet(ctx, largeFleet, func(ctx context.Context, f *fleet) error {
		h, err := b.host(ctx)
		if err != nil {
			return err
		}
		if err := f.join(ctx); err != nil {
			return err
		}
		begin := time.Now()
		if _, err := f.addAgent(ctx, b); err != nil {
			return err
		}
		b.row("tables_join_ms", milliseconds(time.Since(begin)), "ms", fmt.Sprintf("from the start of an agent until its overlay is up, with %d peers", f.size))
		entrance, err := f.addAgent(ctx, b)
		if err != nil {
			return err
		}
		var calm, afterJoin []time.Duration
		for i := range max(3, b.rounds) {
			time.Sleep(fleetSettle)
			took, err := f.serveThrough(ctx, h, entrance, webPort+2*i)
			if err != nil {
				return err
			}
			calm = append(calm, took)
			n, err := f.joinNode(ctx, f.size+i)
			if err != nil {
				return err
			}
			f.attend(ctx, n)
			if err := f.awaitOverlay(ctx, n.hostname); err != nil {
				return err
			}
			if took, err = f.serveThrough(ctx, h, entrance, webPort+2*i+1); err != nil {
				return err
			}
			afterJoin = append(afterJoin, took)
		}
		b.row("tables_publish_ms", milliseconds(median(calm)), "ms", "from the creation of a service until it answers through another node")
		b.row("tables_busy_publish_ms", milliseconds(median(afterJoin)), "ms", "the same just after a node has joined")
		for name, p := range map[string]*process{"agent": f.agents[0].process, "wireguard": f.agents[0].wireguard} {
			resident, err := p.residentMB()
			if err != nil {
				return err
			}
			b.row("tables_"+name+"_rss_mb", resident, "MB", "")
		}
		return nil
	})
}

// addAgent starts a real agent on a new machine, and waits until its overlay is up. It returns the address
// of the machine.
func (f *fleet) addAgent(ctx context.Context, b *bench) (string, error) {
	machine, address, err := b.machine.underlay.join()
	if err != nil {
		return "", err
	}
	f.machines = append(f.machines, machine)
	// The manager listens on the loopback address of the real machine.
	l, err := listen(ctx, machine.handle, f.addr)
	if err != nil {
		return "", err
	}
	f.closers = append(f.closers, l)
	go forward(ctx, l, f.addr)
	token, err := f.joinToken(ctx)
	if err != nil {
		return "", err
	}
	if err := b.startAgent(ctx, f.cluster, machine, token, len(f.machines)); err != nil {
		return "", err
	}
	a := f.agents[len(f.agents)-1]
	if err := f.awaitOverlay(ctx, a.name); err != nil {
		return "", fmt.Errorf("%w%s", err, a.output())
	}
	return address, nil
}

// awaitOverlay waits until the manager knows that the overlay of a node is up.
func (c *cluster) awaitOverlay(ctx context.Context, node string) error {
	return untilAtMost(ctx, 2*time.Minute, "the overlay of "+node+" is up", func() (bool, error) {
		n, _ := c.nodes.GetNode(ctx, &warrenv1.GetNodeRequest{Ref: node}) // fails until the agent has joined
		return n.GetEntry().GetNode().GetStatus().GetOverlay().GetState() == warrenv1.OverlayState_OVERLAY_STATE_UP, nil
	})
}

// serveThrough creates a service with a published port and one task on the first agent. It returns how long it
// takes until a client outside the cluster gets an answer at the address `entrance`.
func (f *fleet) serveThrough(ctx context.Context, h *host, entrance string, port int) (time.Duration, error) {
	s := served(fmt.Sprintf("web-%d", port), h.image)
	s.GetReplicated().Replicas, s.Endpoint.Ports[0].Published = 1, uint32(port)
	s.Placement.Constraints = []string{"node.hostname == " + f.agents[0].name}
	client := &http.Client{Transport: h.underlay.transport(), Timeout: 100 * time.Millisecond} // TCP would repeat a lost request only after 1 s
	defer client.CloseIdleConnections()
	begin := time.Now()
	if err := f.create(ctx, s); err != nil {
		return 0, err
	}
	err := awaitAnswer(ctx, client, "http://"+net.JoinHostPort(entrance, strconv.Itoa(port)))
	return time.Since(begin), err
}

// forward connects each client of the listener with an address, until the listener is closed.
func forward(ctx context.Context, l net.Listener, to string) {
	for {
		here, err := l.Accept()
		if err != nil {
			return
		}
		there, err := new(net.Dialer).DialContext(ctx, "tcp", to)
		if err != nil {
			_ = here.Close()
			continue
		}
		for _, way := range [][2]net.Conn{{here, there}, {there, here}} {
			go func() {
				_, _ = io.Copy(way[0], way[1]) // ends when one side closes its connection
				_, _ = here.Close(), there.Close()
			}()
		}
	}
}
