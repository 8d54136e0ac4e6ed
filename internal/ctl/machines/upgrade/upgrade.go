package upgrade

import (
	"context"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/machines"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ospackages"
	"github.com/cuemby/warren/internal/version"
)

// Options contains the arguments of `cluster upgrade`.
type Options struct {
	DryRun, Force, OS bool
	Parallel          int
	SSH               string // a target of ssh, which may contain {hostname} and {address}
	Source            machines.Source
	Output            string // the format of the plan
	Version           string // empty for the newest one
	// Confirm asks the user, after the plan was shown.
	Confirm func(context.Context) (bool, error)
}

// Run shows the plan, and upgrades the machines.
func (c *Options) Run(ctx context.Context, s *machines.Session) error {
	if c.Parallel < 1 {
		return failure.Usagef("--parallel is %d, and must be at least 1", c.Parallel)
	}
	if strings.Contains(c.Source.Packages, "://") && c.DryRun {
		return failure.Usagef("--dry-run cannot be combined with the URL of a repository, because the machines would have to use the repository first")
	}
	from, err := machines.OpenSupply(ctx, c.Source, c.release())
	if err != nil {
		return err
	}
	u := &upgrade{Options: c, Session: s, from: from}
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
		s.Err.Printf("All machines run version %s.", ospackages.DisplayVersion(u.version))
		if u.spec.GetPackages() == nil && !from.Given && !c.OS && c.Version == "" {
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
	switch confirmed, err := c.Confirm(ctx); {
	case err != nil:
		return err
	case !confirmed:
		s.Err.Printf("Nothing was changed.")
		return nil
	}
	if err := u.run(ctx); err != nil {
		return fmt.Errorf("%w\nThe upgrade has stopped. Containers keep running. When the problem is solved, run the same command again to continue, or `warrenctl cluster upgrade VERSION` with the old version to go back", err)
	}
	u.remember(ctx)
	s.Err.Printf("All machines run version %s.", ospackages.DisplayVersion(u.version))
	return nil
}

// release returns the version whose published files the source "release" offers.
func (c *Options) release() string {
	if c.Version == "" {
		return version.Version
	}
	return "v" + strings.TrimPrefix(c.Version, "v")
}
