package facts

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFileSystemReportsAreRare(t *testing.T) {
	m := machine(t, Options{})
	for i, step := range []struct {
		free, freeInodes uint64
		due, want        bool
	}{
		{500, 1000, false, true},
		{200, 1000, false, false}, // no fault: it waits for the next minute
		{200, 1000, true, true},
		{195, 1000, true, false},
		{101, 1000, true, true},
		{99, 1000, false, true}, // a fault
		{101, 1000, true, false},
		{99, 1000, true, false},
		{0, 1000, false, true},
		{300, 1000, false, true}, // its end
		{300, 50, false, true},
	} {
		fs := &warrenv1.NodeFileSystem{TotalBytes: 1000, FreeBytes: step.free, TotalInodes: 1000, FreeInodes: step.freeInodes}
		if got := m.updateFileSystems([]*warrenv1.NodeFileSystem{fs}, step.due); got != step.want {
			t.Errorf("step %d: reported %v, want %v", i, got, step.want)
		}
	}
}

func TestFolderOnItsOwnFileSystem(t *testing.T) {
	data := t.TempDir()
	volumes := filepath.Join(data, "volumes")
	if err := errors.Join(os.Mkdir(volumes, 0o700), unix.Mount("tmpfs", volumes, "tmpfs", 0, "size=1m,nr_inodes=10")); err != nil {
		t.Skipf("it mounts a file system, which needs root: %v", err)
	}
	defer func() { _ = unix.Unmount(volumes, 0) }()
	named := filepath.Join(volumes, "named")
	if err := errors.Join(os.Mkdir(named, 0o700), unix.Mount("", volumes, "", unix.MS_REMOUNT|unix.MS_RDONLY, "")); err != nil {
		t.Fatal(err)
	}
	all := machine(t, Options{Folders: []string{data, named, volumes, filepath.Join(data, "missing")}}).Collect(t.Context()).GetFileSystems()
	if len(all) != 2 || all[0].GetReadOnly() {
		t.Fatalf("got %v, want two file systems", all)
	}
	if fs := all[1]; fs.GetMountPoint() != volumes || len(fs.GetFolders()) != 2 || fs.GetTotalBytes() != 1<<20 ||
		fs.GetTotalInodes() != 10 || fs.GetFreeInodes() != 8 || !fs.GetReadOnly() {
		t.Errorf("got %v", fs)
	}
}

func TestRuntimeIsDownOnlyAfterLongSilence(t *testing.T) {
	for name, ping := range map[string]func(context.Context, <-chan time.Time) error{
		"frozen": func(ctx context.Context, back <-chan time.Time) error {
			select {
			case <-back:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		},
		"stopped": func(context.Context, <-chan time.Time) error { return errors.New("connection refused") },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := machine(t, Options{})
			var until atomic.Int64
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go m.WatchRuntime(ctx, func(ctx context.Context) error {
				if left := time.Until(time.Unix(0, until.Load())); left > 0 {
					return ping(ctx, time.After(left))
				}
				return nil
			})
			for range 20 { // restarts of containerd, and an overloaded machine
				until.Store(time.Now().Add(7 * time.Second).UnixNano())
				time.Sleep(13 * time.Second)
			}
			if len(m.Changed()) > 0 {
				t.Fatalf("%s: reported after a short silence", name)
			}
			until.Store(time.Now().Add(time.Minute).UnixNano())
			time.Sleep(15 * time.Second)
			if len(m.Changed()) == 0 || m.Collect(ctx).GetRuntimeError() == "" {
				t.Fatalf("%s: not reported after 15 s", name)
			}
			time.Sleep(time.Minute)
			if got := m.Collect(ctx).GetRuntimeError(); got != "" {
				t.Errorf("%s: still reported: %s", name, got)
			}
		})
	}
}
