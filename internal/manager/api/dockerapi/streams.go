package dockerapi

import (
	"errors"
	"io"
	"iter"

	"github.com/cuemby/warren/internal/rpc"
)

// accepted waits for the first message of a stream, and returns all its messages, or the reason why the
// call was refused. Opening a stream succeeds also if the call is refused, so handlers must call
// accepted before they send the status 200.
func accepted[T any](stream rpc.Receiver[T]) (iter.Seq2[*T, error], error) {
	first, err := stream.Receive()
	switch {
	case errors.Is(err, io.EOF):
		return func(func(*T, error) bool) {}, nil
	case err != nil:
		return nil, err
	}
	return func(yield func(*T, error) bool) {
		if yield(first, nil) {
			rpc.Messages(stream)(yield)
		}
	}, nil
}
