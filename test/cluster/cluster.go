//go:build linux

// Package cluster runs Warren's daemons on the machines of a lab, as systemd services, and creates
// a cluster from them as a user would.
//
// A lab is a set of test machines: see package machine. This package uses only the command line of
// the daemons. Start reading at [Start].
package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/systemd"
	"github.com/cuemby/warren/test/machine"
)

// These are the names of the daemons' systemd units.
const (
	ManagerUnit = "warren-manager"
	AgentUnit   = "warren-agent"
)

// Programs are the names of Warren's programs.
var Programs = []string{"warren-manager", "warren-agent", "warren-ingress", "warrenctl"}

const managerPort = "7420"

const (
	awaitAtMost = 3 * time.Minute
	askAgain    = 20 * time.Millisecond
	// The pause between two calls is pausePerCall times as long as the last call took. Each call
	// starts programs in a machine, which costs processor time. Without the pause, several waiting
	// tests would slow down the work for which they wait. A call of several seconds mostly waits
	// itself, so the pause is at most pauseAtMost.
	pausePerCall = 3
	pauseAtMost  = 2 * time.Second
)

// ManagerCommand returns the command line of a manager.
func ManagerCommand() []string { return []string{"warren-manager"} }

// AgentCommand returns the command line of an agent that may pull images from this registry over
// plain HTTP.
func AgentCommand(registry string) []string {
	return []string{"warren-agent", "--insecure-registry", registry}
}

// Addr returns the address of the manager on a machine.
func Addr(manager *machine.Machine) string {
	return net.JoinHostPort(manager.IP().String(), managerPort)
}

// WithRestic returns Programs, and restic if binDir has it. The demo does not build restic.
func WithRestic(binDir string) []string {
	if _, err := os.Stat(filepath.Join(binDir, "warren-restic")); err != nil {
		return Programs
	}
	return append([]string{"warren-restic"}, Programs...)
}

// CheckBinaries checks that binDir contains all of Warren's programs. The machines use the programs
// in this folder. If a program is missing, the error tells the user what to do.
func CheckBinaries(binDir string) error {
	for _, name := range Programs {
		if _, err := os.Stat(filepath.Join(binDir, name)); err != nil {
			return fmt.Errorf("run \"make build\" first: %w", err)
		}
	}
	return nil
}

// Start creates a cluster from these machines. The first machine runs the manager, and every
// machine runs an agent. initFlags are the flags for `warrenctl cluster init`. Start returns when
// every node is ready.
func Start(ctx context.Context, registry string, initFlags []string, machines ...*machine.Machine) error {
	manager := machines[0]
	if err := StartManager(ctx, manager); err != nil {
		return err
	}
	initialise := append([]string{"warrenctl", "cluster", "init"}, initFlags...)
	if _, err := manager.Run(ctx, initialise...); err != nil {
		return err
	}
	if err := StartAgents(ctx, registry, manager, machines...); err != nil {
		return err
	}
	return AwaitNodes(ctx, manager, len(machines))
}

// StartTrio boots the machines m1, m2 and m3, and creates a cluster in which each of them is a
// manager and a node.
func StartTrio(ctx context.Context, lab *machine.Lab) error {
	machines, err := lab.BootAll(ctx, "m1", "m2", "m3")
	if err != nil {
		return err
	}
	if err := Start(ctx, lab.Registry(), nil, machines...); err != nil {
		return err
	}
	for _, m := range machines[1:] {
		if err := JoinManager(ctx, m, machines[0]); err != nil {
			return err
		}
	}
	return nil
}

// StartAgents starts an agent on each of the machines and joins it to the manager's cluster.
func StartAgents(ctx context.Context, registry string, manager *machine.Machine, machines ...*machine.Machine) error {
	token, err := JoinToken(ctx, manager, "worker")
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, m := range machines {
		group.Go(func() error {
			if err := StartAgent(ctx, m, registry); err != nil {
				return err
			}
			_, err := m.Run(ctx, "warrenctl", "cluster", "join", "--token", token, Addr(manager))
			return err
		})
	}
	return group.Wait()
}

