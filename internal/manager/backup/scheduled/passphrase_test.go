package scheduled

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// warrenctl reads only the first maxPassphrase bytes of a --passphrase-file. With a longer
// passphrase, it could not restore the backup.
func TestBackupFailsWithUnusablePassphrase(t *testing.T) {
	for size, want := range map[int]warrenv1.ScheduleRunState{
		0:                 warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED,
		maxPassphrase:     warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE,
		maxPassphrase + 1: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED,
	} {
		f := newFixture(t, scheduled("nightly", ofCluster(t.TempDir(), 0)))
		f.o.Secret = func(state.Snapshot, string, uint64) ([]byte, error) {
			return []byte(strings.Repeat("x", size) + "\n"), nil
		}
		if run := f.run("nightly"); run.GetState() != want {
			t.Errorf("with %d bytes, the run is %v", size, run)
		}
	}
}
