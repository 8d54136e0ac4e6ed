package datacmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/access"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// rehearsalSettings are the flags of `stack backup` that the schedule of the rehearsals stores.
type rehearsalSettings struct {
	Rehearse        string         `help:"Test the newest backup in a copy at these times, such as @daily. The value off ends this." placeholder:"TIMES"`
	RehearseTimeout *time.Duration `help:"Time for the start of this copy and its checks (default 30m)." placeholder:"DURATION"`
}

// storeRehearsals creates, updates or deletes the schedule of the rehearsals. It first calls `before`, if
// the flags are valid.
func (c *StackBackupSave) storeRehearsals(ctx context.Context, s *command.Session, before func() error) error {
	if access.CheckCommand(s.User, "stack backup --schedule") != nil {
		return fmt.Errorf("user %s may not change the settings of backups: ask an operator of the cluster", s.User.Name)
	}
	name := specs.RehearsalSchedule(c.Stack)
	found, err := s.Schedules.GetSchedule(ctx, &warrenv1.GetScheduleRequest{Name: name})
	old := found.GetSchedule()
	switch {
	case err != nil && connect.CodeOf(err) != connect.CodeNotFound:
		return err
	case old != nil && old.GetSpec().GetRehearsal() == nil:
		return fmt.Errorf("schedule %s has another purpose: delete it first", name)
	case old == nil && c.Rehearse == "":
		return failure.Usagef("stack %s has no rehearsals: add --rehearse @daily", c.Stack)
	}
	spec := cmp.Or(proto.CloneOf(old.GetSpec()), &warrenv1.ScheduleSpec{
		Name: name, Action: &warrenv1.ScheduleSpec_Rehearsal{Rehearsal: &warrenv1.ScheduledRehearsal{Stack: c.Stack}},
	})
	spec.Cron, spec.Timezone = cmp.Or(c.Rehearse, spec.GetCron()), cmp.Or(c.Timezone, spec.GetTimezone())
	spec.Paused = spec.GetPaused() && c.Rehearse == ""
	if c.RehearseTimeout != nil {
		spec.GetRehearsal().Timeout = durationpb.New(*c.RehearseTimeout)
	}
	if _, err := cron.Parse(spec.GetCron(), spec.GetTimezone()); err != nil && c.Rehearse != "off" {
		return failure.Usagef("--rehearse: %w", err)
	}
	if err := before(); err != nil || c.DryRun {
		return err
	}
	if c.Rehearse == "off" {
		if old != nil {
			if _, err := s.Schedules.DeleteSchedule(ctx, &warrenv1.DeleteScheduleRequest{Name: name}); err != nil {
				return err
			}
		}
		s.Err.Printf("Stack %s has no rehearsals.", c.Stack)
		return nil
	}
	written, err := writeSchedule(ctx, s, old, spec, &command.SecretWriter{Session: s})
	if err != nil {
		return err
	}
	s.ShowNextRuns(written)
	s.Err.Printf("To rehearse now, run `warrenctl schedule run --wait %s`.", name)
	if c.Output != "text" && c.scheduleSettings == (scheduleSettings{}) {
		return output.Document(s.Out, c.Output, written)
	}
	return nil
}
