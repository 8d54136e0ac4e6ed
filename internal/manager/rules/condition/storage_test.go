package condition

import (
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFullDiskDegradesServicesThatWriteThere(t *testing.T) {
	const volumes = "/data/agent/volumes/named"
	for name, c := range map[string]struct {
		kind     warrenv1.NodeFaultKind
		free     uint64
		folder   string
		readOnly bool
		want     string
	}{
		"full":             {kind: specs.DiskFault, folder: volumes, want: "db.1: cannot write to its volumes on node n1: the disk at /data is full"},
		"no inodes":        {kind: specs.InodesFault, free: 5 << 30, folder: volumes, want: "no inodes left"},
		"almost full":      {kind: specs.DiskFault, free: 5 << 30, folder: volumes},
		"another disk":     {kind: specs.DiskFault, folder: "/data/containerd"},
		"volume only read": {kind: specs.DiskFault, folder: volumes, readOnly: true},
	} {
		node := nodeWithFault("n1", &warrenv1.NodeFault{Kind: c.kind, MountPoint: "/data"})
		node.Facts.FileSystems[0].FreeBytes, node.Facts.FileSystems[0].Folders = c.free, []string{c.folder}
		db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
			s.Spec.Task.Container.Mounts = []*warrenv1.Mount{
				{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", ReadOnly: c.readOnly},
			}
		})
		const id = "data"
		s := statetest.New(t, node, db, statetest.Revision(db), statetest.Task("d1", "db", 1, "n1"),
			&warrenv1.Volume{Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.VolumeSpec{Name: "data"}},
			&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID(id, "n1")}, VolumeId: id, VolumeName: "data", NodeId: "n1"},
		).Snapshot()
		got := New(s, statetest.Epoch.Add(time.Hour)).OfService(s.ServiceByName("db"), nil)
		if (got.GetState() == Degraded) != (c.want != "") || !strings.Contains(got.GetReason(), c.want) {
			t.Errorf("%s: got %v, want %q", name, got, c.want)
		}
	}
}
