package condition

import (
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestDifferenceRemedyNamesOtherVolumesOfTasks(t *testing.T) {
	differ := func(m *warrenv1.Mirror) { m.Status.CopiesDiffer = true }
	drain := func(n *warrenv1.Node) {
		n.Spec = &warrenv1.NodeSpec{Availability: warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN}
	}
	db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		c := s.GetSpec().GetTask().GetContainer()
		for _, name := range []string{"data", "log", "equal", "conf"} {
			c.Mounts = append(c.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: name})
		}
	})
	objects := []state.Object{
		db, statetest.Node("n1", drain), statetest.Node("n2"),
		&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "conf"}, Spec: &warrenv1.VolumeSpec{Name: "conf"}},
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: "conf/n1"}, VolumeId: "conf", NodeId: "n1", Stored: true},
	}
	s := statetest.New(t, slices.Concat(objects, statetest.Mirrored("equal", "n1", "n2"),
		statetest.Mirrored("data", "n1", "n2", differ), statetest.Mirrored("log", "n1", "n2", differ))...).Snapshot()

	const want = "`warrenctl node activate n1`, `warrenctl volume mirror conf --size SIZE` and then " +
		"`warrenctl volume move data --to n2`, which makes the same choice for log"
	if got := New(s, statetest.Epoch).DifferenceRemedy(s.Mirror("data")); !strings.HasSuffix(got, want) {
		t.Errorf("got %q", got)
	}
}
