package images

import (
	"context"
	"crypto/rand"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/test/containerdlab"
)

func TestMain(m *testing.M) {
	defer containerdlab.Stop()
	m.Run()
}

const patience = 20 * time.Second

// bench is the store of one test.
type bench struct {
	*Store
	t     testing.TB
	lab   *containerdlab.Lab
	image workload.Image
}

func testOptions(t testing.TB, l *containerdlab.Lab) Options {
	return Options{
		Address:   l.Address,
		Namespace: "warren-" + strings.ToLower(rand.Text()[:8]),
		StateDir:  t.TempDir(),
		Logger:    slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
}

func open(t testing.TB, o Options) *Store {
	t.Helper()
	store, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return store
}

// openAlone opens a store without containerd, like an agent whose containerd is down.
func openAlone(t *testing.T, stateDir string) *Store {
	return open(t, Options{Address: filepath.Join(t.TempDir(), "nobody.sock"), StateDir: stateDir})
}

// openBench opens a store, and waits until its containerd answers.
func openBench(t testing.TB, o Options) *bench {
	t.Helper()
	b := &bench{lab: containerdlab.Start(t), Store: open(t, o), t: t}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := b.client.Version(b.context(ctx)); err != nil {
		t.Fatal(err)
	}
	return b
}

// newBench opens a store that has the lab's image.
func newBench(t testing.TB) *bench {
	t.Helper()
	b := openBench(t, testOptions(t, containerdlab.Start(t)))
	var err error
	if b.image, err = b.Pull(t.Context(), b.lab.Registry+"/test:1", nil); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *bench) context(ctx context.Context) context.Context { return b.client.Context(ctx) }

// wantUnpacked fails the test unless the files of b.image are ready for a container.
func (b *bench) wantUnpacked() {
	b.t.Helper()
	ctx := b.context(b.t.Context())
	config, err := b.Config(ctx, b.image)
	if err == nil {
		err = b.WithFiles(ctx, config, "unpacked", func(root string) error {
			_, err := os.Stat(filepath.Join(root, "bin/actor"))
			return err
		})
	}
	if err != nil {
		b.t.Error(err)
	}
}
