package datacmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackBackup contains the commands about backups of stacks.
type StackBackup struct {
	Save StackBackupSave `cmd:"" default:"withargs" hidden:"" help:"Back up a stack now, or on a schedule."`
	Ls   StackBackupLs   `cmd:"" aliases:"list" help:"List the backups of a stack."`
}

// Help returns the text below the usage line.
func (StackBackup) Help() string {
	return "Saves the stack's volumes, writable folders, deploy, files and secrets, without a stop.\n\n" +
		"The stack's schedule stores the target and all other settings. Flags that you leave out keep their values. " +
		"Without --schedule, the command also makes one backup now." + `

Examples:

    warrenctl stack backup shop --schedule '@every 15m' --to s3://backups/shop --passphrase-file key
    warrenctl stack backup shop`
}

// StackBackupSave is the command `stack backup STACK`.
type StackBackupSave struct {
	scheduleSettings
	rehearsalSettings
	Name   string `complete:"schedule" help:"Name of the schedule, to have several (default: stack-backup-STACK)." placeholder:"NAME"`
	DryRun bool   `aliases:"plan" help:"Change nothing. Show how each volume would be saved."`
	Quiet  bool   `short:"q" help:"Show no plan and no progress."`
	Output string `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`
	Stack  string `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackBackupSave) Help() string { return StackBackup{}.Help() }

// Run runs the command.
func (c *StackBackupSave) Run(ctx context.Context, s *command.Session) error {
	// The plain command does not touch schedules and secrets, so that the stack's operator can run it.
	rehearses := c.rehearsalSettings != (rehearsalSettings{})
	onlyRehearses := rehearses && c.scheduleSettings == scheduleSettings{Timezone: c.Timezone}
	store := func() error {
		if onlyRehearses || c.scheduleSettings == (scheduleSettings{}) {
			return nil
		}
		return c.storeSettings(ctx, s)
	}
	var err error
	if rehearses {
		err = c.storeRehearsals(ctx, s, store)
	} else {
		err = store()
	}
	switch {
	case err != nil, onlyRehearses && !c.DryRun:
		return err
	case c.DryRun:
		defer s.Err.Printf("Nothing has changed.")
		return c.showPlan(ctx, s)
	case c.Schedule == "":
		return c.backUp(ctx, s)
	}
	if !c.Quiet || c.Output != "text" {
		if err := c.showPlan(ctx, s); err != nil {
			return fmt.Errorf("schedule %s is stored, but a backup is not possible now: %w", c.Name, err)
		}
	}
	if c.Output != "text" {
		return nil
	}
	return s.Print(c.Name)
}

// showPlan prints how a backup would save each part of the stack.
func (c *StackBackupSave) showPlan(ctx context.Context, s *command.Session) error {
	ctx, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	plan, err := s.Backups.DryRunStackBackup(ctx, &warrenv1.DryRunStackBackupRequest{Stack: c.Stack})
	if err != nil {
		return err
	}
	defer s.Warn(plan.GetWarnings()...)
	if c.Output != "text" {
		return output.Document(s.Out, c.Output, plan)
	}
	return output.ListFlags{}.List(s.Out, view.BackupParts(plan.GetParts()))
}

// backUp makes one backup, and prints the result.
func (c *StackBackupSave) backUp(ctx context.Context, s *command.Session) error {
	stream, err := s.Backups.BackUpStack(ctx, &warrenv1.BackUpStackRequest{Stack: c.Stack, Schedule: c.Name})
	if err != nil {
		return err
	}
	defer stream.Close()
	shown := newBackupProgress(s, c.Quiet, c.Stack)
	var b *warrenv1.StackBackup
	for b == nil {
		msg, err := stream.Receive()
		if err != nil {
			return shown.failed(ctx, err, fmt.Sprintf("The backup may continue: `warrenctl stack backup ls %s` lists it "+
				"when it is complete.", c.Stack))
		}
		shown.update(msg.GetProgress())
		b = msg.GetBackup()
	}
	shown.End()
	s.Warn(b.GetWarnings()...)
	if c.Output != "text" {
		return output.Document(s.Out, c.Output, b)
	}
	return s.Print(view.SavedStack(b))
}

// StackBackupLs is the command `stack backup ls`.
type StackBackupLs struct {
	output.ListFlags `set:"columns={{.ID}}: {{.Time}}"`
	SourceFlags      `group:"Backups without a schedule"`
	Stack            string `arg:"" complete:"stack" help:"Name of the stack."`
}

// Help returns the text below the usage line.
func (StackBackupLs) Help() string {
	return "The newest backup comes first. METHOD says how the data was made consistent. " +
		"A backup with the note \"kept\" has lost or replaced data, so the flags --keep-… do not apply to it. " +
		"-o wide shows what a backup has left out.\n\n" +
		"Example:\n\n    warrenctl stack backup ls shop"
}

// Run runs the command.
func (c *StackBackupLs) Run(ctx context.Context, s *command.Session) error {
	from, err := c.source(ctx, s)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	var warnings []string
	var rehearsal string
	all, err := rpc.All(ctx, s.Backups.ListStackBackups, func(page string) *warrenv1.ListStackBackupsRequest {
		return &warrenv1.ListStackBackupsRequest{Stack: c.Stack, From: from, PageToken: page}
	}, func(res *warrenv1.ListStackBackupsResponse) []*warrenv1.StackBackup {
		warnings, rehearsal = append(warnings, res.GetWarnings()...), res.GetRehearsal()
		return res.GetBackups()
	})
	if err != nil {
		return err
	}
	slices.Sort(warnings)
	defer s.Warn(slices.Compact(warnings)...)
	if rehearsal != "" {
		defer s.Err.Printf("Rehearsals: %s.", output.OneLine(rehearsal))
	}
	return c.List(s.Out, view.StackBackups(all, s.Now()))
}

// backupProgress shows the progress of a backup or a restore: with a meter on a terminal, and otherwise
// with a line for each step.
type backupProgress struct {
	*command.Meter
	session *command.Session
	name    string
	pace    progress.Pace
}

func newBackupProgress(s *command.Session, quiet bool, name string) *backupProgress {
	on := command.LookOn{Quiet: quiet}.Streams(s).Err
	return &backupProgress{Meter: command.NewMeter(on, "done"), session: s, name: name}
}

func (p *backupProgress) update(now *warrenv1.BackupProgress) {
	step := output.OneLine(now.GetActivity())
	if total := now.GetTotalBytes(); total > 0 && !p.On.Terminal {
		step += fmt.Sprintf(", %d %%", min(100, 100*now.GetDoneBytes()/total))
	}
	if step != "" && p.pace.Due(step, p.session.Now()) {
		p.End()
		p.On.Printf("%s: %s", p.name, step)
	}
	if now.GetDoneBytes() > 0 {
		p.Show(now.GetDoneBytes(), now.GetTotalBytes())
	}
}

// failed returns the error for a stream that has ended before its result. It prints `uncertain` if the
// managers may continue the work.
func (p *backupProgress) failed(ctx context.Context, err error, uncertain string) error {
	p.End()
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = connect.NewError(connect.CodeUnavailable, "the connection to the manager has ended")
	}
	if ctx.Err() != nil || client.Transient(err) {
		p.session.Err.Printf("%s", uncertain)
	}
	return err
}
