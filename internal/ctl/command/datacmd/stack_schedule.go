package datacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/access"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// scheduleSettings are the flags of `stack backup` that the stack's schedule stores.
type scheduleSettings struct {
	Schedule string `help:"Back up on a schedule, such as '@every 15m'. Also: @hourly, @daily, or a cron expression such as '0 3 * * *'." placeholder:"TIMES"`
	Timezone string `aliases:"time-zone" help:"Time zone of --schedule, such as Europe/Berlin (default UTC)." placeholder:"ZONE"`
	To       string `help:"Where the managers store the backups. Give s3://BUCKET/PREFIX, or a folder such as /var/lib/warren/backups." placeholder:"DIR|URL"`
	command.PassphraseFlag
	TargetFlags

	MaxPause    *time.Duration `help:"How long tasks may be frozen (default 5s). After this time they continue, and the backup fails." placeholder:"DURATION"`
	KeepWithin  *time.Duration `help:"Keep all backups of this period before the newest one (default 2d)." placeholder:"DURATION"`
	KeepDaily   *uint32        `help:"Keep the last backup of this many days (default 30)." placeholder:"N"`
	KeepMonthly *uint32        `help:"Keep the last backup of this many months (default 12)." placeholder:"N"`
}

// storeSettings tests the target, and then creates or updates the schedule. It sets c.Name.
func (c *StackBackupSave) storeSettings(ctx context.Context, s *command.Session) error {
	if access.CheckCommand(s.User, "stack backup --schedule") != nil {
		return fmt.Errorf("user %s may not change the settings of backups: ask an operator of the cluster", s.User.Name)
	}
	again := c.Stack + texts.WithPrefix(" --name ", c.Name)
	old, err := c.findSchedule(ctx, s)
	if err != nil {
		return err
	}
	spec, err := c.changedSpec(old)
	if err != nil {
		return err
	}
	was := specs.BackupOf(old.GetSpec())
	target, err := c.forSchedule(ctx, s, command.NewPassphraseFlags{PassphraseFlag: c.PassphraseFlag}, c.To, was)
	if err != nil {
		return err
	}
	// restic removes the spaces around a password in a file, and age reads one line from the terminal.
	if p := target.GetPassphrase(); p != strings.TrimSpace(p) || strings.ContainsAny(p, "\r\n") || !utf8.ValidString(p) {
		return failure.Usagef("the passphrase must be one line of UTF-8 text without spaces at its ends, " +
			"so that you can also give it to restic and age")
	}
	before, after := placeOf(was.GetTo(), was.GetS3()), placeOf(target.GetTo(), target.GetS3())
	moves := old != nil && before != after
	if moves && c.Schedule == "" {
		return failure.Usagef("schedule %s writes to %s: add --name NAME for a second target, or --schedule %s to "+
			"send all its future backups to the new one", c.Name, before, texts.ShellWord(spec.GetCron()))
	}
	secrets := &command.SecretWriter{Session: s, Schedule: old.GetSpec().GetName()}
	spec.GetStackBackup().Backup = storedTarget(target, c.Name, secrets)
	tested, err := s.Backups.TestBackupTarget(ctx, &warrenv1.TestBackupTargetRequest{Target: target, Stack: c.Stack, Schedule: c.Name})
	if err != nil {
		return fmt.Errorf("nothing was changed, because the test of the target failed: %w", err)
	}
	s.Warn(tested.GetWarnings()...)
	if moves {
		s.Warn(fmt.Sprintf("the target of schedule %s changes to %s: to list or restore its earlier backups, add --from %s",
			c.Name, after, before))
	}
	if old != nil && (c.KeepWithin != nil || c.KeepDaily != nil || c.KeepMonthly != nil) {
		within, daily, monthly := specs.KeptStackBackups(spec.GetStackBackup())
		s.Err.Printf("The next backup keeps the backups of the last %s, %d daily and %d monthly ones, and deletes the others.",
			texts.Age(within), daily, monthly)
	}
	if c.DryRun {
		return nil
	}
	written, err := writeSchedule(ctx, s, old, spec, secrets)
	if err != nil {
		return err
	}
	if c.Schedule != "" {
		s.ShowNextRuns(written)
		s.Err.Printf("To make a backup now, run `warrenctl stack backup %s`.", again)
	} else if spec.GetPaused() {
		s.Err.Printf("The paused schedule %s stores these settings. For regular backups, add --schedule.", c.Name)
	} else {
		s.Err.Printf("The schedule %s uses these settings from now on.", c.Name)
	}
	if old == nil {
		s.Err.Printf(keepPassphrase)
	}
	return nil
}

