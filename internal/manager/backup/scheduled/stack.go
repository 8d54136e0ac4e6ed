package scheduled

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// shortRetryTime replaces retryTime if a user waits for the backup of a stack, or if the next run is due
// soon. It is enough for the agents to find a new leader.
const shortRetryTime = 30 * time.Second

// backUpStack is like carryOut, for the backup of a stack. It needs no slot, so it waits neither for tar
// archives nor for other stacks.
func (w *Worker) backUpStack(ctx context.Context, key runKey, schedule *warrenv1.Schedule, run *warrenv1.ScheduleRun) {
	logger := w.o.Logger.With("schedule", schedule.GetSpec().GetName(), "run", run.GetNumber())
	patience, maxFreezes := shortRetryTime, 1 // a user can decide whether tasks are frozen again
	if run.GetBy() == "" {
		maxFreezes = maxStops
		patience = min(retryTime, max(patience, time.Until(schedule.GetNextAt().AsTime())))
	}
	var failing time.Time // when the first attempt failed
	for wait, freezes := firstWait, 0; ; wait = min(2*wait, patience/10) {
		result, err := w.o.Stack(ctx, schedule.GetSpec())
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			logger.Info("saved a backup", "backup", result.Backup.GetId(), "pause", result.Backup.GetPause().AsDuration())
			w.record(ctx, key, func(run *warrenv1.ScheduleRun) { complete(run, result) })
			return
		}
		if result.Froze {
			freezes++
		}
		if failing.IsZero() || errors.Is(err, stopping.ErrBusy) { // a move or a restore can take hours
			failing = time.Now()
		}
		end, message := warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING, err.Error()
		switch {
		case errors.Is(err, stacks.ErrNoStack):
			end = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED
		case errors.Is(err, stacks.ErrRestored):
			end = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED
		case isFinal(err) || freezes == maxFreezes || time.Since(failing)+wait > patience:
			logger.Warn("could not save a backup", "error", err)
			end = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED
		default:
			message = "trying again: " + strings.TrimSuffix(message, ": "+stopping.ErrBusy.Error())
		}
		w.record(ctx, key, func(run *warrenv1.ScheduleRun) {
			if run.State, run.Message = end, texts.Shorten(message, maxMessage); !isRunning(run) {
				run.EndedAt = timestamppb.Now()
			}
		})
		if end != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING || !times.Wait(ctx, wait) {
			return
		}
		// A user may have corrected or deleted the schedule.
		if schedule, _ = key.find(w.o.Store.Snapshot()); schedule == nil {
			return
		}
	}
}

// complete writes the result of a stack's backup to its run.
func complete(run *warrenv1.ScheduleRun, result stacks.Result) {
	b := result.Backup
	run.State, run.StartedAt, run.EndedAt = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, b.GetAt(), timestamppb.Now()
	run.BackupId, run.File, run.Manager = b.GetId(), b.GetLocation(), b.GetManager()
	run.Message = texts.Shorten(cmp.Or(result.Note, strings.Join(b.GetWarnings(), "; ")), maxMessage)
	for _, p := range b.GetParts() {
		run.SizeBytes += p.GetSizeBytes()
		run.Saved = append(run.Saved, stackdata.Names(p)...)
	}
	slices.Sort(run.Saved)
	run.Saved = slices.Compact(run.Saved)
}
