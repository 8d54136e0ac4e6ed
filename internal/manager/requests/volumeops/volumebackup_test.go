package volumeops_test

import (
	"sync/atomic"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func volumeOn(nodes ...string) []state.Object {
	v := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}
	objects := []state.Object{v}
	for _, node := range nodes {
		objects = append(objects, copyOf(v, node))
	}
	return objects
}

func TestBackupOfVolumeOnSeveralNodesRequiresNodeName(t *testing.T) {
	r, _ := Machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: &warrenv1.VolumeData{Data: []byte(ask.GetReadVolume().GetVolumeId()), Done: true}}}}
	})
	statetest.Put(t, r.Store, volumeOn(FirstNode, SecondNode, DownNode)...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	for _, c := range []struct {
		node, want string
		code       connect.Code
	}{
		{"", "different copies on n1, n2, n4: choose one with --node", connect.CodeInvalidArgument},
		{"n2", "node n2: upgrade it", connect.CodeFailedPrecondition},
		{"n4", "node n4 has the data, and cannot be reached now: the node is down", connect.CodeUnavailable},
		{"n1", "", 0},
	} {
		stream, err := rpctest.Read(volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data", Node: c.node}))
		if err != nil {
			t.Fatal(err)
		}
		received := stream.Receive()
		if c.want != "" {
			Refused(t, stream.Err(), c.code, c.want)
		} else if m := stream.Msg(); !received || string(m.GetData()) != "v1" || !m.GetDone() || m.GetNode() != "n1" {
			t.Errorf("got %v, %v", m, stream.Err())
		}
		_ = stream.Close()
	}
}

// A task with a volume waits for its node while the node is down. A command that needs this node
// must not replace the task.
func TestVolumeCommandsStopNoTasksOfUnreachableNode(t *testing.T) {
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	})
	statetest.Put(t, r.Store, append(volumeOn(DownNode), db, statetest.Revision(db), statetest.Task("t1", "db", 1, DownNode))...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))

	backup, err := rpctest.Read(volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data", Stop: true}))
	if err != nil || backup.Receive() {
		t.Fatalf("the backup has begun: %v", err)
	}
	Refused(t, backup.Err(), connect.CodeUnavailable, "node n4 has the data, and cannot be reached now: the node is down")
	_ = backup.Close()

	restore, err := volumes.RestoreVolume(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	// If the manager has already refused the call, CloseAndReceive returns the reason.
	_ = restore.Send(&warrenv1.RestoreVolumeRequest{Start: &warrenv1.RestoreVolumeStart{Name: "data", Stop: true}})
	_, err = restore.CloseAndReceive()
	Refused(t, err, connect.CodeFailedPrecondition, "is on node n4, which is down", "add --replace")

	s := r.Store.Snapshot()
	if s.Task("t1").GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING || s.VolumeCopy("v1", DownNode).GetHold() != nil {
		t.Errorf("got task %v and copy %v, want both unchanged", s.Task("t1"), s.VolumeCopy("v1", DownNode))
	}
}

// A volume has moved from n1 to n2, and then the cluster was restored from an older backup. The
// record of the copy on n1 keeps the tasks there, so a user must be able to delete it.
func TestDeleteCopyWhoseDataIsMissing(t *testing.T) {
	var missing atomic.Bool
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest {
		sizes := &warrenv1.VolumeSizes{}
		if !missing.Load() {
			sizes.Volumes = []*warrenv1.VolumeSize{{VolumeId: "v1", SizeBytes: 7}}
		}
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_VolumeSizes{VolumeSizes: sizes}}}
	})
	db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	})
	data := volumeOn()[0].(*warrenv1.Volume)
	statetest.Put(t, r.Store, data, copyOf(data, FirstNode, "db.1"), copyOf(data, SecondNode), db, statetest.Revision(db))
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	remove := func() error {
		_, err := volumes.DeleteVolume(t.Context(), &warrenv1.DeleteVolumeRequest{Name: "data", Node: "n1"})
		return err
	}
	Refused(t, remove(), connect.CodeFailedPrecondition, "db.1 has its data there")
	missing.Store(true)
	if err := remove(); err != nil {
		t.Fatal(err)
	}
	if s := r.Store.Snapshot(); !s.VolumeCopy("v1", FirstNode).GetDeleting() || s.VolumeCopy("v1", SecondNode).GetDeleting() {
		t.Error("want only the copy on n1 to be deleted")
	}
}

