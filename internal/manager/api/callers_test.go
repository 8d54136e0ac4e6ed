package api_test

import (
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A newly elected manager may not have applied all earlier commits to its state yet. It must still
// accept the callers that these commits added, and refuse the callers that they removed.
func TestNewLeaderChecksCallersInLatestState(t *testing.T) {
	key := []byte("key")
	vera := &warrenv1.User{Meta: &warrenv1.Meta{Id: "vera"}, Role: warrenv1.Role_ROLE_OPERATOR, KeyDigest: key}
	who := caller.Caller{Role: warrenv1.Role_ROLE_OPERATOR, Name: "vera", Key: key}

	s := Serve(t)
	s.Caller = who
	s.Member.Learn = func() {
		s.Member.Learn = nil
		write(t, s, func(tx *state.Transaction) { tx.Create(vera) })
	}
	Must(s, s.Services.ListServices, &warrenv1.ListServicesRequest{})

	s = Serve(t, vera)
	s.Caller = who
	s.Member.Learn = func() {
		s.Member.Learn = nil
		write(t, s, func(tx *state.Transaction) { tx.Delete(s.Store.Snapshot().User("vera")) })
	}
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web")})
	Refused(t, err, connect.CodeUnauthenticated, "warrenctl user create")
	if n := s.Store.Snapshot().ServiceCount(); n != 0 {
		t.Errorf("%d services were created", n)
	}
}

func write(t *testing.T, s *Server, edit func(*state.Transaction)) {
	tx := state.New(time.Now())
	edit(tx)
	if results, err := s.Proposer.Propose(t.Context(), tx); err != nil || results != nil {
		t.Error(results, err)
	}
}
