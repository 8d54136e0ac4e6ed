package session

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func (m *fakeManager) GetRegistryLogin(ctx context.Context, req *warrenv1.GetRegistryLoginRequest) (*warrenv1.GetRegistryLoginResponse, error) {
	switch {
	case !m.logins: // like older managers
		return m.UnimplementedSessionServiceHandler.GetRegistryLogin(ctx, req)
	case req.GetRegistry() == "registry.example":
		return &warrenv1.GetRegistryLoginResponse{Username: "ann", Password: "hunter2"}, nil
	case req.GetRegistry() == "broken.example":
		return nil, connect.NewError(connect.CodeInternal, "cannot decrypt")
	}
	return nil, connect.NewError(connect.CodeNotFound, "no login")
}

func TestRegistryLoginFromManager(t *testing.T) {
	for _, known := range []bool{true, false} {
		a := newFakeAgent(t)
		a.logins.Logger = slog.New(slog.NewTextHandler(a, nil))
		if user, password := a.logins.Get(t.Context(), "registry.example"); user+password != "" {
			t.Errorf("without a session: got %s %s", user, password)
		}
		m := a.manager(t, &fakeManager{logins: known})
		leave := attend(t, a, m.addr)
		s := next(t, m.sessions, "session")
		a.report("t1")
		next(t, s.heard, "report") // the agent has received the welcome
		for registry, want := range map[string]string{"registry.example": "ann hunter2", "other.example": " "} {
			if !known {
				want = " "
			}
			if user, password := a.logins.Get(t.Context(), registry); user+" "+password != want {
				t.Errorf("%s: got %s %s", registry, user, password)
			}
		}
		if strings.Contains(a.logged(), "cannot get the login") {
			t.Errorf("a missing login is not an error: %s", a.logged())
		}
		if user, _ := a.logins.Get(t.Context(), "broken.example"); user != "" || known != strings.Contains(a.logged(), "cannot decrypt") {
			t.Errorf("after an error: got %q and log %s", user, a.logged())
		}
		leave()
		if user, _ := a.logins.Get(t.Context(), "registry.example"); user != "" {
			t.Errorf("after the session: got %q", user)
		}
	}
}
