package backup_test

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/released"
)

// TestRestoreBackupFromReleasedVersion checks a backup that each released version of Warren has
// written, and restores it to a new manager.
func TestRestoreBackupFromReleasedVersion(t *testing.T) {
	released.ForEach(t, restoreReleased)
}

func restoreReleased(t *testing.T, from released.Release) {
	file := from.Backup(t)
	contents, err := backupfile.Check(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	if contents.Nodes != 3 || contents.Services != from.Services || len(contents.Managers) != 1 || contents.Managers[0] != from.ManagerID {
		t.Errorf("contents are %+v", contents)
	}
	store := state.NewStore()
	if err := store.Load(contents.State(bytes.NewReader(file))); err != nil {
		t.Fatal(err)
	}
	r, err := backup.Receive(t.TempDir(), bytes.NewReader(file), "self", from.Time)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	before, after := store.Snapshot(), restored(t, r)
	for _, want := range from.Objects(t) {
		k := state.KeyOf(want)
		if got := before.Lookup(k); !proto.Equal(got, want) {
			t.Errorf("backup has %v, want %v", got, want)
		}
		got := after.Lookup(k)
		switch got := got.(type) {
		case *warrenv1.Node:
			got.Status = want.(*warrenv1.Node).GetStatus()
		case *warrenv1.Cluster: // a restore pauses all receivers of alerts
			for _, receiver := range want.(*warrenv1.Cluster).GetSpec().GetAlerts() {
				receiver.Paused = true
			}
		case *warrenv1.Schedule: // a restore pauses all schedules
			if !got.GetSpec().GetPaused() {
				t.Errorf("the schedule %s is not paused", got.GetMeta().GetId())
			}
			before := want.(*warrenv1.Schedule)
			got.Spec.Paused, got.NextAt = before.GetSpec().GetPaused(), before.GetNextAt()
			got.WrittenBy, got.WrittenAt, got.RightsOf = before.GetWrittenBy(), before.GetWrittenAt(), before.GetRightsOf()
		}
		if !proto.Equal(got, want) {
			t.Errorf("restored %v, want %v", got, want)
		}
	}
}
