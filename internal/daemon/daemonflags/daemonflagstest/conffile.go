// Package daemonflagstest contains tests for the flags of the daemons, and for the files that
// describe these flags in packages.
package daemonflagstest

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/daemon/daemonflags"
	"github.com/cuemby/warren/packaging/document"
)

// CheckConffile checks the configuration file in a daemon's package. F is the type of the program's
// flags. The file must contain every flag with its default value. The daemon, which the function
// `run` starts, must accept the file.
func CheckConffile[F any](t *testing.T, program daemonflags.Program, run func(args []string, stdout, stderr io.Writer) int) {
	t.Helper()
	model, err := document.Model(program, new(F))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "conffile.yaml")
	text := document.Config(model, path)
	for _, flag := range model.Flags {
		switch {
		case flag.Name == "help" || flag.Name == "version" || flag.Name == "config":
		case !strings.Contains(text, "\n#"+flag.Name+": "):
			t.Errorf("the configuration file does not contain the key %s:\n%s", flag.Name, text)
		case flag.HasDefault: // the value must also be the same without the comment sign
			text = strings.Replace(text, "\n#"+flag.Name+": ", "\n"+flag.Name+": ", 1)
		}
	}
	plain := parsed[F](t, program, path, "")
	read := parsed[F](t, program, path, text)
	if !reflect.DeepEqual(plain, read) {
		t.Errorf("with the configuration file, got the settings\n%+v\nwithout the file, got\n%+v", read, plain)
	}
	var stdout, stderr bytes.Buffer
	if code := run([]string{"config", "check", "--config", path}, &stdout, &stderr); code != 0 || !strings.Contains(stdout.String(), path+" is valid") {
		t.Errorf("config check: got exit code %d, stdout %q, stderr %q", code, &stdout, &stderr)
	}
}

// parsed returns the settings from a file. Settings that are not in the file have their defaults.
func parsed[F any](t *testing.T, program daemonflags.Program, path, text string) (f F) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := program.Parse(&f, []string{"--config", path}, io.Discard); err != nil {
		t.Fatal(err)
	}
	return f
}