// JoinToken returns the join token for a role: worker or manager.
func JoinToken(ctx context.Context, manager *machine.Machine, role string) (string, error) {
	token, err := manager.Run(ctx, "warrenctl", "cluster", "join-token", "--quiet", role)
	return strings.TrimSpace(token), err
}

// JoinManager starts a manager on machine m and joins it to the cluster of another manager. It
// returns when the new manager is a voter.
func JoinManager(ctx context.Context, m, manager *machine.Machine) error {
	token, err := JoinToken(ctx, manager, "manager")
	if err != nil {
		return err
	}
	if err := StartManager(ctx, m); err != nil {
		return err
	}
	_, err = m.Run(ctx, "warrenctl", "cluster", "join", "--token", token, Addr(manager))
	return err
}

// StartManager starts the manager on a machine. It returns when the manager accepts API calls.
func StartManager(ctx context.Context, m *machine.Machine) error {
	units, _ := fs.Glob(systemd.Files, "warren-git-*") // the pattern is valid
	if err := install(ctx, m, ManagerUnit, append(units, "warren-manager.service")...); err != nil {
		return err
	}
	return m.StartInstalled(ctx, ManagerUnit, ManagerCommand())
}

// StartAgent starts the agent on a machine. If the flags do not name a cluster, the agent belongs
// to no cluster until a user makes it join one.
func StartAgent(ctx context.Context, m *machine.Machine, registry string, flags ...string) error {
	units := []string{"warren-agent.service", "warren-shutdown.service", "warren-wireguard.service", "warren-wireguard.socket"}
	if err := install(ctx, m, AgentUnit, units...); err != nil {
		return err
	}
	return m.StartInstalled(ctx, AgentUnit, append(AgentCommand(registry), flags...))
}

// install installs systemd units on a machine, and creates the account and the folders that they
// need. The daemon's package does the same.
func install(ctx context.Context, m *machine.Machine, daemon string, units ...string) error {
	files := map[string]string{}
	for _, name := range append([]string{daemon + ".sysusers", daemon + ".tmpfiles"}, units...) {
		file, err := systemd.Files.ReadFile(name)
		if err != nil {
			return err
		}
		files[name] = string(file)
	}
	if err := m.InstallAccounts(ctx, daemon, files[daemon+".sysusers"], files[daemon+".tmpfiles"]); err != nil {
		return err
	}
	for _, name := range units {
		if err := m.InstallUnit(ctx, name, files[name]); err != nil {
			return err
		}
	}
	return nil
}

// AwaitNodes waits until at least count nodes are ready.
func AwaitNodes(ctx context.Context, manager *machine.Machine, count int) error {
	return Await(ctx, fmt.Sprintf("%d ready nodes", count), func(ctx context.Context) error {
		nodes, err := manager.Run(ctx, "warrenctl", "node", "ls")
		if err == nil && countFields(nodes, "ready") < count {
			err = errors.New(nodes)
		}
		return err
	})
}

// countFields counts the lines of a table in which one field is equal to the given text. It ignores
// the difference between upper and lower case.
func countFields(table, text string) int {
	count := 0
	for line := range strings.Lines(table) {
		for field := range strings.FieldsSeq(line) {
			if strings.EqualFold(field, text) {
				count++
				break
			}
		}
	}
	return count
}

// Await calls the function `ask` repeatedly until `ask` returns no error, like a user who repeats a
// command. It fails after a time that is much longer than any step of a test should take, and then
// returns the last error of `ask`.
func Await(ctx context.Context, what string, ask func(context.Context) error) error {
	return AwaitWithin(ctx, awaitAtMost, what, ask)
}

// AwaitWithin is like Await, but fails after the duration atMost.
func AwaitWithin(ctx context.Context, atMost time.Duration, what string, ask func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, atMost)
	defer cancel()
	last := errors.New("no answer")
	for {
		begun := time.Now()
		err := ask(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil { // otherwise ask was interrupted, and its error means nothing
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out after %v of waiting for %s: %w", atMost, what, last)
		case <-time.After(min(max(askAgain, pausePerCall*time.Since(begun)), pauseAtMost)):
		}
	}
}
