package datacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RestoreFlags are the flags of the commands that restore from the backups of a stack.
type RestoreFlags struct {
	// At and Backup are pointers, so that an empty variable in a script does not choose the newest backup.
	At       *string `xor:"choice" help:"Choose the stack's last backup up to this local time. Examples: '10m ago', 03:00, 'yesterday 14:00', '2026-11-23 14:00', now." placeholder:"TIME"`
	Backup   *string `xor:"choice" help:"Choose a backup by its id in \"stack backup ls\"." placeholder:"ID"`
	NoBackup bool    `help:"Do not back up the data that is replaced. The restore can then not be undone."`
	DryRun   bool    `aliases:"plan" help:"Change nothing. Show the chosen backup, and what it would replace."`
	Yes      bool    `short:"y" help:"Do not ask for confirmation."`
	SourceFlags
}

// choice returns the backup that the flags name.
func (f *RestoreFlags) choice(ctx context.Context, s *command.Session) (choice *warrenv1.BackupChoice, err error) {
	choice = &warrenv1.BackupChoice{}
	if f.Backup != nil {
		if choice.Id = *f.Backup; choice.GetId() == "" {
			return nil, failure.Usagef("--backup is empty: give an id from `warrenctl stack backup ls STACK`")
		}
	}
	if f.At != nil && *f.At != "now" { // the newest backup does not depend on this computer's clock
		_, at, err := times.ParsePast(*f.At, s.Now()) // 03:00 includes the backup that has begun at 03:00:02
		if errors.Is(err, times.ErrNoTime) {
			err = fmt.Errorf("%w; for an id, use --backup", err)
		}
		if err != nil {
			return nil, failure.Usagef("--at %q: %w", *f.At, err)
		}
		choice.At = timestamppb.New(at)
	}
	choice.From, err = f.source(ctx, s)
	return choice, err
}

// Restore shows what a request would replace, asks the user, restores, and prints the result in the given
// output format. It returns the last message of the managers, or nil after a dry run.
func (f *RestoreFlags) Restore(
	ctx context.Context, s *command.Session, req *warrenv1.RestoreStackRequest, form string, quiet bool,
) (result *warrenv1.RestoreStackResponse, err error) {
	if req.Backup, err = f.choice(ctx, s); err != nil {
		return nil, err
	}
	req.DryRun, req.NoBackup = true, f.NoBackup
	plan, err := callRestore(ctx, s, req, quiet, nil)
	if err != nil {
		return nil, err
	}
	if err := f.showPlan(s, plan, form); err != nil || f.DryRun {
		return nil, err
	}
	what, undo := "stack "+req.GetStack(), "stack restore "+req.GetStack()
	if req.GetVolume() != "" {
		what, undo = "volume "+req.GetVolume(), "volume restore "+req.GetVolume()
	} else if req.GetDataOnly() {
		undo += " --data-only"
	}
	if plan.GetReplaces() && !f.Yes {
		if err := s.Confirm(ctx, "Restore "+what+"?", "--yes"); err != nil {
			return nil, err
		}
	}
	// A newer backup may have been completed while the user read the plan.
	req.DryRun, req.Backup.Id, req.Backup.At = false, plan.GetBackup().GetId(), nil
	if result, err = callRestore(ctx, s, req, quiet, plan.GetWarnings()); err != nil {
		return nil, err
	}
	result.Backup, result.Parts = plan.GetBackup(), plan.GetParts()
	if form != "text" {
		err = output.Document(s.Out, form, result)
	} else {
		err = s.Print("Restored " + what + " to " + view.ChosenBackup(plan.GetBackup(), s.Now()))
	}
	if id := result.GetUndoBackup(); id != "" {
		s.Err.Printf("To undo this, run `%s --backup %s`.", "warrenctl "+undo, output.OneLine(id))
	}
	if name := result.GetPausedSchedule(); name != "" {
		s.Err.Printf("The stack's backups are paused: `warrenctl schedule resume %s` starts them.", output.OneLine(name))
	}
	return result, err
}

// showPlan prints the chosen backup, and what a restore of it replaces.
func (f *RestoreFlags) showPlan(s *command.Session, plan *warrenv1.RestoreStackResponse, form string) (err error) {
	s.Err.Printf("Chose %s.", view.ChosenBackup(plan.GetBackup(), s.Now()))
	on := s.Err
	if f.DryRun {
		on = s.Out
		defer s.Err.Printf("Nothing has changed.")
	}
	defer s.Warn(plan.GetWarnings()...)
	if f.DryRun && form != "text" {
		return output.Document(on, form, plan)
	}
	changes := slices.DeleteFunc(slices.Clone(plan.GetDeploy().GetChanges()), func(c *warrenv1.StackChange) bool {
		return view.StackDone(c) == ""
	})
	for _, table := range []*output.Table{view.BackupParts(plan.GetParts()), view.StackPlan(changes)} {
		if len(table.Rows) > 0 {
			err = errors.Join(err, output.ListFlags{}.List(on, table), on.Println(""))
		}
	}
	if plan.GetReplaces() {
		s.Err.Printf("Everything that was written to this data since then is lost, and the tasks restart.")
		if f.NoBackup {
			s.Err.Printf("With --no-backup, this cannot be undone.")
		} else {
			s.Err.Printf("Warren first backs up the present data that it can reach, so that you can undo the restore.")
		}
	}
	return err
}

// callRestore returns the plan of a dry run, or the last message of a restore. During a restore, it prints the
// progress, and the warnings that are not `known`.
func callRestore(
	ctx context.Context, s *command.Session, req *warrenv1.RestoreStackRequest, quiet bool, known []string,
) (*warrenv1.RestoreStackResponse, error) {
	stream, err := s.Backups.RestoreStack(ctx, req)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	shown := newBackupProgress(s, quiet, cmp.Or(req.GetVolume(), req.GetStack()))
	defer shown.End()
	for {
		msg, err := stream.Receive()
		switch {
		case err != nil && req.GetDryRun():
			return nil, shown.failed(ctx, err, "Nothing has changed.")
		case err != nil:
			return nil, shown.failed(ctx, err, "The restore is cancelled, unless it was almost complete. "+
				"Either all data is restored, or none: the history in `warrenctl why stack "+req.GetStack()+"` says which.")
		case req.GetDryRun() && msg.GetBackup() != nil:
			return msg, nil
		}
		for _, warning := range msg.GetWarnings() {
			if !slices.Contains(known, warning) {
				shown.End()
				s.Warn(warning)
			}
		}
		if msg.GetDone() {
			return msg, nil
		}
		shown.update(msg.GetProgress())
	}
}
