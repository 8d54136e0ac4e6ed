package volumeops_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Node n1 was lost, the service has continued on n4, and then n1 has returned with its old copy.
// New services must not use the old data, even after a backup or a move of the old copy.
func TestBackupAndMoveDoNotMakeOldCopyNewest(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), NodeWithSubnet(SecondNode, "n2", 2), NodeWithSubnet(DownNode, "n4", 4))
	done := &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: &warrenv1.VolumeData{Done: true}}}
	serve := func(ask *warrenv1.OpenStream, stream AgentStream) {
		if ask.GetReadVolume() != nil && stream.Send(done) != nil {
			return
		}
		for {
			m, err := stream.Receive()
			if err != nil || (m.GetDone() || m.GetSendChanges()) && stream.Send(done) != nil {
				return
			}
		}
	}
	r.Agent(FirstNode, "n1", serve)
	r.Agent(SecondNode, "n2", serve)
	node := proto.CloneOf(r.Store.Snapshot().Node(SecondNode))
	node.Facts.Features = append(node.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES)
	data := volumeOn()[0].(*warrenv1.Volume)
	statetest.Put(t, r.Store, node, data, copyOf(data, FirstNode, "old.1"))
	statetest.Put(t, r.Store, copyOf(data, DownNode, "db.1"))
	volumes := warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	check := func(node string) {
		t.Helper()
		s := r.Store.Snapshot()
		old, current := s.VolumeCopy("v1", node), s.VolumeCopy("v1", DownNode)
		if old == nil || old.GetDeleting() || old.GetHold() != nil || state.LastUse(old) >= state.LastUse(current) {
			t.Errorf("the old copy is %v, the current one %v", old, current)
		}
	}

	backup, err := rpctest.Read(volumes.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data", Node: "n1", Stop: true}))
	if err != nil || !backup.Receive() || backup.Receive() || backup.Err() != nil {
		t.Fatalf("the backup has failed: %v, %v", err, backup.Err())
	}
	_ = backup.Close()
	check(FirstNode)

	move, err := rpctest.Read(volumes.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", From: "n1", To: "n2"}))
	if err != nil {
		t.Fatal(err)
	}
	for move.Receive() {
	}
	if err := move.Err(); err != nil {
		t.Fatal(err)
	}
	_ = move.Close()
	check(SecondNode)
}
