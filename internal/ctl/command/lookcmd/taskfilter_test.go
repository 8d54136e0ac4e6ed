package lookcmd

import (
	"context"
	"testing"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/command"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// idleNode is a mock of the NodeService. Each request finds the node n.
type idleNode struct {
	warrenv1connect.NodeServiceClient
}

func (idleNode) GetNode(context.Context, *warrenv1.GetNodeRequest) (*warrenv1.GetNodeResponse, error) {
	node := &warrenv1.Node{Facts: &warrenv1.NodeFacts{Hostname: "n"}}
	return &warrenv1.GetNodeResponse{Entry: &warrenv1.NodeEntry{Node: node}}, nil
}

func TestNodeFilterPrefersHostname(t *testing.T) {
	s := &command.Session{Client: &client.Client{Nodes: idleNode{}}}
	for value, want := range map[string]string{"n2": "n2", "n2x": "n1", "n": ""} {
		entries := []*warrenv1.TaskEntry{
			{NodeHostname: "n1", Task: &warrenv1.Task{NodeId: "n2xyz"}}, {NodeHostname: "n2", Task: &warrenv1.Task{NodeId: "abc"}},
		}
		l, got := &TaskList{Filter: []string{"node=" + value}}, ""
		entries, err := l.filters(t.Context(), s, entries).Apply(entries, l.Filter, nil)
		for _, e := range entries {
			got += e.GetNodeHostname() //nolint:perfsprint // two names
		}
		if got != want || err != nil {
			t.Errorf("node=%s: got the tasks of %q, %v, want those of %q", value, got, err, want)
		}
	}
}
