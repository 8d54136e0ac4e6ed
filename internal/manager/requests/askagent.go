package requests

import (
	"context"
	"errors"
	"io"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// MaxAsked limits how many agents the manager sends requests to at the same time.
const MaxAsked = 32

// ErrNoAnswer is returned if an agent does not finish its answer in time.
var ErrNoAnswer = errors.New("the node's agent did not answer in time")

// AskAgent sends a request to the agent of a node, and calls the function `take` for each message
// of the answer. The error says why the answer is missing or incomplete.
func AskAgent(ctx context.Context, exchange *relay.Exchange, node *warrenv1.Node, ask *warrenv1.OpenStream, take func(*warrenv1.RelayRequest)) error {
	stream, err := exchange.Open(ctx, node.GetMeta().GetId(), ask)
	if err != nil {
		return AnswerError(ctx, err)
	}
	defer stream.Close()
	for {
		m, err := stream.Receive(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return AnswerError(ctx, err)
		}
		take(m)
	}
}

// AnswerError returns ErrNoAnswer if the time limit for the answer has passed, and otherwise err.
func AnswerError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// These texts say that an agent has ended a stream early.
const (
	ConnectionEnded = "its agent has ended the connection early"
	TransferEnded   = "the node's agent has ended the transfer early"
)

// StreamError converts the error of a stream to an agent to an error for users. The text `ended` is
// for a stream that the agent has ended early.
func StreamError(ctx context.Context, store *state.Store, nodeID string, err error, ended string) error {
	node := store.Snapshot().Node(nodeID)
	answer := new(relay.AgentError)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.As(err, &answer):
		return refusal.NotPossible("%s: %s", NodeName(node), answer.Reason)
	case errors.Is(err, io.EOF):
		err = errors.New(ended)
	}
	return refusal.Errorf(refusal.Away, "%s: %v: try again", NodeName(node), err)
}
