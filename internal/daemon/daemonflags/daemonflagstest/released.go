package daemonflagstest

import (
	_ "embed"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/cuemby/warren/internal/daemon/daemonflags"
	"github.com/cuemby/warren/packaging/document"
)

// releasedConfig lists the configuration of the released versions. Each line contains a program, a key
// of its configuration file, a flag and an environment variable, separated by tabs.
//
//go:embed testdata/released-config.txt
var releasedConfig string

// CheckReleased checks that a program still has every configuration key, flag and environment
// variable of the released versions. F is the type of the program's flags.
func CheckReleased[F any](t *testing.T, program daemonflags.Program) {
	t.Helper()
	model, err := document.Model(program, new(F))
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for line := range strings.Lines(releasedConfig) {
		fields := strings.Split(strings.TrimSpace(line), "\t")
		if fields[0] != program.Name {
			continue
		}
		checked++
		key, env := fields[1], fields[3] // the flag is always the key with two dashes before it
		at := slices.IndexFunc(model.Flags, func(f *kong.Flag) bool { return f.Name == key || slices.Contains(f.Aliases, key) })
		switch {
		case at < 0:
			t.Errorf("the program has no key and flag %s", key)
		case !slices.Contains(model.Flags[at].Envs, env):
			t.Errorf("the program reads --%s not from the environment variable %s, but from %q", key, env, model.Flags[at].Envs)
		}
	}
	if checked == 0 {
		t.Errorf("the list of released keys contains no key of %s", program.Name)
	}
}
