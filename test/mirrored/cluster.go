//go:build linux

// Package mirrored runs PostgreSQL on mirrored volumes, for the tests and benchmarks that need DRBD in
// real kernels. Only the nodes with copies are QEMU guests, because emulation is slow. The managers
// run on ordinary test machines, and the clients in this process.
//
// Start reading at [Start], then [Cluster.CreateDatabase] and [Database.Check].
package mirrored

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

// AwaitAtMost limits each wait. It is several times as long as the slowest step, the boot of a guest,
// so that no test fails on a busy host.
const AwaitAtMost = 6 * time.Minute

// CopiesDir is the folder in which warren-mirror keeps the copies. Each guest has a separate disk for
// it, so a fault of this disk spares the agent.
const CopiesDir = "/var/lib/warren/mirror"

// Options configures a cluster.
type Options struct {
	// BinDir is the folder with Warren's programs.
	BinDir string
	// Packages is a folder with Warren's .deb packages. Set either this field or BinDir.
	Packages string
	// PostgresScript is the path of test/image/postgres.sh.
	PostgresScript string
	// Log receives the journals of all machines.
	Log io.Writer
}

// Cluster has managers on the machines m1, m2 and m3, and the guests v1 and v2 as nodes. m1 is a node
// too, but it cannot have copies.
type Cluster struct {
	Lab *machine.Lab
	// Image is the name of the PostgreSQL image, which all guests already have.
	Image string

	journal   *journal
	installer installer
}

// Start boots a cluster, and returns when both guests can have copies. The caller must close the
// cluster.
func Start(ctx context.Context, options Options) (*Cluster, error) {
	lab, err := machine.NewLab(ctx, machine.Options{BinDir: options.BinDir})
	if err != nil {
		return nil, err
	}
	c, err := StartIn(ctx, lab, options)
	if err != nil {
		return nil, errors.Join(err, lab.Close())
	}
	return c, nil
}

// StartIn is like Start, for an empty lab that the caller has created.
func StartIn(ctx context.Context, lab *machine.Lab, options Options) (*Cluster, error) {
	c := &Cluster{Lab: lab, Image: lab.Registry() + "/postgres:15", journal: newJournal(ctx, options.Log)}
	c.installer = fromBinaries{c}
	if options.Packages != "" {
		c.installer = fromPackages{c, options.Packages}
	}
	if err := c.start(ctx, options.PostgresScript); err != nil {
		c.journal.close()
		return nil, fmt.Errorf("start a cluster for mirrored volumes: %w", err)
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context, script string) error {
	postgres, err := image.Postgres(ctx, script)
	if err != nil {
		return err
	}
	if err := image.Push(ctx, postgres, c.Image, c.Lab.RegistryTransport()); err != nil {
		return err
	}
	// The managers never become guests, but only the guests' root file system has drbd-utils.
	managers, err := c.Lab.BootForVM(ctx, "m1", "m2", "m3")
	if err != nil {
		return err
	}
	for _, m := range managers {
		c.journal.follow(m)
	}
	if err := c.installer.create(ctx, managers); err != nil {
		return err
	}
	return c.AddGuests(ctx, "v1", "v2")
}

// Close removes the machines.
func (c *Cluster) Close() error {
	c.journal.close()
	return c.Lab.Close()
}

// Logf adds a line to the log, between the lines of the machines.
func (c *Cluster) Logf(format string, args ...any) {
	c.journal.add("test", fmt.Sprintf(format, args...))
}

// AddGuests boots guests and joins them to the cluster. It returns when they can have copies.
func (c *Cluster) AddGuests(ctx context.Context, names ...string) error {
	prepare := func(ctx context.Context, m *machine.Machine) error {
		if err := errors.Join(c.installer.prepare(ctx, m), chooseRuntime(ctx, m)); err != nil {
			return err
		}
		return m.Pull(ctx, c.Image)
	}
	c.Logf("booting %v", names)
	guests, err := c.Lab.BootVMs(ctx, machine.VMOptions{Prepare: prepare, DataDir: CopiesDir, DiskBytes: 8 << 30}, names...)
	if err != nil {
		return err
	}
	for _, m := range guests {
		c.journal.follow(m)
	}
	if err := c.installer.add(ctx, guests); err != nil {
		return err
	}
	return c.AwaitGuests(ctx, guests...)
}

// chooseRuntime makes a guest's agent use the OCI runtime in the variable WARREN_TEST_RUNTIME, such as crun.
func chooseRuntime(ctx context.Context, m *machine.Machine) error {
	runtime := os.Getenv("WARREN_TEST_RUNTIME")
	if runtime == "" {
		return nil
	}
	_, err := m.Run(ctx, "sh", "-ec", `mkdir -p /etc/warren; echo "oci-runtime: $0" >>/etc/warren/agent.yaml`, runtime)
	return err
}

// AwaitGuests waits until the nodes of these guests are ready, can have copies, and reach each other.
func (c *Cluster) AwaitGuests(ctx context.Context, guests ...*machine.Machine) error {
	return cluster.AwaitWithin(ctx, AwaitAtMost, "nodes that can have copies", func(ctx context.Context) error {
		for _, m := range guests {
			node, err := c.Node(ctx, m)
			if err != nil {
				return err
			}
			state, support := node.GetStatus().GetState(), node.GetFacts().GetMirrors()
			if state != warrenv1.NodeState_NODE_STATE_READY || support == nil || support.GetMissing() != "" {
				return fmt.Errorf("%s: %v, support for mirrored volumes: %v", m.Name(), state, support)
			}
		}
		_, err := c.Ctl(ctx, "network", "check", "--count", "1")
		return err
	})
}

// Guests returns all guests, including those that are off.
func (c *Cluster) Guests() []*machine.Machine {
	return slices.DeleteFunc(c.Lab.Machines(), func(m *machine.Machine) bool { return !m.IsVM() })
}

// Node returns the node of a machine.
func (c *Cluster) Node(ctx context.Context, m *machine.Machine) (*warrenv1.Node, error) {
	res, err := warrenv1connect.NewNodeServiceClient(c.api()).GetNode(ctx, &warrenv1.GetNodeRequest{Ref: m.Name()})
	return res.GetEntry().GetNode(), err
}

// api returns a client for the socket of the manager on m1.
func (c *Cluster) api() *connect.Client {
	return rpc.NewClient(&http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			socket := fmt.Sprintf("/proc/%d/root/run/warren/manager.sock", c.Lab.Machine("m1").Leader())
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}, "http://manager")
}

// Ctl runs warrenctl on m1.
func (c *Cluster) Ctl(ctx context.Context, args ...string) (string, error) {
	return c.Lab.Machine("m1").Run(ctx, append([]string{"warrenctl"}, args...)...)
}

// Isolate cuts or heals the links between a machine and all other machines. The clients still reach
// the machine, so they would notice if a replaced writer confirmed a row.
func (c *Cluster) Isolate(ctx context.Context, m *machine.Machine, cut bool) error {
	change := m.HealLink
	if cut {
		change = m.CutLink
	}
	others := slices.DeleteFunc(c.Lab.Machines(), func(other *machine.Machine) bool { return other == m })
	return Each(others, func(other *machine.Machine) error { return change(ctx, other) })
}

// Each calls a function for all values at the same time, and returns the first error.
func Each[T any](values []T, do func(T) error) error {
	var group errgroup.Group
	for _, value := range values {
		group.Go(func() error { return do(value) })
	}
	return group.Wait()
}
