package volumeops_test

import (
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestVolumeCommandsStopNoTasksIfContainerdDoesNotAnswer(t *testing.T) {
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	})
	node := proto.CloneOf(r.Store.Snapshot().Node(FirstNode))
	node.Status.Faults = []*warrenv1.NodeFault{{Kind: specs.RuntimeFault}}
	statetest.Put(t, r.Store, append(volumeOn(FirstNode), node, db, statetest.Revision(db), statetest.Task("t1", "db", 1, FirstNode))...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	const want = "nothing was stopped, because node n1 could not restart db.1: containerd"

	backup, err := rpctest.Read(volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data", Stop: true}))
	if err != nil || backup.Receive() {
		t.Fatalf("the backup has begun: %v", err)
	}
	Refused(t, backup.Err(), connect.CodeUnavailable, want)
	_ = backup.Close()

	restore, err := volumes.RestoreVolume(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	// If the manager has already refused the call, CloseAndReceive returns the reason.
	_ = restore.Send(&warrenv1.RestoreVolumeRequest{Start: &warrenv1.RestoreVolumeStart{Name: "data", Stop: true}})
	_, err = restore.CloseAndReceive()
	Refused(t, err, connect.CodeUnavailable, want)

	s := r.Store.Snapshot()
	if s.Task("t1").GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING || s.VolumeCopy("v1", FirstNode).GetHold() != nil {
		t.Errorf("got task %v and copy %v, want both unchanged", s.Task("t1"), s.VolumeCopy("v1", FirstNode))
	}
}

func TestVolumeNotMovedToNodeWithoutInodes(t *testing.T) {
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	node := proto.CloneOf(r.Store.Snapshot().Node(SecondNode))
	node.Facts.Features = append(node.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES)
	node.Status.Faults = []*warrenv1.NodeFault{{Kind: specs.InodesFault}}
	statetest.Put(t, r.Store, append(volumeOn(FirstNode), node)...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))

	move, err := rpctest.Read(volumes.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", To: "n2"}))
	if err != nil || move.Receive() {
		t.Fatalf("the move has begun: %v", err)
	}
	Refused(t, move.Err(), connect.CodeFailedPrecondition, "node n2 cannot receive the data", "inodes")
	_ = move.Close()
}
