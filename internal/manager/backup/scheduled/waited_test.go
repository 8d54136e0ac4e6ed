package scheduled

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// runAfterOutage returns a run whose first attempt fails with `first`. Then the volume's copy gets the given data.
func runAfterOutage(t *testing.T, data string, first refusal.Kind) (run *warrenv1.ScheduleRun, attempts []time.Time) {
	t.Helper()
	f := newFixture(t, scheduled("hourly", ofVolume(t.TempDir())))
	c := &warrenv1.VolumeCopy{
		Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v1", "n1")}, VolumeId: "v1", VolumeName: "data", NodeId: "n1", DataId: "old",
	}
	statetest.Put(t, f.store, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}, c)
	f.o.Volume = func(_ context.Context, _ *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
		if attempts = append(attempts, time.Now()); len(attempts) > 1 {
			return send(&warrenv1.BackUpVolumeResponse{Data: []byte("one"), Done: true})
		}
		changed := proto.CloneOf(f.store.Snapshot().VolumeCopy("v1", "n1"))
		changed.DataId = data
		statetest.Put(t, f.store, changed)
		return refusal.Errorf(first, "node n1 is gone")
	}
	run = f.run("hourly")
	return run, attempts
}

func TestWaitingBackupEndsAfterRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, kind := range []refusal.Kind{refusal.Away, refusal.Missing} { // the node is down, or removed
			run, attempts := runAfterOutage(t, "restored", kind)
			if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED || len(attempts) != 1 {
				t.Errorf("after %d attempts, the run is %v", len(attempts), run)
			}
		}
	})
}

func TestDelayedBackupHasDateOfItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run, attempts := runAfterOutage(t, "old", refusal.Away)
		if run.GetFile() == "" || len(attempts) != 2 || !run.GetStartedAt().AsTime().Equal(attempts[1]) {
			t.Errorf("after the attempts at %v, the run is %v", attempts, run)
		}
	})
}
