package retention

import (
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestVolumeCopiesOfRemovedNodeDeleted(t *testing.T) {
	copyOn := func(node string) *warrenv1.VolumeCopy {
		return &warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v1", node)}, VolumeId: "v1", VolumeName: "data", NodeId: node, Stored: true}
	}
	s := statetest.New(t, statetest.Node("n1"), copyOn("n1"), copyOn("gone")).Snapshot()
	var deleted []string
	for key := range all(s) {
		transaction, _ := decide(s, key, statetest.Epoch)
		deleted = append(deleted, statetest.Describe(s, transaction)...)
	}
	if want := []string{"delete volume_copy v1/gone"}; !slices.Equal(deleted, want) {
		t.Errorf("got %q, want %q", deleted, want)
	}
	if keys := slices.Collect(affected(s, state.Change{Before: statetest.Node("gone")})); !slices.Equal(keys, []string{"node/gone"}) {
		t.Errorf("a removed node affects %q", keys)
	}
}
