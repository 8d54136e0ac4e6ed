package deploycmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// readCommit reads a Compose file with these keys of its service. It returns the problems, or the notes.
func readCommit(t *testing.T, keys string, files map[string]string) string {
	t.Helper()
	d := commitDeploy{top: t.TempDir(), lacking: map[string]string{"deploy/damaged": "cannot be decrypted"}}
	d.Source = &warrenv1.GitSource{Paths: []string{"deploy"}}
	err := errors.Join(os.Mkdir(d.dir(), 0o700),
		os.WriteFile(filepath.Join(d.dir(), "compose.yaml"), []byte("services: {web: {image: web, "+keys+"}}"), 0o600))
	for name, content := range files {
		if target, is := strings.CutPrefix(content, "->"); is {
			err = errors.Join(err, os.Symlink(target, filepath.Join(d.dir(), name)))
		} else {
			err = errors.Join(err, os.WriteFile(filepath.Join(d.dir(), name), []byte(content), 0o600))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	stack, err := compose.Load(t.Context(), compose.Options{Name: "shop", Dir: d.dir(), FromGit: true, Unavailable: d.unavailable})
	if err != nil {
		return "problem: " + err.Error()
	}
	return fmt.Sprintf("notes: %#v", stack.Notes)
}

func TestCommitNamesUnavailableFiles(t *testing.T) {
	for _, c := range []struct{ keys, name, content, kind, want string }{
		{"env_file: [{path: damaged, required: false}]", "a", "", "problem", "cannot be decrypted"},
		{"env_file: [{path: ../e, required: false}]", "a", "", "notes", "own --path"},
		{"env_file: [{path: e, required: false}]", "a", "", "notes", "(nil)"},
		{"env_file: ../e", "a", "", "problem", "own --path"},
		{"env_file: up/e", "up", "->..", "problem", "own --path"},
		{"env_file: e.age", "e", "A=1", "problem", "without .age"},
		{"env_file: loop", "loop", "->loop", "problem", "too many levels"},
		{"", ".env", "->../shared.env", "problem", "own --path"},
		{"", ".env", "->damaged", "problem", "cannot be decrypted"},
	} {
		if got := readCommit(t, c.keys, map[string]string{c.name: c.content}); !strings.HasPrefix(got, c.kind) || !strings.Contains(got, c.want) {
			t.Errorf("%v: got %s", c, got)
		}
	}
}

func TestCommitMessagesQuoteNoVariables(t *testing.T) {
	for _, line := range []string{`PW="sesame`, "PW sesame!", "PW=abc$sesame", "PW=${sesame", "PW=${sesame:?}"} {
		if got := readCommit(t, "", map[string]string{".env": line}); strings.Contains(got, "sesame") || !strings.Contains(got, ".env") {
			t.Errorf("%s: got %s", line, got)
		}
	}
}
