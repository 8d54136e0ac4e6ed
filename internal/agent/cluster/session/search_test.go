package session

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
)

// foundManagers returns the addresses that a search has stored.
type foundManagers struct {
	*fakeAgent
	addr atomic.Value
}

func (f *foundManagers) Addrs() []string { return []string{f.addr.Load().(string)} }

func TestSearchForManagersDoesNotDelaySession(t *testing.T) {
	a := newFakeAgent(t)
	left := a.manager(t, &fakeManager{refusal: rpc.NewError(connect.CodeUnavailable, errors.New("no cluster"))})
	former := a.manager(t, &fakeManager{})
	managers := &foundManagers{fakeAgent: a}
	managers.addr.Store(left.addr)
	o := a.options()
	o.Managers = managers
	o.SearchManagers = func(ctx context.Context) {
		managers.addr.Store(former.addr)
		<-ctx.Done()
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- Run(ctx, o) }()
	next(t, former.sessions, "a session with the manager that the search has found")
	cancel(ErrVanish)
	if err := next(t, ended, "the end of Run"); err != nil {
		t.Error(err)
	}
}
