package runtime

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestVersionIsReadOnceForEachFile(t *testing.T) {
	program := filepath.Join(t.TempDir(), "runc")
	var version ociVersion
	last := version.of(t.Context(), program)
	if last != "" {
		t.Errorf("without the program: got %q", last)
	}
	for range 2 {
		const script = "#!/bin/sh\necho $0 version $$\n" // each run prints another version
		if err := errors.Join(os.WriteFile(program+".new", []byte(script), 0o755), os.Rename(program+".new", program)); err != nil {
			t.Fatal(err)
		}
		first, second := version.of(t.Context(), program), version.of(t.Context(), program)
		if first == "" || first == last || second != first {
			t.Errorf("got %q and %q after %q", first, second, last)
		}
		last = first
	}
}

func TestVersionDoesNotWaitForChildOfScript(t *testing.T) {
	program := filepath.Join(t.TempDir(), "runc")
	// The child ends when its output is closed, or after a minute.
	const script = "#!/bin/sh\nfor i in $(seq 60); do echo || exit; sleep 1; done &\n"
	if err := os.WriteFile(program, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	new(ociVersion).of(t.Context(), program)
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("took %v", took)
	}
}
