package backupops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// DryRunStackBackup implements warrenv1connect.BackupServiceHandler.
func (h *Handler) DryRunStackBackup(ctx context.Context, req *warrenv1.DryRunStackBackupRequest) (*warrenv1.DryRunStackBackupResponse, error) {
	if _, err := stackops.FindStack(h.Store.Snapshot(), req.GetStack()); err != nil {
		return nil, err
	}
	return forCaller(ctx, h.Runner.Plan(ctx, req.GetStack())), nil
}

// BackUpStack implements warrenv1connect.BackupServiceHandler. It follows the first run that starts after
// the call, because an earlier run can lack the caller's last changes.
func (h *Handler) BackUpStack(ctx context.Context, req *warrenv1.BackUpStackRequest,
	stream warrenv1connect.BackupServiceBackUpStackServerStream,
) error {
	first, err := scheduleToRun(h.Store.Snapshot(), req)
	if err != nil {
		return err
	}
	name := first.GetMeta().GetId()
	var sent *warrenv1.BackupProgress
	for {
		written := h.Store.Changed()
		schedule := h.Store.Snapshot().Schedule(name)
		if !proto.Equal(schedule.GetMeta().GetCreatedAt(), first.GetMeta().GetCreatedAt()) {
			return refusal.NotPossible("schedule %s was deleted during the backup", name)
		}
		status, advanced := h.Runner.Status(name)
		run := runToFollow(schedule, first.GetLastRun())
		switch run.GetState() {
		case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_UNSPECIFIED:
			err = h.orderRun(ctx, schedule)
		case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING:
			if p := progressOf(run, first.GetLastRun(), status.Progress); p != nil && !proto.Equal(p, sent) {
				sent, err = p, stream.Send(&warrenv1.BackUpStackResponse{Progress: p})
			}
		case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
			if status.Last == nil || status.Last.GetAt().AsTime().Before(run.GetStartedAt().AsTime()) {
				return refusal.Errorf(refusal.Away, "another leader has completed backup %s: see `warrenctl stack backup ls %s`",
					run.GetBackupId(), req.GetStack())
			}
			return stream.Send(&warrenv1.BackUpStackResponse{Backup: forCaller(ctx, status.Last)})
		default:
			return refusal.NotPossible("the backup of stack %s has failed: %s", req.GetStack(), run.GetMessage())
		}
		if err != nil {
			return err
		}
		select {
		case <-written:
		case <-advanced:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func scheduleToRun(s state.Snapshot, req *warrenv1.BackUpStackRequest) (*warrenv1.Schedule, error) {
	stack := req.GetStack()
	if _, err := stackops.FindStack(s, stack); err != nil {
		return nil, err
	}
	var names []string
	for _, schedule := range stackdata.Schedules(s, stack) {
		names = append(names, schedule.GetMeta().GetId())
	}
	switch {
	case s.Stack(stack).GetCopy() != nil:
		return nil, refusal.NotPossible("stack %s is a copy, and copies have no backups: `warrenctl volume backup` saves a volume to a file", stack)
	case len(names) == 0:
		return nil, refusal.NotPossible("stack %s has no target for backups: an operator of the whole cluster chooses one with "+
			"`warrenctl stack backup %[1]s --to s3://BUCKET/PREFIX --passphrase-file FILE`", stack)
	case slices.Contains(names, req.GetSchedule()), len(names) == 1 && req.GetSchedule() == "":
		return s.Schedule(cmp.Or(req.GetSchedule(), names[0])), nil
	case req.GetSchedule() == "" && slices.Contains(names, specs.StackBackupSchedule(stack)):
		return s.Schedule(specs.StackBackupSchedule(stack)), nil
	}
	return nil, refusal.Errorf(refusal.Mistake, "choose a schedule of stack %s with --name: %s", stack, strings.Join(names, ", "))
}

// runToFollow returns the first run that is running, or that has started after the run `last`. It returns
// nil if there is none.
func runToFollow(schedule *warrenv1.Schedule, last uint64) *warrenv1.ScheduleRun {
	for _, run := range schedule.GetRuns() {
		if run.GetStartedAt() != nil && (run.GetNumber() > last || run.GetEndedAt() == nil) {
			return run
		}
	}
	return nil
}

// progressOf returns the progress of a run's attempt, and between attempts why the run tries again.
func progressOf(run *warrenv1.ScheduleRun, last uint64, attempt *warrenv1.BackupProgress) *warrenv1.BackupProgress {
	p := proto.CloneOf(cmp.Or(attempt, &warrenv1.BackupProgress{Activity: run.GetMessage()}))
	switch {
	case p.GetActivity() == "":
		return nil
	case run.GetNumber() <= last:
		p.Activity = "waiting for the previous backup: " + p.GetActivity()
	}
	return p
}

// orderRun requests a run, unless one is requested already or the schedule has changed. It does not use
// h.Write.Do, which lets operators of a stack change only objects of their stack.
func (h *Handler) orderRun(ctx context.Context, schedule *warrenv1.Schedule) error {
	if len(schedule.GetOrders()) > 0 {
		return nil
	}
	t := state.New(time.Now())
	state.Update(t, schedule, func(after *warrenv1.Schedule) {
		after.Orders = []*warrenv1.RunOrder{{At: timestamppb.Now(), By: caller.From(ctx).Name}}
	})
	refused, err := h.Write.Proposer.Propose(ctx, t)
	if len(refused) > 0 && errors.Is(refused[0], state.ErrMalformed) {
		return refused[0]
	}
	return err
}
