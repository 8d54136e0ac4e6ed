package dispatch

import (
	"cmp"
	"context"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// aliveTimeout limits how long the manager waits for an answer when it tests whether the agent of a
// session is alive. The manager tests this when the node opens a second session. An agent on the
// same network answers within milliseconds. Over a long distance, the answer takes three round
// trips. The limit is shorter than the 3 s for which the agent of the second session waits for its
// welcome.
//
// Usually the first session has already ended, for example because the kernel has closed the
// connection of an agent that was restarted. After a power failure, the manager may still regard
// the first session as open. But as soon as the machine has booted again, it rejects the packets of
// the old connection, which ends the first session at once. The second session waits for the whole
// aliveTimeout only if no answer arrives at all, for example because the machine has another
// address now.
const aliveTimeout = 2 * time.Second

// reopens reports whether the new session s and the open session `before` belong to the same agent,
// which now replaces its own session. Agents do this only when another CA has issued their
// certificate. All other second sessions come from an agent whose first session has broken, or from
// a copy of the machine. It is not enough to compare the field `instance`: if a virtual machine was
// copied with its memory, the agents of both machines have the same value.
func (s *session) reopens(before *session) bool {
	return s.instance == before.instance && s.issuer != before.issuer
}

// refuseCopy returns an error if the agent of the node's open session is alive, because then the
// agent of the new session runs on a copy of the node's machine. It returns nil if the new session
// may replace the open one.
func (l *leadership) refuseCopy(ctx context.Context, open *session, hello *warrenv1.Hello, who caller.Caller) error {
	asked := time.Now()
	limited, cancel := context.WithTimeout(ctx, aliveTimeout)
	defer cancel()
	if !l.alive(limited, open.node) {
		select {
		case <-open.ended:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		default:
		}
		if open.monitor.lastMessage().After(asked) {
			// The agent of the open session has not answered in time, but this manager has received
			// another message from it since then. Either the agent is too busy to answer, or the
			// message is old and was read late.
			return connect.NewError(connect.CodeUnavailable, "the node has another session, which may still be in use: try again")
		}
		return nil
	}
	duplicate := &warrenv1.NodeCopy{Addr: hostOf(who.Addr), Hostname: hello.GetFacts().GetHostname(), At: timestamppb.Now()}
	node := l.store.Snapshot().Node(open.node)
	if !copyRecorded(node.GetStatus(), duplicate) {
		l.logger.Warn("refused an agent, because its machine is a copy of a node's machine", "node", open.node, "hostname", duplicate.GetHostname(), "addr", duplicate.GetAddr())
		l.recordCopy(open.node, duplicate)
	}
	return copyRefused(node, duplicate)
}

// copyRefused returns the error for the agent of a copy. The detail tells the agent that it runs on
// a copy.
func copyRefused(node *warrenv1.Node, duplicate *warrenv1.NodeCopy) error {
	err := connect.Errorf(connect.CodeFailedPrecondition,
		"this machine is a copy of node %s, which is connected from %s: to make it a node of its own, run `warrenctl cluster leave --agent` and then `warrenctl cluster join` on it",
		cmp.Or(node.GetFacts().GetHostname(), node.GetMeta().GetId()), node.GetStatus().GetAddr())
	if detail, failed := connectproto.NewErrorDetail(duplicate); failed == nil {
		err = err.WithDetail(detail)
	}
	return err
}

// recordCopy queues a write that adds a refused copy to the node's status.
func (l *leadership) recordCopy(node string, duplicate *warrenv1.NodeCopy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sessions[node] != nil {
		l.nodeWriter.queue(node, nodeUpdate{state: warrenv1.NodeState_NODE_STATE_READY, duplicate: duplicate})
	}
}

// copyRecordInterval is the minimum time between two writes about the same copy. Agents of older
// versions connect again every few seconds, although they were refused.
const copyRecordInterval = time.Minute

// copyRecorded reports whether a node's status already describes this copy.
func copyRecorded(status *warrenv1.NodeStatus, duplicate *warrenv1.NodeCopy) bool {
	known := status.GetCopy()
	return duplicate == nil || known.GetAddr() == duplicate.GetAddr() && known.GetHostname() == duplicate.GetHostname() &&
		duplicate.GetAt().AsTime().Sub(known.GetAt().AsTime()) < copyRecordInterval
}
