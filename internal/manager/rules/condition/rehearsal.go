package condition

import (
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RehearsalAge describes the last successful rehearsal of a stack. It returns "" if the stack has no rehearsals.
func (s Judge) RehearsalAge(stack string) string {
	schedule, text := stackdata.Rehearsals(s.Snapshot, stack), "not restored yet"
	if schedule == nil {
		return ""
	}
	if run := stackdata.LastRehearsal(s.Snapshot, stack); run != nil {
		ended := run.GetEndedAt().AsTime()
		text = fmt.Sprintf("last restored %s ago, in %s", texts.Age(s.now.Sub(ended)), texts.Age(ended.Sub(run.GetStartedAt().AsTime())))
	}
	if len(s.rehearsalCauses(schedule)) > 0 {
		text += "; the last rehearsal has failed: see `warrenctl why stack " + stack + "`"
	}
	return text
}

// rehearsalCauses returns a cause if the last rehearsal has failed. The schedule may be nil.
func (s Judge) rehearsalCauses(schedule *warrenv1.Schedule) causes {
	for _, run := range slices.Backward(schedule.GetRuns()) {
		if run.GetState() == runFailed {
			return causes{{
				rank: programExit, key: "failed", at: run.GetEndedAt().AsTime().UnixNano(),
				message: "the rehearsal" + texts.WithPrefix(" of backup ", run.GetBackupId()) + " failed" + reasonSuffix(run.GetMessage()),
				remedy: fmt.Sprintf("examine a copy: `warrenctl stack copy %s %[1]s-test --at now`; correct the cause, make a backup, "+
					"and run `warrenctl schedule run --wait %s`", schedule.GetSpec().GetRehearsal().GetStack(), schedule.GetMeta().GetId()),
			}}
		}
		if run.GetStartedAt() != nil && !isRunning(run) {
			break
		}
	}
	return nil
}