// An agent of the first release cannot store volumes, and would never confirm the deletion of a copy.
func TestVolumeNotMovedToOldAgent(t *testing.T) {
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	statetest.Put(t, r.Store, volumeOn(FirstNode)...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	move, err := rpctest.Read(volumes.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", To: "n2"}))
	if err != nil || move.Receive() {
		t.Fatalf("the move has begun: %v", err)
	}
	Refused(t, move.Err(), connect.CodeFailedPrecondition, "the agent of node n2 is too old for volumes")
	_ = move.Close()
	if c := r.Store.Snapshot().VolumeCopy("v1", SecondNode); c != nil {
		t.Errorf("the refused move has left %v", c)
	}
}

// An agent of an earlier version was installed again, and would look for the data in its own folder.
func TestNodeFolderNotReadByOldAgent(t *testing.T) {
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	objects := volumeOn(FirstNode)
	objects[0].(*warrenv1.Volume).Spec.Folder = &warrenv1.VolumeFolder{Path: "/mnt/wiki", NodePath: "/mnt/wiki"}
	statetest.Put(t, r.Store, objects...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	backup, err := rpctest.Read(volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data"}))
	if err != nil || backup.Receive() {
		t.Fatalf("the backup has begun: %v", err)
	}
	Refused(t, backup.Err(), connect.CodeFailedPrecondition, "is too old for volume data, which stands for a folder")
	_ = backup.Close()
}

// If a command cannot remove its hold on a volume because the leader is lost, the next leader
// removes this hold. It does not remove the holds of commands that started after its election.
func TestNewLeaderRemovesHoldsOnVolumes(t *testing.T) {
	held := func(node string) *warrenv1.VolumeCopy {
		c := copyOf(volumeOn()[0].(*warrenv1.Volume), node)
		c.Hold = &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_MOVE, Id: node}
		return c
	}
	store := statetest.New(t, append(volumeOn(), held(FirstNode))...)
	release := volumeops.ReleaseVolumes(store, statetest.NewProposer(store))
	statetest.Put(t, store, held(SecondNode))
	if err := release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if store.Snapshot().VolumeCopy("v1", FirstNode).GetHold() != nil {
		t.Error("the hold of the earlier leader's command is still there")
	}
	if store.Snapshot().VolumeCopy("v1", SecondNode).GetHold() == nil {
		t.Error("the hold of a running command was removed")
	}
}

// If a new leadership begins during a backup, it removes the backup's hold, and the volume's tasks
// start again.
func TestBackupFailsIfItsHoldWasRemoved(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1))
	removed := make(chan struct{})
	r.Agent(FirstNode, "n1", func(_ *warrenv1.OpenStream, stream AgentStream) {
		for _, part := range []*warrenv1.VolumeData{{Data: []byte("one")}, {Data: []byte("two"), Done: true}} {
			if stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: part}}) != nil {
				return
			}
			<-removed
		}
	})
	data := volumeOn()[0].(*warrenv1.Volume)
	statetest.Put(t, r.Store, data, copyOf(data, FirstNode, "db.1"))
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	backup, err := rpctest.Read(volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data", Stop: true}))
	if err != nil || !backup.Receive() {
		t.Fatalf("the backup has not begun: %v", err)
	}
	if err := volumeops.ReleaseVolumes(r.Store, statetest.NewProposer(r.Store))(t.Context()); err != nil {
		t.Fatal(err)
	}
	close(removed)
	if backup.Receive() {
		t.Errorf("got %v", backup.Msg())
	}
	Refused(t, backup.Err(), connect.CodeAborted, "another manager has become the leader")
	_ = backup.Close()
}

// A second copy has other files than the first one. So users must confirm that they want one.
func TestRestoreAddsCopyOnlyWithFlag(t *testing.T) {
	r, _ := Machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: &warrenv1.VolumeData{Files: 3, Done: ask.GetWriteVolume() != nil}}}}
	})
	node := proto.CloneOf(r.Store.Snapshot().Node(FirstNode))
	node.Facts.Features = append(node.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES)
	statetest.Put(t, r.Store, append(volumeOn(SecondNode), node)...)
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	restore := func(start *warrenv1.RestoreVolumeStart) (*warrenv1.RestoreVolumeResponse, error) {
		stream, err := volumes.RestoreVolume(t.Context())
		if err != nil {
			return nil, err
		}
		_ = stream.Send(&warrenv1.RestoreVolumeRequest{Start: start}) // the answer has the reason of an error
		return stream.CloseAndReceive()
	}
	_, err := restore(&warrenv1.RestoreVolumeStart{Name: "data", AddCopy: true})
	Refused(t, err, connect.CodeInvalidArgument, "name it with --node")
	_, err = restore(&warrenv1.RestoreVolumeStart{Name: "data", Node: "n1"})
	Refused(t, err, connect.CodeFailedPrecondition, "node n1 has no copy of volume data: the data is on n2. To give the node a copy of its own, use --add-copy")
	for range 2 { // the second time, the node has a copy already
		res, err := restore(&warrenv1.RestoreVolumeStart{Name: "data", Node: "n1", AddCopy: true, Replace: true})
		if err != nil || res.GetNode() != "n1" || res.GetFiles() != 3 {
			t.Fatalf("got %v, %v", res, err)
		}
		for _, node := range []string{FirstNode, SecondNode} {
			if c := r.Store.Snapshot().VolumeCopy("v1", node); c == nil || c.GetDeleting() || c.GetHold() != nil {
				t.Errorf("copy on %s: %v", node, c)
			}
		}
	}
}

// An older leader would give the superseded copy to tasks again when its node returns.
func TestRestoreReplacesNoLostCopyInOldFormat(t *testing.T) {
	r, _ := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	cluster, lost := proto.CloneOf(r.Store.Snapshot().Cluster()), proto.CloneOf(r.Store.Snapshot().Node(SecondNode))
	cluster.Format, lost.Status.State = 3, warrenv1.NodeState_NODE_STATE_DOWN
	statetest.Put(t, r.Store, append(volumeOn(SecondNode), cluster, lost)...)
	stream, err := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")).RestoreVolume(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&warrenv1.RestoreVolumeRequest{Start: &warrenv1.RestoreVolumeStart{Name: "data", Replace: true}})
	_, err = stream.CloseAndReceive()
	Refused(t, err, connect.CodeFailedPrecondition, "replaces the copy on a lost node", "warrenctl node rm")
}
