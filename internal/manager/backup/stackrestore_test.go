package backup_test

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/backup"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestOlderStateDoesNotReplayRestoreOfStack(t *testing.T) {
	for _, committed := range []bool{false, true} {
		store, k := cluster(t, &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}, Restore: &warrenv1.StackRestore{
			Id: "r", Committed: committed, Targets: []*warrenv1.RestoreTarget{{Created: true}},
		}})
		s := restored(t, receive(t, take(t, store.Snapshot(), k), "self"))
		if r := s.Stack("shop").GetRestore(); r.GetCommitted() || len(r.GetTargets()) > 0 {
			t.Errorf("the restored cluster has %v", r)
		}
		// A recovered manager may finish a restore, but must not delete volumes that may be in use by now.
		s, _, _ = store.Snapshot().DryRun(backup.KeepCopies(store.Snapshot()))
		if r := s.Stack("shop").GetRestore(); len(r.GetTargets()) > 0 != committed {
			t.Errorf("the recovered manager has %v", r)
		}
	}
}
