package command

import (
	"context"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/ctl/failure"
	"github.com/cuemby/warren/internal/ctl/machines"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/software"
	"github.com/cuemby/warren/internal/version"
)

// ClusterUpgrade is the command `cluster upgrade`.
type ClusterUpgrade struct {
	DryRun   bool   `help:"Check the machines and show the plan, without changing anything."`
	Yes      bool   `short:"y" help:"Do not ask for confirmation."`
	Force    bool   `short:"f" help:"Upgrade although something in the cluster does not work. Nodes that are not ready keep their version."`
	Parallel int    `default:"10" help:"Upgrade at most this many nodes at the same time (default ${default})." placeholder:"N"`
	OS       bool   `name:"os" help:"Also install the updates of the machines' systems, and restart machines that need it, one after another."`
	SSH      string `name:"ssh" help:"Target of ssh for machines whose agent cannot upgrade them, such as root@{hostname} or root@{address}. Default for packages from this computer: the targets with which the machines were added." placeholder:"TARGET"`
	machines.Source
	Output  string `short:"o" enum:"table,json,yaml" default:"table" help:"Output format of the plan: table, json or yaml." placeholder:"FORM"`
	Version string `arg:"" optional:"" help:"Version to install, such as v1.4.2. Default: the newest one that all machines can get from the source of the packages. An older version goes back."`
}

// Help returns the text below the usage line.
func (ClusterUpgrade) Help() string {
	return "Upgrades Warren on all machines: first the managers, one after another, and then the nodes. Containers keep running. " +
		"The command waits after each machine until everything on it works again, and stops at the first problem. Run it again to continue.\n\n" +
		"Examples:\n\n    warrenctl cluster upgrade --dry-run\n    warrenctl cluster upgrade v1.4.2 --yes\n    warrenctl cluster upgrade --packages dist --ssh root@{hostname}\n    warrenctl cluster upgrade --os"
}

// Run runs the command.
func (c *ClusterUpgrade) Run(ctx context.Context, s *Session) error {
	if c.Parallel < 1 {
		return failure.Usagef("--parallel is %d, and must be at least 1", c.Parallel)
	}
	if strings.Contains(c.Packages, "://") && c.DryRun {
		return failure.Usagef("--dry-run cannot be combined with the URL of a repository, because the machines would have to use the repository first")
	}
	from, err := openSupply(ctx, c.Source, c.release())
	if err != nil {
		return err
	}
	u := &upgrade{ClusterUpgrade: c, Session: s, from: from}
	defer u.close(context.WithoutCancel(ctx))
	if err := u.prepare(ctx); err != nil {
		return err
	}
	plan := u.plan()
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
		if u.spec.GetPackages() == nil && !from.given && !c.OS && c.Version == "" {
			s.Err.Printf("Their package repositories have no newer one. To upgrade from a folder, give --packages FOLDER --ssh root@{hostname}.")
		}
	}
	if c.OS {
		u.showSystems()
	}
	if c.DryRun {
		return nil
	}
	if len(plan) == 0 && !c.OS {
		u.remember(ctx)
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
	u.remember(ctx)
	s.Err.Printf("All machines run version %s.", software.DisplayVersion(u.version))
	return nil
}

// release returns the version whose published files the source "release" offers.
func (c *ClusterUpgrade) release() string {
	if c.Version == "" {
		return version.Version
	}
	return "v" + strings.TrimPrefix(c.Version, "v")
}
