package dockerapi

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestSizeOfRequestsIsLimited(t *testing.T) {
	h := New(Options{
		API: http.NotFoundHandler(), Writable: func() error { return nil },
		Refused: func(context.Context, string, error) {}, Logger: slog.New(slog.DiscardHandler),
	})
	for _, c := range []struct {
		role  warrenv1.Role
		bytes int
		large string
	}{
		{warrenv1.Role_ROLE_VIEWER, maxReaderBytes / 2, ""},
		{warrenv1.Role_ROLE_VIEWER, maxReaderBytes, "16 KiB"},
		{warrenv1.Role_ROLE_STACK_DEPLOYER, maxBodyBytes / 8, ""},
		{warrenv1.Role_ROLE_ADMIN, maxBodyBytes, "2 MiB"},
	} {
		for _, path := range []string{"/services/create", "/containers/web/exec"} {
			body := `{"TaskTemplate": {"ContainerSpec": {"Mounts": [{}` + strings.Repeat(",{}", c.bytes/3) + `]}}}`
			r := httptest.NewRequestWithContext(caller.With(t.Context(), caller.Caller{Role: c.role, Name: "jo"}), http.MethodPost, path, strings.NewReader(body))
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			got := strings.TrimSpace(w.Body.String())
			if want := `{"message":"the request is too large: the limit is ` + c.large + `"}`; (w.Code == http.StatusRequestEntityTooLarge) != (c.large != "") || c.large != "" && got != want {
				t.Errorf("%d bytes from a %v to %s: got %d %s", len(body), c.role, path, w.Code, got)
			}
		}
	}
}

// A caller who only creates programs and never starts them must not use up the manager's memory, nor
// prevent others from running programs.
func TestRememberedProgramsOfOneCallerAreLimited(t *testing.T) {
	var all execs
	add := func(id, owner string) error {
		return all.add(&execution{id: id, owner: owner, start: &warrenv1.ExecStart{Command: []string{strings.Repeat("a", maxExecBytes/3)}}})
	}
	for _, id := range []string{"1", "2"} {
		if err := add(id, "viewer jo"); err != nil {
			t.Fatal(err)
		}
	}
	if err := add("3", "viewer jo"); statusOf(err) != http.StatusServiceUnavailable {
		t.Errorf("got %v", err)
	}
	if err := add("4", "operator ann"); err != nil {
		t.Errorf("another caller: %v", err)
	}
}
