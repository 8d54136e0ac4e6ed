package api_test

import (
	"context"
	"net/http"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCallForwardedByRemovedManagerRefused(t *testing.T) {
	s := Serve(t, &statev1.Authority{Meta: &warrenv1.Meta{Id: "authority"}, Removed: []*statev1.RemovedMember{{Name: "m2"}}})
	for via, code := range map[string]connect.Code{"m1": connect.CodeNotFound, "m2": connect.CodeUnauthenticated} {
		s.Caller = caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true, Via: via}
		if _, err := Call(s, s.Nodes.GetNode, &warrenv1.GetNodeRequest{Ref: "none"}); connect.CodeOf(err) != code {
			t.Errorf("passed on by %s: %v", via, err)
		}
	}
}

func TestAPIStreamReturnsReasonOfCancellation(t *testing.T) {
	s := Serve(t)
	why := connect.NewError(connect.CodeUnavailable, "deposed")
	cut := make(chan context.CancelCauseFunc, 1)
	inner := s.HTTP.Config.Handler
	s.HTTP.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		cut <- cancel
		inner.ServeHTTP(w, r.WithContext(ctx))
	})
	stream, err := rpctest.Read(s.Watch.WatchEvents(t.Context(), &warrenv1.WatchEventsRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Fatalf("the call was not accepted: %v", stream.Err())
	}
	(<-cut)(why)
	if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeUnavailable || !rpc.IsRemote(stream.Err()) {
		t.Errorf("the stream ended with %v", stream.Err())
	}
}