// placeOf returns the place of backups as a user writes it after --to or --from.
func placeOf(to string, s3 *warrenv1.S3Settings) string {
	return strings.TrimRight(to, "/") + texts.WithPrefix(" --s3-endpoint ", strings.TrimRight(s3.GetEndpoint(), "/"))
}

// findSchedule returns the schedule that the command changes, or nil if it creates one. It sets c.Name.
func (c *StackBackupSave) findSchedule(ctx context.Context, s *command.Session) (*warrenv1.Schedule, error) {
	if !s.Supports(ctx, &warrenv1.BackUpStackRequest{Stack: c.Stack}) {
		return nil, errors.New("backups of stacks can be used when the whole cluster has been upgraded: see `warrenctl version`")
	}
	all, err := command.Schedules.All(ctx, s)
	if err != nil {
		return nil, err
	}
	named := c.Name != ""
	c.Name = cmp.Or(c.Name, specs.StackBackupSchedule(c.Stack))
	var others []*warrenv1.Schedule
	for _, schedule := range all {
		b := schedule.GetSpec().GetStackBackup()
		switch same := schedule.GetSpec().GetName() == c.Name; {
		case same && b.GetStack() == c.Stack:
			return schedule, nil
		case same:
			return nil, fmt.Errorf("schedule %s does not back up stack %s: choose another name with --name", c.Name, c.Stack)
		case !named && b.GetStack() == c.Stack && (c.To == "" || c.To == b.GetBackup().GetTo()):
			others = append(others, schedule)
		}
	}
	switch {
	case len(others) == 1:
		c.Name = others[0].GetSpec().GetName()
		return others[0], nil
	case len(others) > 1:
		return nil, failure.Usagef("several schedules back up stack %s: choose one from `warrenctl schedule ls` with --name", c.Stack)
	case c.To == "":
		return nil, failure.Usagef("a new schedule needs --to with s3://BUCKET/PREFIX, or with a folder on the managers, "+
			"such as %s", specs.BackupFolder)
	}
	_, err = s.Stacks.GetStack(ctx, &warrenv1.GetStackRequest{Name: c.Stack})
	return nil, cmp.Or(err, checkScheduleName(c.Name))
}

// changedSpec applies the flags, except those of the target, to the spec of a schedule or to a new one.
func (c *StackBackupSave) changedSpec(old *warrenv1.Schedule) (*warrenv1.ScheduleSpec, error) {
	spec := cmp.Or(proto.CloneOf(old.GetSpec()), &warrenv1.ScheduleSpec{
		Name: c.Name, Cron: "@daily", Paused: true,
		Action: &warrenv1.ScheduleSpec_StackBackup{StackBackup: &warrenv1.ScheduledStackBackup{Stack: c.Stack}},
	})
	if c.Schedule != "" {
		if _, err := cron.Parse(c.Schedule, ""); err != nil {
			return nil, failure.Usagef("--schedule: %w", err)
		}
		// Only `schedule resume` ends a pause that protects the backups of lost data.
		spec.Cron, spec.Paused = c.Schedule, spec.GetPaused() && old.GetLostCopy() != nil
	}
	spec.Timezone = cmp.Or(c.Timezone, spec.GetTimezone())
	b := spec.GetStackBackup()
	b.KeepDaily, b.KeepMonthly = cmp.Or(c.KeepDaily, b.KeepDaily), cmp.Or(c.KeepMonthly, b.KeepMonthly)
	if c.MaxPause != nil {
		b.MaxPause = durationpb.New(*c.MaxPause)
	}
	if c.KeepWithin != nil {
		b.KeepWithin = durationpb.New(*c.KeepWithin)
	}
	for _, problem := range specs.CheckStackBackup(b) {
		return nil, failure.Usagef("--%s: %s", strings.ReplaceAll(problem.Field, "_", "-"), problem.Message)
	}
	return spec, nil
}
