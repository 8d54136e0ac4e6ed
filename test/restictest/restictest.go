// Package restictest gives unit tests the real restic.
package restictest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// root builds restic if necessary, and returns the top of the repository.
var root = sync.OnceValues(func() (string, error) {
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	top := filepath.Dir(strings.TrimSpace(string(module)))
	build := exec.Command("make", "-C", top, "bin/warren-restic")
	build.Env = append(os.Environ(), "MAKEFLAGS=", "GOFLAGS=")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build restic: %w\n%s", err, out)
	}
	return top, os.Setenv("PATH", os.Getenv("PATH")+":"+filepath.Join(top, "bin"))
})

// Binary returns the path of restic, which it builds if necessary. Afterwards restic.Path finds it.
func Binary(t testing.TB) string {
	t.Helper()
	top, err := root()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(top, "bin/warren-restic")
}
