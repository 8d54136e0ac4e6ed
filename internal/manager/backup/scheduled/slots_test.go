package scheduled

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Each of two backups fails until the other has had an attempt, and there is only one slot.
func TestFailingBackupDoesNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		of := func(volume string) func(*warrenv1.Schedule) {
			return func(s *warrenv1.Schedule) {
				ofVolume(t.TempDir())(s)
				s.Spec.GetVolumeBackup().Volume = volume
			}
		}
		f := newFixture(t, scheduled("one", of("one")), scheduled("two", of("two")))
		f.slots = make(chan struct{}, 1)
		tried := map[string]bool{}
		f.o.Volume = func(_ context.Context, req *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
			if tried[req.GetName()] = true; len(tried) < 2 {
				return errors.New("node n1 is down")
			}
			return send(&warrenv1.BackUpVolumeResponse{Data: []byte("text"), Done: true})
		}
		began := time.Now()
		run := f.run("one")
		if waited := time.Since(began); run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE || waited > time.Minute {
			t.Errorf("after %v, the run is %v", waited, run)
		}
	})
}
