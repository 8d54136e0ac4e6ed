package deploycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// recordPatience limits how long `schedule run --wait` waits after the end of its job.
const recordPatience = 5 * time.Second

// ScheduleRun is the command `schedule run`.
type ScheduleRun struct {
	command.Planned
	waitFlag
	Schedule string `arg:"" complete:"schedule" help:"Name."`
}

// Help returns the text below the usage line.
func (ScheduleRun) Help() string {
	return "Works for paused schedules too, and does not change the time of the next run.\n\nExample:\n\n    warrenctl schedule run report --wait"
}

// Run runs the command.
func (c *ScheduleRun) Run(ctx context.Context, s *command.Session) error {
	res, err := s.Schedules.RunSchedule(ctx, &warrenv1.RunScheduleRequest{Name: c.Schedule})
	if err != nil {
		return err
	}
	isJob := res.GetSchedule().GetSpec().GetJob() != nil
	if !isJob && !c.Wait {
		what := "backup"
		if res.GetSchedule().GetSpec().GetRehearsal() != nil {
			what = "rehearsal"
		}
		s.Err.Printf("The %s has started. `warrenctl schedule history %s` shows its result.", what, c.Schedule)
		return nil
	}
	if stack := res.GetSchedule().GetSpec().GetRehearsal().GetStack(); stack != "" {
		s.Err.Printf("The rehearsal has started. `warrenctl why stack %s-rehearsal` shows how far it is.", stack)
	}
	warned := ""
	run, err := awaitRun(ctx, s, c.Schedule, res.GetRun(), func(run *warrenv1.ScheduleRun) bool {
		if m := run.GetMessage(); !isJob && run.GetEndedAt() == nil && m != "" && m != warned {
			warned = m
			s.Warn(m)
		}
		return run.GetEndedAt() != nil || isJob && run.GetServiceId() != ""
	})
	switch {
	case err != nil:
		return err
	case run.GetServiceId() != "":
		job, err := s.Service(ctx, run.GetServiceId())
		if err != nil {
			return err
		}
		result := c.started(ctx, s, job.GetService(), nil)
		if c.Wait {
			awaitRecordedResult(ctx, s, c.Schedule, run)
		}
		return result
	case run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
		return fmt.Errorf("run %d of %s: %s", run.GetNumber(), c.Schedule, cmp.Or(run.GetMessage(), view.RunResult(run.GetState())))
	}
	if res.GetSchedule().GetSpec().GetRehearsal() != nil {
		took := run.GetEndedAt().AsTime().Sub(run.GetStartedAt().AsTime())
		return s.Print("Restored and tested backup " + run.GetBackupId() + " in " + texts.Age(took) + texts.WithPrefix("; ", run.GetMessage()))
	}
	return s.Print(cmp.Or(run.GetBackupId(), run.GetFile()))
}

// awaitRecordedResult waits until a schedule has recorded the result of a job that has ended, so that the
// user's next command shows it. It ignores errors, because the user already has the result.
func awaitRecordedResult(ctx context.Context, s *command.Session, name string, run *warrenv1.ScheduleRun) {
	ctx, cancel := context.WithTimeout(ctx, recordPatience)
	defer cancel()
	_, _ = awaitRun(ctx, s, name, run.GetNumber(), func(run *warrenv1.ScheduleRun) bool { return run.GetEndedAt() != nil })
}

// awaitRun waits until a run of a schedule meets a condition. It reads the schedule again after each
// event about schedules.
func awaitRun(ctx context.Context, s *command.Session, name string, number uint64, met func(*warrenv1.ScheduleRun) bool) (*warrenv1.ScheduleRun, error) {
	req := &warrenv1.WatchEventsRequest{
		Objects: []warrenv1.EventObject{warrenv1.EventObject_EVENT_OBJECT_SCHEDULE}, Since: timestamppb.New(s.Now().Add(-lookcmd.EventsSkew)),
	}
	var resumption client.Resumption
	for {
		resumption.Open()
		run, err := watchRun(ctx, s, req, &resumption, name, number, met)
		if err == nil {
			return run, nil
		}
		if err := resumption.Broke(ctx, err, func() { s.Warn("no manager can be reached; trying again") }); err != nil {
			return nil, err
		}
	}
}

func watchRun(
	ctx context.Context, s *command.Session, req *warrenv1.WatchEventsRequest,
	resumption *client.Resumption, name string, number uint64, met func(*warrenv1.ScheduleRun) bool,
) (*warrenv1.ScheduleRun, error) {
	events, err := s.Events.WatchEvents(ctx, req)
	if err != nil {
		return nil, err
	}
	defer events.Close()
	for {
		schedule, err := s.Schedule(ctx, name)
		if err != nil {
			return nil, err
		}
		for _, run := range schedule.GetRuns() {
			if run.GetNumber() == number && met(run) {
				return run, nil
			}
		}
		resumption.Heard()
		switch _, err := events.Receive(); {
		case errors.Is(err, io.EOF): // a manager that shuts down may end its streams without an error
			return nil, connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
		case err != nil:
			return nil, err
		}
	}
}
