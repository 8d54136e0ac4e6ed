package volumeops_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRepairDoesOnlyWhatWasConfirmed(t *testing.T) {
	objects := append(statetest.Mirrored("db", "n1", "n2"), statetest.Node("n1", statetest.CanMirror), statetest.Node("n2", statetest.CanMirror))
	s := apitest.Serve(t, objects...)
	for _, confirmed := range []*warrenv1.ConfirmedRepair{
		{Node: "n1", DifferentBytes: 4096},   // the copies no longer differ, so the tasks would stop
		{Node: "n2", ChecksFileSystem: true}, // the other copy has taken over
	} {
		stream, err := s.Volumes.RepairVolume(t.Context(), &warrenv1.RepairVolumeRequest{Name: "db", Confirmed: confirmed})
		if err == nil {
			_, err = stream.Receive()
		}
		apitest.Refused(t, err, connect.CodeFailedPrecondition, "has changed since the plan")
	}
}
