package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// agent is an agent whose performance is measured. It runs on a simulated machine, which is a
// network namespace.
type agent struct {
	name      string
	machine   *namespace
	host      *host
	number    int // the number in the name of the agent's containerd namespace
	runDir    string
	process   *process
	wireguard *process // userspace WireGuard, if the kernel has none
}

// agentsAtOnce is how many agents start at the same time.
const agentsAtOnce = 10

// startCluster starts a cluster with this number of nodes. The manager runs on the simulated
// machine of the first node. startCluster returns when the overlay is up on all nodes.
func (b *bench) startCluster(ctx context.Context, nodes int) (*cluster, error) {
	h, err := b.host(ctx)
	if err != nil {
		return nil, err
	}
	first, address, err := h.underlay.join()
	if err != nil {
		return nil, err
	}
	c, err := b.startManagerOn(ctx, first, address+":7420", nil)
	if err != nil {
		return nil, errors.Join(err, first.close())
	}
	c.machines, c.hosts = []*namespace{first}, []string{address}
	token, err := c.joinToken(ctx)
	for len(c.machines) < nodes && err == nil {
		var machine *namespace
		if machine, address, err = h.underlay.join(); err == nil {
			c.machines, c.hosts = append(c.machines, machine), append(c.hosts, address)
		}
	}
	for i := 0; i < nodes && err == nil; i++ {
		err = b.startAgent(ctx, c, c.machines[i], token, i+1)
		if err == nil && (i+1 == nodes || (i+1)%agentsAtOnce == 0) {
			err = untilAtMost(ctx, 2*time.Minute, "the nodes are ready and their overlay up", func() (bool, error) { return c.ready(ctx) })
		}
	}
	if err != nil {
		said := []string{c.manager.output()}
		for _, a := range c.agents {
			said = append(said, a.output())
		}
		return nil, fmt.Errorf("start the agents: %w\n%s", errors.Join(err, c.close()), strings.Join(said, ""))
	}
	return c, nil
}

func (b *bench) startAgent(ctx context.Context, c *cluster, machine *namespace, token string, number int) (err error) {
	a := &agent{name: fmt.Sprintf("node-%d", number), machine: machine, host: b.machine, number: number}
	c.agents = append(c.agents, a)
	// Files that need not survive a reboot are in memory, as they are when systemd starts the
	// agent.
	if a.runDir, err = os.MkdirTemp("/run", "warren-bench-"); err != nil {
		return err
	}
	program, socket := filepath.Join(b.bin, "warren-agent"), filepath.Join(a.runDir, "wg.sock")
	if a.wireguard, err = machine.start(c.dir, program, "wireguard", "--socket", socket); err != nil {
		return err
	}
	err = until(ctx, "WireGuard listens", func() (bool, error) {
		_, missing := os.Stat(socket)
		return missing == nil, nil
	})
	if err != nil {
		return err
	}
	dir := filepath.Join(c.dir, a.name)
	a.process, err = machine.start(c.dir, program, "--hostname", a.name,
		"--data-dir", dir, "--run-dir", a.runDir, "--socket", dir+".sock", "--wireguard-socket", socket, "--ingress-socket", a.ingressSocket(),
		"--manager", c.addr, "--join-token-file", token, "--insecure-registry", b.machine.registryAddress(),
		"--containerd-address", b.machine.address(), "--containerd-namespace", warrenNamespace(number),
		"--cgroup-parent", a.groups())
	return err
}

// ready reports whether all nodes and their overlays are ready. It returns an error if the overlay
// of a node has failed.
func (c *cluster) ready(ctx context.Context) (bool, error) {
	res, err := c.nodes.ListNodes(ctx, &warrenv1.ListNodesRequest{})
	if err != nil || len(res.GetNodes()) != len(c.agents) {
		return false, nil //nolint:nilerr // not yet
	}
	for _, n := range res.GetNodes() {
		status := n.GetNode().GetStatus()
		if status.GetOverlay().GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED {
			return false, fmt.Errorf("%s: %s", n.GetNode().GetFacts().GetHostname(), status.GetOverlay().GetError())
		}
		if status.GetState() != warrenv1.NodeState_NODE_STATE_READY || status.GetOverlay().GetState() != warrenv1.OverlayState_OVERLAY_STATE_UP {
			return false, nil
		}
	}
	return true, nil
}

// clean removes services and waits until their containers no longer exist.
func (c *cluster) clean(ctx context.Context, services ...string) error {
	var errs []error
	for _, name := range services {
		errs = append(errs, c.remove(ctx, name))
	}
	for _, a := range c.agents {
		errs = append(errs, a.host.quiet(ctx, warrenNamespace(a.number)))
	}
	return errors.Join(errs...)
}

// ingressSocket returns the path of the agent's socket for warren-ingress.
func (a *agent) ingressSocket() string { return filepath.Join(a.runDir, "ingress.sock") }

// groups returns the path of the cgroup that contains the cgroups of the agent's containers.
func (a *agent) groups() string { return "/" + filepath.Base(a.runDir) }

func (a *agent) output() string {
	if a.process == nil {
		return ""
	}
	return fmt.Sprintf("\n%s:\n%s", a.name, a.process.output())
}

// close stops the agent and removes its containers, mounts and cgroups. Links, routes and rules
// disappear together with the network namespace of the simulated machine.
func (a *agent) close() error {
	var errs []error
	for _, p := range []*process{a.process, a.wireguard} {
		if p != nil {
			errs = append(errs, p.stop())
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	errs = append(errs, a.host.clear(ctx, warrenNamespace(a.number)))
	if a.runDir != "" {
		errs = append(errs, unmountBelow(a.runDir), os.RemoveAll(a.runDir), removeGroups(a.groups()))
	}
	return errors.Join(errs...)
}

// unmountBelow unmounts everything below a directory. After a failed measurement, the network
// namespaces of tasks are still mounted there.
func unmountBelow(dir string) error {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}
	var errs []error
	for line := range strings.Lines(string(mounts)) {
		if fields := strings.Fields(line); len(fields) > 4 && strings.HasPrefix(fields[4], dir+"/") {
			errs = append(errs, unix.Unmount(fields[4], unix.MNT_DETACH))
		}
	}
	return errors.Join(errs...)
}

// removeGroups removes the empty cgroup with this path. With cgroup version 1, each controller has
// its own hierarchy, so there are several cgroups to remove.
func removeGroups(path string) error {
	found, err := filepath.Glob("/sys/fs/cgroup/*" + path)
	if err != nil {
		return err
	}
	var errs []error
	for _, dir := range append(found, "/sys/fs/cgroup"+path) {
		if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, fmt.Errorf("remove the cgroup %s: %w", dir, err))
		}
	}
	return errors.Join(errs...)
}
