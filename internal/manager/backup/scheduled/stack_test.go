package scheduled

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRetriesOfStackBackup(t *testing.T) {
	broken := errors.New("broken")
	for _, c := range []struct {
		err      error // of the first 100 attempts
		froze    bool
		by, want string
	}{
		{broken, false, "", "failed after 12"},
		{broken, true, "", "failed after 2"},
		{broken, true, "olga", "failed after 1"},
		{targets.Finalf("refused"), false, "", "failed after 1"},
		{stacks.ErrNoStack, false, "", "skipped after 1"},
		{stacks.ErrRestored, true, "", "stopped after 1"},
		{stopping.ErrBusy, false, "", "complete after 101"},
	} {
		synctest.Test(t, func(t *testing.T) {
			schedule := statetest.StackBackups("/backups", scheduled("").GetRuns()...)
			schedule.Runs[0].By = c.by
			f, attempts := newFixture(t, schedule), 0
			for range maxRunning { // tar archives use all slots
				f.slots <- struct{}{}
			}
			b := &warrenv1.StackBackup{Id: "id", At: timestamppb.Now(), Parts: []*warrenv1.BackupPart{{NodePath: "/srv"}}}
			f.o.Stack = func(context.Context, *warrenv1.ScheduleSpec) (stacks.Result, error) {
				if attempts++; attempts > 100 {
					return stacks.Result{Backup: b}, nil
				}
				return stacks.Result{Froze: c.froze}, c.err
			}
			run := f.run("backups")
			if got := fmt.Sprintf("%s after %d", texts.Enum(run.GetState()), attempts); got != c.want {
				t.Errorf("%+v: got %s", c, got)
			}
			if attempts > 100 && (!slices.Equal(run.GetSaved(), []string{"/srv"}) || !run.GetStartedAt().AsTime().Equal(b.GetAt().AsTime())) {
				t.Errorf("got %v", run)
			}
		})
	}
}
