package secrets_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cuemby/warren/internal/agent/tasks/secrets"
)

// runFiles opens the files with a folder in memory, and runs them until the returned function is
// called. It waits until they have read the disk, and returns the names that were loaded from there.
func (m *machine) runFiles(memory string) (f *secrets.Files, loaded []string, stop func()) {
	m.t.Helper()
	f, err := secrets.OpenFiles(secrets.FilesOptions{Dir: memory, OnDisk: true, SealedDir: m.dir, Seal: m.seal, Logger: slog.New(slog.NewTextHandler(m.t.Output(), nil))})
	if err != nil {
		m.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		f.Run(ctx, func(names []string) { loaded = names })
	}()
	synctest.Wait()
	return f, loaded, func() {
		cancel()
		<-done
	}
}

func TestSharedFilesSurviveRestartAndReboot(t *testing.T) { synctest.Test(t, testSharedFiles) }

func testSharedFiles(t *testing.T) {
	m := &machine{t: t, dir: filepath.Join(t.TempDir(), "sealed"), key: 1}
	memory := t.TempDir()
	f, _, stop := m.runFiles(memory)
	f.Configure(encrypted)
	if !f.Put("certificates/a", []byte("1")) || !f.Put("b", nil) || f.Put("certificates/a", []byte("1")) {
		t.Error("Put reports a wrong result")
	}
	m.files(2)
	f.Put("certificates/a", []byte("2")) // replaces the file on disk, too
	m.files(2)
	if !f.Delete("b") || f.Delete("b") {
		t.Error("Delete reports a wrong result")
	}
	m.files(1)
	stop()

	if err := os.WriteFile(filepath.Join(memory, "x.new"), []byte("unfinished"), 0o600); err != nil {
		t.Fatal(err)
	}
	for where, folder := range map[string]string{"restart of the agent": memory, "reboot": t.TempDir()} {
		f, loaded, stop := m.runFiles(folder)
		value, found := f.Get("certificates/a")
		if !found || string(value) != "2" || !slices.Equal(f.Names(""), []string{"certificates/a"}) || (folder != memory) != (len(loaded) == 1) {
			t.Errorf("after a %s: got %q and the names %v, loaded %v", where, value, f.Names(""), loaded)
		}
		stop()
	}

	f, _, stop = m.runFiles(memory)
	defer stop()
	if err := f.Forget(); err != nil || len(f.Names("")) > 0 {
		t.Errorf("after Forget: %v, %v", f.Names(""), err)
	}
	m.files(0)
}
