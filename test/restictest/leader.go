package restictest

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cuemby/warren/internal/archives/restic"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Repository is a repository in a temporary folder. It serves restic's REST protocol without any checks.
type Repository struct{ dir string }

// NewRepository creates a repository.
func NewRepository(t testing.TB) *Repository {
	t.Helper()
	binary, err := restic.Path()
	if err != nil {
		binary = Binary(t)
	}
	r := &Repository{t.TempDir()}
	create := exec.CommandContext(t.Context(), binary, "init", "--no-cache", "--repo", r.dir+"/test")
	create.Env = []string{"RESTIC_PASSWORD=secret"}
	if out, err := create.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return r
}

// Access returns what a node needs to use the repository.
func (r *Repository) Access(snapshot string) *warrenv1.RepositoryAccess {
	return &warrenv1.RepositoryAccess{Name: "test", Password: "secret", Snapshot: snapshot}
}

// ServeHTTP implements http.Handler.
func (r *Repository) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	path := filepath.Join(r.dir, request.URL.Path)
	switch {
	case request.Method == http.MethodPost:
		if data, err := io.ReadAll(request.Body); err != nil || os.WriteFile(path, data, 0o600) != nil {
			w.WriteHeader(http.StatusInternalServerError)
		}
	case request.Method == http.MethodDelete:
		_ = os.Remove(path)
	case strings.HasSuffix(request.URL.Path, "/"):
		names := []string{}
		entries, _ := os.ReadDir(path)
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
		_ = json.NewEncoder(w).Encode(names)
	default:
		http.ServeFile(w, request, path)
	}
}

// Stream is the agent's end of a stream to a leader that serves a handler.
type Stream struct {
	// Done is set when the agent has reported the end of its work.
	Done     atomic.Bool
	tunnel   *restic.Tunnel
	incoming chan *warrenv1.RelayResponse
}

// NewStream returns a stream that is served until ctx ends.
func NewStream(ctx context.Context, handler http.Handler) *Stream {
	s := &Stream{incoming: make(chan *warrenv1.RelayResponse)}
	s.tunnel = restic.NewTunnel(func(data []byte) error {
		select {
		case s.incoming <- &warrenv1.RelayResponse{Data: data}:
		case <-ctx.Done():
		}
		return ctx.Err()
	})
	go s.tunnel.Serve(ctx, handler)
	return s
}

// Send passes a message to the leader.
func (s *Stream) Send(m *warrenv1.RelayRequest) error {
	s.tunnel.Deliver(m.GetBackup().GetData())
	s.Done.CompareAndSwap(false, m.GetBackup().GetDone())
	return nil
}

// Receive waits for the leader's next message.
func (s *Stream) Receive(ctx context.Context) (*warrenv1.RelayResponse, error) {
	select {
	case m := <-s.incoming:
		return m, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
