package dockerapi

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRefusalsWithoutCallAreAudited(t *testing.T) {
	var got []string
	handler := With(Options{
		API: http.NotFoundHandler(), Writable: func() error { return nil }, Logger: slog.New(slog.DiscardHandler),
		Task: func(_ caller.Caller, task string) (caller.Caller, warrenv1.DockerSocket, error) {
			if task == "orphan" {
				return caller.Caller{}, 0, errors.New("its user was removed")
			}
			return caller.Caller{Role: warrenv1.Role_ROLE_OPERATOR, Name: "ann", Task: task}, warrenv1.DockerSocket_DOCKER_SOCKET_READ, nil
		},
		Refused: func(ctx context.Context, request string, _ error) {
			got = append(got, caller.From(ctx).Name+"/"+caller.From(ctx).Task+" "+request)
		},
	})
	agent := caller.Caller{Role: warrenv1.Role_ROLE_AGENT, Name: "n1"}
	for _, c := range []struct {
		handler            http.Handler
		who                caller.Caller
		task, method, path string
	}{
		{handler, agent, "t1", http.MethodPost, "/v1.45/services/web/update?token=hunter2"},
		{handler, agent, "t1", http.MethodGet, "/v1.45/containers/web.1/top"},
		{handler, agent, "orphan", http.MethodDelete, "/v1.45/services/web"},
		{ReadOnlySocket(handler), caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root", Local: true}, "", http.MethodDelete, "/services/web"},
		{handler, caller.Caller{Role: warrenv1.Role_ROLE_VIEWER, Name: "jo"}, "", http.MethodPost, "/v1.45/containers/web.1/resize"},
	} {
		r, w := httptest.NewRequestWithContext(caller.With(t.Context(), c.who), c.method, c.path, http.NoBody), httptest.NewRecorder()
		r.Header.Set(caller.TaskHeader, c.task)
		if c.handler.ServeHTTP(w, r); w.Code != http.StatusForbidden {
			t.Errorf("%s %s: got %d %s", c.method, c.path, w.Code, w.Body)
		}
	}
	want := []string{
		"ann/t1 POST /services/web/update", "ann/t1 GET /containers/web.1/top", "n1/orphan DELETE /v1.45/services/web",
		"root/ DELETE /services/web", "jo/ POST /containers/web.1/resize",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
