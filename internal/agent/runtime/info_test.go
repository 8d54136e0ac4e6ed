package runtime

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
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
