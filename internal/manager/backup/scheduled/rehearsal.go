package scheduled

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// rehearse is like carryOut, for a rehearsal. If the leader changes, the next one repeats it.
func (w *Worker) rehearse(ctx context.Context, key runKey, schedule *warrenv1.Schedule) {
	end, backup, message := warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED, "", stacks.ErrNoStack.Error()
	if w.o.Store.Snapshot().Stack(schedule.GetSpec().GetRehearsal().GetStack()) != nil {
		var err error
		end = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE
		if backup, message, err = w.o.Rehearse(ctx, schedule.GetSpec()); err != nil {
			end, message = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED, err.Error()
		}
	}
	if ctx.Err() == nil {
		w.record(ctx, key, func(run *warrenv1.ScheduleRun) {
			run.State, run.EndedAt, run.BackupId, run.Message = end, timestamppb.Now(), backup, texts.Shorten(message, maxMessage)
		})
	}
}
