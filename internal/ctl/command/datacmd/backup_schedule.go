package datacmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RegularBackup has the flags that create a schedule, which writes backups regularly.
type RegularBackup struct {
	Schedule string `group:"Regular backups" help:"Back up on a schedule, such as @daily. Also: @hourly, @weekly, '@every 10m', or a cron expression such as '0 3 * * *'." placeholder:"TIMES"`
	Timezone string `aliases:"time-zone" group:"Regular backups" help:"Time zone of --schedule, such as Europe/Berlin (default UTC)." placeholder:"ZONE"`
	To       string `group:"Regular backups" help:"Where the managers store scheduled backups. Give a folder, such as /var/lib/warren/backups, or s3://BUCKET/PREFIX." placeholder:"DIR|URL"`
	Keep     uint32 `group:"Regular backups" help:"Number of backups to keep; older ones are deleted (default 14)." placeholder:"N"`
	Name     string `group:"Regular backups" help:"Name of the schedule (default: cluster-backup or backup-VOLUME)." placeholder:"NAME"`

	TargetFlags `group:"Regular backups"`
}

// Check returns an error if flags are missing or contradict each other. file is the file for a
// single backup, or "".
func (b *RegularBackup) Check(file string, force bool) error {
	switch {
	case b.Schedule == "" && (*b != RegularBackup{}):
		return failure.Usagef("--to and the other flags for regular backups need --schedule, such as --schedule @daily")
	case b.Schedule == "" && file == "":
		return failure.Usagef("expected a file for the backup, or --schedule and --to for regular backups")
	case b.Schedule == "":
		return nil
	case file != "":
		return failure.Usagef("%s: the managers write regular backups: give a folder on the managers or a bucket with --to, and no file", file)
	case force:
		return failure.Usagef("--force has no effect on regular backups: each has its own name")
	case b.To == "":
		return failure.Usagef("--schedule needs --to with a folder on the managers, such as %s, or with s3://BUCKET/PREFIX", specs.BackupFolder)
	}
	return nil
}

// Create creates the schedule and its secrets. action completes the spec.
func (b *RegularBackup) Create(
	ctx context.Context, s *command.Session, p command.NewPassphraseFlags, name string,
	action func(*warrenv1.ScheduleSpec, *warrenv1.ScheduledBackup),
) error {
	if b.Name != "" {
		name = b.Name
	}
	if err := checkScheduleName(name); err != nil {
		return err
	}
	if _, err := cron.Parse(b.Schedule, ""); err != nil {
		return failure.Usagef("--schedule: %w", err)
	}
	target, err := b.forSchedule(ctx, s, p, b.To, nil)
	if err != nil {
		return err
	}
	secrets := &command.SecretWriter{Session: s}
	to := storedTarget(target, name, secrets)
	to.Keep = b.Keep
	spec := &warrenv1.ScheduleSpec{Name: name, Cron: b.Schedule, Timezone: b.Timezone}
	action(spec, to)

	// Do not replace the secrets of an existing schedule.
	_, err = s.Schedules.GetSchedule(ctx, &warrenv1.GetScheduleRequest{Name: name})
	if err == nil {
		return fmt.Errorf("schedule %s already exists: choose another name with --name, or delete it with `warrenctl schedule rm %s`", name, name)
	}
	if connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	written, err := writeSchedule(ctx, s, nil, spec, secrets)
	if err != nil {
		return err
	}
	warnOfTarget(ctx, s, to)
	s.ShowNextRuns(written)
	s.Err.Printf(keepPassphrase)
	s.Err.Printf("To write the first backup now, run `warrenctl schedule run --wait %s`.", name)
	return s.Print(name)
}

const keepPassphrase = "Keep the passphrase outside of the cluster too: without it, nobody can restore the backups."

// checkScheduleName also refuses default names, which contain the name of a volume or stack.
func checkScheduleName(name string) error {
	if specs.IsName(name) && len(name) <= command.LongestSchedule {
		return nil
	}
	return failure.Usagef("the schedule cannot be named %q: choose a name with --name, of at most %d characters of "+
		"a-z, 0-9, - and _, starting and ending with a letter or digit", name, command.LongestSchedule)
}

// writeSchedule stores a schedule with its secrets. `old` is nil for a new schedule.
func writeSchedule(
	ctx context.Context, s *command.Session, old *warrenv1.Schedule, spec *warrenv1.ScheduleSpec, secrets *command.SecretWriter,
) (*warrenv1.Schedule, error) {
	var res interface {
		GetSchedule() *warrenv1.Schedule
		GetWarnings() []string
	}
	err := secrets.Write(ctx)
	if err == nil && old == nil {
		res, err = s.Schedules.CreateSchedule(ctx, &warrenv1.CreateScheduleRequest{Spec: spec})
	} else if err == nil {
		res, err = s.Schedules.UpdateSchedule(ctx, &warrenv1.UpdateScheduleRequest{Spec: spec, Version: old.GetMeta().GetVersion()})
	}
	if err != nil {
		return nil, errors.Join(err, secrets.Undo(ctx))
	}
	s.Warn(res.GetWarnings()...)
	return res.GetSchedule(), secrets.Commit(ctx)
}

// quickTest limits a test of a target whose result is only a warning.
const quickTest = 5 * time.Second

// warnOfTarget tests the target of a new schedule. A failure is no error, because earlier versions accepted
// every target.
func warnOfTarget(ctx context.Context, s *command.Session, to *warrenv1.ScheduledBackup) {
	req := &warrenv1.TestBackupTargetRequest{Target: &warrenv1.BackupSource{To: to.GetTo(), S3: to.GetS3()}}
	if !s.Supports(ctx, &warrenv1.BackUpStackRequest{Stack: "any"}) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, quickTest)
	defer cancel()
	_, err := s.Backups.TestBackupTarget(ctx, req)
	switch code := connect.CodeOf(err); {
	case err == nil, code == connect.CodeUnimplemented:
	case code == connect.CodeDeadlineExceeded:
		s.Warn(fmt.Sprintf("%s has not answered a test within %s: check its address", to.GetTo(), quickTest))
	default:
		text := "the test of the target failed: " + strings.TrimPrefix(err.Error(), code.String()+": ")
		if secret := to.GetS3().GetCredentialsSecret(); secret != "" {
			text += fmt.Sprintf("; `warrenctl secret update %s FILE` corrects the keys", secret)
		}
		s.Warn(text)
	}
}
