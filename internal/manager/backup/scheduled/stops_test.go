package scheduled

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFailingBackupStopsTasksOnlyTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, scheduled("hourly", ofVolume(t.TempDir())))
		stops := 0
		f.o.Volume = func(_ context.Context, _ *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
			stops++
			if err := send(&warrenv1.BackUpVolumeResponse{Data: []byte("one")}); err != nil {
				return err
			}
			return refusal.Errorf(refusal.Away, "the connection was lost")
		}
		run := f.run("hourly")
		if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED || run.GetMessage() != "the connection was lost" || stops != maxStops {
			t.Errorf("after the tasks were stopped %d times, the run is %v", stops, run)
		}
	})
}
