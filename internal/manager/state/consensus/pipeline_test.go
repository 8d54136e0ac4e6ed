package consensus

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestPipelineDoesNotBlockAfterFailedWrite(t *testing.T) {
	listen := func() *raft.NetworkTransport {
		transport, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { transport.Close() })
		return transport
	}
	leader, follower := listen(), listen()
	go func() {
		for {
			select {
			case call := <-follower.Consumer():
				call.Respond(&raft.AppendEntriesResponse{Success: false}, nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
	p, err := newAckTransport(leader, func() bool { return false }).AppendEntriesPipeline("m2", follower.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	go func() { <-p.Consumer() }() // like raft, which reads no answer after a failure
	refused := make(chan struct{})
	go func() {
		defer close(refused)
		for {
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}); err != nil {
				return
			}
		}
	}()
	select {
	case <-refused:
	case <-time.After(30 * time.Second):
		t.Fatal("the leader waits forever to send entries")
	}
}
