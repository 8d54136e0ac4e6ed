package scheduled

import (
	"context"
	"io"
	"testing"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// sizeTarget is a target that remembers the expected size of the last file.
type sizeTarget struct {
	target
	expected int64
}

func (s *sizeTarget) Close() {}

func (s *sizeTarget) List(context.Context, string) ([]targets.File, error) { return nil, nil }

func (s *sizeTarget) Write(_ context.Context, _ string, from io.Reader, expected func() int64, _ func(io.Reader) error) error {
	_, err := io.Copy(io.Discard, from)
	s.expected = expected()
	return err
}

// A node measures a volume while it already sends the files.
func TestBackupExpectsSizeOfLaterMessages(t *testing.T) {
	f := newFixture(t, scheduled("hourly", ofVolume("/mnt")))
	to := &sizeTarget{}
	f.open = func(state.Snapshot, *warrenv1.ScheduledBackup) (target, error) { return to, nil }
	f.o.Volume = func(_ context.Context, _ *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
		for _, total := range []int64{0, 0, 1 << 40} {
			if err := send(&warrenv1.BackUpVolumeResponse{Data: []byte("text"), TotalBytes: total}); err != nil {
				return err
			}
		}
		return nil
	}
	if run := f.run("hourly"); to.expected != 1<<40 {
		t.Errorf("the expected size is %d, and the run is %v", to.expected, run)
	}
}
