package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Errors of a Node.
var (
	// ErrNotLeader means that this manager is not the leader. The request has no effect, now or
	// later.
	ErrNotLeader = errors.New("this manager is not the leader")
	// ErrUnknownOutcome means that the node lost the leadership, or could not write its log, during
	// the request. The request may have taken effect, may take effect later, or may never take
	// effect.
	ErrUnknownOutcome = errors.New("the leader was lost during this write, which may or may not have taken effect")
	// ErrStalled means that an earlier write is blocked because a majority of the managers does not
	// store it. The request has no effect, now or later.
	ErrStalled = errors.New("most managers cannot write their logs (is a disk full or failing?)")
	// ErrClosed means that the node was closed. The request has no effect, now or later.
	ErrClosed = errors.New("the manager is shutting down")
	// ErrNotRunning means that no raft node is running, because the manager is starting, stopping
	// or replacing its node. The request has no effect, now or later.
	ErrNotRunning = errors.New("this manager takes no part in its cluster at the moment: try again, or see `warrenctl cluster info`")
	// ErrInitialized means that the node already belongs to a cluster.
	ErrInitialized = errors.New("this manager already belongs to a cluster")
	// ErrTooMany means that the cluster has the maximum number of managers.
	ErrTooMany = errors.New("the cluster has the maximum number of managers")
	// ErrAlone means that no other manager can become the leader, because none is both a voter and
	// reachable.
	ErrAlone = errors.New("no other manager with a vote can be reached")
)

// writeError converts the error that raft has returned for a write to an error of this package.
func writeError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return ErrNotLeader
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrStalled
	case errors.Is(err, raft.ErrLeadershipLost):
		return ErrUnknownOutcome
	}
	// An entry whose write or sync failed may still be in the log after a restart, so the outcome
	// is unknown.
	return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
}

// readError converts an error of raft to an error of this package. The error belongs to a request
// that only reads.
func readError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrLeadershipLost):
		return ErrNotLeader
	case errors.Is(err, raft.ErrRaftShutdown):
		return ErrClosed
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrStalled
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	}
	// Before some reads, raft writes an empty entry. If it cannot write its log, it stops being the
	// leader (dispatchLogs in raft.go), so another manager can answer.
	return fmt.Errorf("%w: %w", ErrNotLeader, err)
}
