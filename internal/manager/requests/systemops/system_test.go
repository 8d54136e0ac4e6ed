package systemops_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestGetDiskUsageOfNodes(t *testing.T) {
	_, system := Machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		if ask.GetDisk() == nil {
			t.Errorf("the agent was asked for %v", ask)
		}
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Disk{Disk: &warrenv1.NodeDisk{TotalBytes: 7}}}}
	})
	for _, c := range []struct {
		nodes []string
		want  []string
	}{
		{nil, []string{"n1 7 ", "n2 0 upgrade it", "n4 0 the node is down"}},
		{[]string{"n1", FirstNode}, []string{"n1 7 "}},
	} {
		stream, err := rpctest.Read(system.GetDiskUsage(t.Context(), &warrenv1.GetDiskUsageRequest{Nodes: c.nodes}))
		if err != nil || !stream.Receive() || int(stream.Msg().GetNodes()) != len(c.want) {
			t.Fatalf("first message: %v, %v", stream, err)
		}
		var got []string
		for stream.Receive() {
			msg := stream.Msg()
			m := msg
			got = append(got, fmt.Sprintf("%s %d %s", m.GetHostname(), m.GetDisk().GetTotalBytes(), m.GetError()))
		}
		slices.Sort(got)
		if err := stream.Err(); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%v: told %q, %v", c.nodes, got, err)
		}
		_ = stream.Close()
	}
	stream, err := rpctest.Read(system.GetDiskUsage(t.Context(), &warrenv1.GetDiskUsageRequest{Nodes: []string{"n9"}}))
	if err != nil || stream.Receive() {
		t.Fatalf("an unknown node: %v, %v", stream, err)
	}
	Refused(t, stream.Err(), connect.CodeNotFound, "n9")
	_ = stream.Close()
}

func TestPruneImagesReportsFreedSpaceAndError(t *testing.T) {
	_, system := Machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		if ask.GetPrune() == nil || ask.GetPrune().GetDryRun() {
			t.Errorf("the agent was asked for %v", ask)
		}
		return []*warrenv1.RelayRequest{
			{Data: &warrenv1.RelayRequest_Pruned{Pruned: &warrenv1.PrunedImages{FreedBytes: 5}}},
			{Data: &warrenv1.RelayRequest_Error{Error: "containerd is away"}},
		}
	})
	stream, err := rpctest.Read(system.PruneImages(t.Context(), &warrenv1.PruneImagesRequest{Nodes: []string{"n1"}}))
	if err != nil || !stream.Receive() || !stream.Receive() {
		t.Fatal(err, stream.Err())
	}
	if m := stream.Msg(); m.GetPruned().GetFreedBytes() != 5 || m.GetError() != "containerd is away" {
		t.Errorf("told %v", m)
	}
	_ = stream.Close()
}

func TestUpgradeNodeRefusedIfAgentIsTooOld(t *testing.T) {
	_, system := Machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		t.Errorf("the agent was asked for %v", ask)
		return nil
	})
	for node, want := range map[string]connect.Code{"n1": connect.CodeFailedPrecondition, "n9": connect.CodeNotFound} {
		stream, err := rpctest.Read(system.UpgradeNode(t.Context(), &warrenv1.UpgradeNodeRequest{Node: node, Step: warrenv1.UpgradeStep_UPGRADE_STEP_CHECK}))
		if err != nil || stream.Receive() {
			t.Fatalf("%s: %v, %v", node, stream, err)
		}
		Refused(t, stream.Err(), want, node)
		_ = stream.Close()
	}
}

func TestWatchResourceUsageReconnectsToAgents(t *testing.T) {
	r, system := Machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		if ask.GetUsage().GetInterval().AsDuration() != 300*time.Millisecond {
			t.Errorf("the agent was asked for %v", ask)
		}
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Usage{Usage: &warrenv1.NodeUsage{NanoCpus: 5}}}}
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := rpctest.Read(system.WatchUsage(ctx, &warrenv1.WatchUsageRequest{Interval: durationpb.New(300 * time.Millisecond)}))
	if err != nil || !stream.Receive() || stream.Msg().GetNodes() != 3 {
		t.Fatal(err, stream.Err(), stream.Msg())
	}
	told := map[string]bool{}
	hear := func(until string) {
		t.Helper()
		for !told[until] {
			if !stream.Receive() {
				t.Fatalf("%v, and not %q: %v", told, until, stream.Err())
			}
			m := stream.Msg()
			told[fmt.Sprintf("%s %d %s %v", m.GetHostname(), m.GetUsage().GetNanoCpus(), m.GetError(), m.GetGone())] = true
		}
	}
	hear("n1 5  false")
	hear("n2 0 upgrade it false")
	hear("n4 0 the node is down false")
	// The watch connects again to an agent that has ended its stream, and also to the agent of a
	// new node.
	hear("n1 0 the node's agent ended the stream false")
	statetest.Put(t, r.Store, statetest.Node("eeeeeeeeeeeeeeee", func(n *warrenv1.Node) {
		n.Facts.Hostname = "n5"
		n.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN
	}))
	hear("n5 0 the node is unknown false")
	cancel()
	_ = stream.Close()
}

func TestWatchResourceUsageOfServiceWithoutTasks(t *testing.T) {
	_, system := Machines(t, func(*warrenv1.OpenStream) []*warrenv1.RelayRequest { return nil })
	for ref, want := range map[string]string{"web": "", "nothing": "nothing"} {
		ctx, cancel := context.WithCancel(t.Context())
		stream, err := rpctest.Read(system.WatchUsage(ctx, &warrenv1.WatchUsageRequest{Service: ref}))
		if err != nil {
			t.Fatal(err)
		}
		if got := stream.Receive(); got != (want == "") || got && stream.Msg().GetNodes() != 0 {
			t.Errorf("%s: first message: %v", ref, stream.Msg())
		}
		if want != "" && !strings.Contains(stream.Err().Error(), want) {
			t.Errorf("%s: %v", ref, stream.Err())
		}
		cancel()
		_ = stream.Close()
	}
}
