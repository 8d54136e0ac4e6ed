package deploycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackRestore is the command `stack restore`.
type StackRestore struct {
	datacmd.RestoreFlags
	DataOnly bool   `help:"Keep the present services, files and secrets."`
	Node     string `short:"n" complete:"node" help:"Node for data whose own node is down or gone. Default: Warren chooses." placeholder:"NODE"`
	Output   string `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`
	command.LookOn
	Stack string `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackRestore) Help() string {
	return "Returns the data, services, files and secrets to a backup: the newest one, unless you choose another. " +
		"The command shows what would be lost, and asks. If it fails, the stack keeps its present data. " +
		"--detach and --timeout apply only to the start of the services afterwards." + `

Examples:

    warrenctl stack restore shop --at '10m ago'
    warrenctl stack restore shop --from s3://backups/shop --passphrase-file key`
}

// Run runs the command.
func (c *StackRestore) Run(ctx context.Context, s *command.Session) error {
	req := &warrenv1.RestoreStackRequest{Stack: c.Stack, DataOnly: c.DataOnly, Node: c.Node}
	result, err := c.Restore(ctx, s, req, c.Output, c.Quiet)
	if err != nil || result == nil || c.Detach {
		return err
	}
	return awaitRestored(ctx, s, c.LookOn, c.Stack, "restored", result.GetDeploy())
}

// awaitRestored waits for all services of a stack, because a restore also stops the unchanged ones. `done`
// is the word for what has happened to the stack.
func awaitRestored(ctx context.Context, s *command.Session, on command.LookOn, name, done string, deploy *warrenv1.DeployStackResponse) error {
	stack, err := getStack(ctx, s, name)
	if err != nil {
		return err
	}
	targets := stackTargets(deploy.GetStack(), deploy.GetChanges(), true)
	targets = slices.DeleteFunc(targets, func(t progress.Target) bool { return t.Unchanged })
	for _, e := range stack.GetEntry().GetServices() {
		spec := e.GetService().GetSpec()
		changed := slices.ContainsFunc(targets, func(t progress.Target) bool { return t.Name == spec.GetName() })
		if !changed && !specs.IsJob(spec) {
			targets = append(targets, command.TargetOf(e.GetService()))
		}
	}
	err = progress.FollowStack(ctx, s.Client, on.Streams(s), progress.Stack{
		Name: name, Services: targets,
		Continues: fmt.Sprintf("Stopped watching; %s is %s, and starts. See `warrenctl stack services %[1]s`.", name, done),
	}, on.Limits(s))
	if err != nil && !errors.Is(err, failure.ErrInterrupted) {
		return errors.Join(err, fmt.Errorf("stack %s is %s, but does not work yet: see `warrenctl why stack %[1]s`", name, done))
	}
	return err
}
