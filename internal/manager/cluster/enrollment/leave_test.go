package enrollment

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"
)

func TestManagerRemovalRequestRetried(t *testing.T) {
	unavailable := connect.NewError(connect.CodeUnavailable, "the leader was lost during this write")
	refused := connect.NewError(connect.CodeFailedPrecondition, "without m2 the cluster could not reach a majority")
	removed := connect.NewError(connect.CodeUnauthenticated, "m2 was removed")
	for _, c := range []struct {
		name    string
		answers []error // the answers to the attempts, in order; all later attempts get the last answer
		asked   []string
		want    error
	}{
		{"leader removes it", []error{nil}, []string{"a"}, nil},
		{"leader lost", []error{unavailable, nil}, []string{"a", "b"}, nil},
		{"removed without an answer", []error{unavailable, removed}, []string{"a", "b"}, nil},
		{"removed before", []error{removed}, []string{"a"}, removed},
		{"refused", []error{unavailable, refused}, []string{"a", "b"}, refused},
		{"no leader", []error{unavailable}, nil, unavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), notifyTimeout)
				defer cancel()
				var asked []string
				err := requestRemoval(ctx, []string{"a", "b"}, func(_ context.Context, addr string) error {
					asked = append(asked, addr)
					return c.answers[min(len(asked), len(c.answers))-1]
				})
				if !errors.Is(err, c.want) || c.asked != nil && !slices.Equal(asked, c.asked) {
					t.Errorf("asked %v, got %v, want %v", asked, err, c.want)
				}
			})
		})
	}
}
