package rollout

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// faulty returns the node n1 with a fault. Its only file system has `free` of 1,000 bytes left.
func faulty(kind warrenv1.NodeFaultKind, free uint64) *warrenv1.Node {
	return statetest.Node("n1", func(n *warrenv1.Node) {
		n.Status.Faults = []*warrenv1.NodeFault{{Kind: kind, MountPoint: "/"}}
		n.Facts.FileSystems = []*warrenv1.NodeFileSystem{{
			MountPoint: "/", TotalBytes: 1000, FreeBytes: free, Folders: []string{"/agent", "/agent" + specs.NamedVolumesFolder},
		}}
	})
}

func withVolume(s *warrenv1.Service) {
	s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
}

func TestUpdateWaitsForFaultOfNode(t *testing.T) {
	full, frozen := faulty(specs.DiskFault, 0), faulty(specs.RuntimeFault, 500)
	noInodes := faulty(specs.InodesFault, 500)
	noInodes.Facts.FileSystems[0].TotalInodes = 100
	pinned := func(s *warrenv1.Service) {
		s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.hostname==n1"}}
	}
	db := func(edits ...func(*warrenv1.Service)) *warrenv1.Service {
		return statetest.Replicated("web", 1, append([]func(*warrenv1.Service){at(2), stopFirst}, edits...)...)
	}
	overrides := func(s *warrenv1.Service) {
		s.Orders = &warrenv1.RolloutOrders{Overrides: &warrenv1.RolloutOverrides{Unavailable: true}}
	}
	held := task("new", 1, of2, stateIs(isPreparing), func(t *warrenv1.Task) { t.Held, t.Status.Prepared = true, true })
	old, second := task("old", 1), statetest.Task("second", "web", 2, "n2")
	two := func(s *warrenv1.Service) { s.Spec.GetReplicated().Replicas = 2 }
	for name, c := range map[string]struct {
		objects []state.Object
		want    string // the end of the rollout's message; empty if a task stops
	}{
		"full disk":              {[]state.Object{db(withVolume), full, old}, "on node n1: the disk at / is full (1000 bytes)"},
		"new task is prepared":   {[]state.Object{db(withVolume), full, old, held}, "is full (1000 bytes)"},
		"containerd is frozen":   {[]state.Object{db(), frozen, old}, "containerd does not answer, so no task can start or stop"},
		"other member of quorum": {[]state.Object{db(withVolume, two), full, old, second}, "is full (1000 bytes)"},
		"no inodes":              {[]state.Object{db(withVolume), noInodes, old}, "has no inodes left, so no file can be created"},
		"no other node fits":     {[]state.Object{db(pinned), full, old}, "is full (1000 bytes)"},
		"disk is almost full":    {[]state.Object{db(withVolume), faulty(specs.DiskFault, 50), old}, ""},
		"task can move":          {[]state.Object{db(), full, old}, ""},
		"task does not serve":    {[]state.Object{db(withVolume), full, task("old", 1, statetest.NotServing)}, ""},
		"user overrides":         {[]state.Object{db(withVolume, overrides), full, old}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			store := statetest.New(t, append(c.objects, n2,
				&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{Name: "data"}},
				&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v", "n1")}, VolumeId: "v", VolumeName: "data", NodeId: "n1"})...)
			// stops makes one decision, and reports whether an old task is stopped.
			stops := func(at time.Time) bool {
				if decided := decide(store.Snapshot(), "web", at, time.Time{}, statetest.Counter("id")); decided.transaction.Len() > 0 {
					statetest.Commit(t, statetest.NewProposer(store), decided.transaction)
				}
				return slices.ContainsFunc(slices.Collect(store.Snapshot().Tasks()), func(t *warrenv1.Task) bool {
					return t.GetRevision() == 1 && t.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING
				})
			}
			if got := stops(now); got != (c.want == "") {
				t.Fatalf("a task stops: %v", got)
			}
			if c.want == "" {
				return
			}
			later := now.Add(time.Hour) // after the progress deadline
			stopped, r := stops(later), store.Snapshot().Service("web").GetRollout()
			if stopped || r.GetState() != running || !strings.HasSuffix(r.GetMessage(), c.want) {
				t.Fatalf("a task stops: %v; the rollout is %v", stopped, r)
			}
			statetest.Put(t, store, statetest.Node("n1"))
			stopped, r = stops(later), store.Snapshot().Service("web").GetRollout()
			if !stopped || r.GetState() != running || r.GetMessage() != "" {
				t.Errorf("after the repair, a task stops: %v; the rollout is %v", stopped, r)
			}
		})
	}
}
