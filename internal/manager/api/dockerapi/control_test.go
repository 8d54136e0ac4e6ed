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

// An operator of a stack may run commands in its containers, but a program with the right `read` may not, even
// if this operator has deployed it.
func TestReadOnlySocketRunsNoProgram(t *testing.T) {
	h := New(Options{API: http.NotFoundHandler(), Refused: func(context.Context, string, error) {}, Logger: slog.New(slog.DiscardHandler)})
	for _, role := range []warrenv1.Role{warrenv1.Role_ROLE_STACK_OPERATOR, warrenv1.Role_ROLE_OPERATOR} {
		ctx := context.WithValue(caller.With(t.Context(), caller.Caller{Role: role, Name: "ci"}), readOnlyKey{}, true)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/containers/web.1/top", http.NoBody))
		if w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), "read-only") {
			t.Errorf("%v: got %d %s", role, w.Code, w.Body)
		}
	}
}

func TestOnlyOwnAttachedTerminalsAreResized(t *testing.T) {
	var all terminals
	mine := attachment{"operator ann", "t1"}
	size := &warrenv1.TerminalSize{Rows: 5, Columns: 9}
	all.resize(mine, size)
	if len(all.all) > 0 {
		t.Errorf("got %d terminals, but nobody is attached", len(all.all))
	}
	first, second := all.add(mine), all.add(mine)
	other, foreign := all.add(attachment{"operator ann", "t2"}), all.add(attachment{"admin bob", "t1"})
	all.remove(first)
	all.resize(mine, size)
	if len(first) != 0 || len(second) != 1 || len(other) != 0 || len(foreign) != 0 {
		t.Errorf("got %d, %d, %d and %d sizes, want only one for the second terminal", len(first), len(second), len(other), len(foreign))
	}
	all.remove(second)
	all.remove(other)
	all.remove(foreign)
	if len(all.all) > 0 {
		t.Errorf("got %d terminals after all were detached", len(all.all))
	}
}
