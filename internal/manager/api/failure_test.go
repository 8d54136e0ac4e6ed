package api

import (
	"fmt"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state/consensus"
)

func TestAPIErrorShowsIfCallWasNotExecuted(t *testing.T) {
	for _, c := range []struct {
		err   error
		again bool
	}{
		{refusal.Unavailable("this manager is not ready"), true},
		{fmt.Errorf("read: %w", refusal.Unavailable("this manager is not ready")), true},
		{consensus.ErrNotLeader, true},
		{consensus.ErrStalled, true},
		{fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, consensus.ErrNotLeader), false},
		{consensus.ErrClosed, false},
	} {
		told := connectError(c.err)
		if again := unexecuted(c.err); told.Code() != connect.CodeUnavailable || again != c.again {
			t.Errorf("%v: got %v, another manager allowed: %v", c.err, told, again)
		}
	}
}
