package deploycmd

import (
	"context"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
)

// StackCopy is the command `stack copy`.
type StackCopy struct {
	datacmd.CopyFlags
	command.LookOn
}

// Help returns the text below the usage line.
func (StackCopy) Help() string {
	return "Runs the same services under another name, with their own copy of the data. The original keeps running. " +
		"By default, nothing leaves the copy, and it has no published ports, routes or schedules. " +
		"`stack rm` removes it with its data." + `

Examples:

    warrenctl stack copy shop staging --route shop.example.com=staging.example.com
    warrenctl stack copy shop rescue --at '10m ago' --expires 2h`
}

// Run runs the command.
func (c *StackCopy) Run(ctx context.Context, s *command.Session) error {
	deploy, err := c.Make(ctx, s, c.Quiet)
	if err != nil || deploy == nil || c.Detach {
		return err
	}
	return awaitRestored(ctx, s, c.LookOn, c.Copy, "copied", deploy)
}
