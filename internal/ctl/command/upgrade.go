package command

import (
	"context"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/ctl/failure"
	"github.com/cuemby/warren/internal/ctl/machines"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/software"
)

// ClusterUpgrade is the command `cluster upgrade`.
type ClusterUpgrade struct {
	DryRun   bool   `help:"Check the machines and show the plan, without changing anything."`
	Yes      bool   `short:"y" help:"Do not ask for confirmation."`
	Force    bool   `short:"f" help:"Upgrade although something in the cluster does not work. Nodes that are not ready keep their version."`
	Parallel int    `default:"10" help:"Upgrade at most this many nodes at the same time (default ${default})." placeholder:"N"`
	OS       bool   `name:"os" help:"Also install the updates of the machines' systems, and restart machines that need it, one after another."`
	SSH      string `name:"ssh" help:"Target of ssh for machines whose agent cannot upgrade them, such as root@{hostname} or root@{address}." placeholder:"TARGET"`
	machines.Source
	Output  string `short:"o" enum:"table,json,yaml" default:"table" help:"Output format of the plan: table, json or yaml." placeholder:"FORM"`
	Version string `arg:"" optional:"" help:"Version to install, such as v1.4.2. Default: the newest one that the package repositories of all machines offer. An older version goes back."`
}

// Help returns the text below the usage line.
func (ClusterUpgrade) Help() string {
	return "Upgrades Warren on all machines: first the managers, one after another, and then the nodes. Containers keep running. " +
		"The command waits after each machine until everything on it works again, and stops at the first problem. Run it again to continue.\n\n" +
		"Examples:\n\n    warrenctl cluster upgrade --dry-run\n    warrenctl cluster upgrade v1.4.2 --yes\n    warrenctl cluster upgrade --ssh root@{hostname}\n    warrenctl cluster upgrade --os"
}

// Run runs the command.
func (c *ClusterUpgrade) Run(ctx context.Context, s *Session) error {
	if c.Parallel < 1 {
		return failure.Usagef("--parallel is %d, and must be at least 1", c.Parallel)
	}
	if c.Packages != "" && c.SSH == "" {
		return failure.Usagef("--packages needs --ssh: without SSH, machines install packages from the repositories that they know")
	}
	if c.Packages != "" && c.DryRun {
		return failure.Usagef("--dry-run cannot be combined with --packages, because the machines would have to receive the packages first")
	}
	u := &upgrade{ClusterUpgrade: c, Session: s}
	defer u.close(context.WithoutCancel(ctx))
	if err := u.prepare(ctx); err != nil {
		return err
	}
	plan := u.plan()
	var err error
	if c.Output != "table" {
		err = output.Value(s.Out, c.Output, plan)
	} else if len(plan) > 0 {
		err = output.ListFlags{Output: c.Output}.List(s.Out, planTable(plan))
	}
	if err != nil {
		return err
	}
	if len(plan) == 0 {
		s.Err.Printf("All machines run version %s.", software.DisplayVersion(u.version))
	}
	if c.OS {
		u.showSystems()
	}
	if c.DryRun || len(plan) == 0 && !c.OS {
		return nil
	}
	if !c.Yes {
		if s.terminal() == nil {
			return failure.Usagef("there is no terminal for the confirmation: give --yes")
		}
		got, err := s.answer(ctx, "Upgrade these machines? [y/N]")
		if err != nil {
			return err
		}
		if word := strings.ToLower(got); word != "y" && word != "yes" {
			s.Err.Printf("Nothing was changed.")
			return nil
		}
	}
	if err := u.run(ctx); err != nil {
		return fmt.Errorf("%w\nThe upgrade has stopped. Containers keep running. When the problem is solved, run the same command again to continue, or `warrenctl cluster upgrade VERSION` with the old version to go back", err)
	}
	s.Err.Printf("All machines run version %s.", software.DisplayVersion(u.version))
	return nil
}
