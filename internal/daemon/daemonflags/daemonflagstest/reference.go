package daemonflagstest

import (
	"os"
	"testing"

	"github.com/cuemby/warren/internal/daemon/daemonflags"
	"github.com/cuemby/warren/packaging/document"
)

// CheckReference checks that the documentation page contains every configuration key of a program.
// F is the type of the program's flags. Some defaults depend on the machine: the map `depends`
// contains a description for each of them, by the name of the flag. If `update` is set,
// CheckReference writes the program's part of the page instead of checking it.
func CheckReference[F any](t *testing.T, program daemonflags.Program, page string, depends map[string]string, update bool) {
	t.Helper()
	model, err := document.Model(program, new(F))
	if err != nil {
		t.Fatal(err)
	}
	keys, err := document.Keys(model, depends)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	want, err := document.Fill(string(text), program.Name, keys)
	if err != nil {
		t.Fatal(err)
	}
	if update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if string(text) != want {
		t.Errorf("%s is out of date: run `make generate`", page)
	}
}
