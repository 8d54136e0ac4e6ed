//go:build linux

package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestBusyRemainsOfLabWarnAndWaitOnlyOnce(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("cgroups are made by root: \"make test\" runs this test as root")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// The lock keeps the sweeps of other processes away from these remains.
	must(os.MkdirAll(labsDir, 0o755))
	door, err := lockFile(filepath.Join(labsDir, ".lock"), unix.LOCK_EX)
	must(err)
	defer door.Close()
	id := fmt.Sprintf("%sbusy%d", idPrefix, os.Getpid())
	dir := filepath.Join(labsDir, id)
	must(os.Mkdir(dir, 0o755))
	cgroups, err := createCgroups(id, "m1")
	must(err)
	busy := cgroups[0]
	must(mount("tmpfs", busy, "tmpfs", 0, "")) // rmdir fails with EBUSY on a mount point
	defer unmountUnder(busy)

	warningsOfSweep := func(patience time.Duration) string {
		t.Helper()
		var warnings strings.Builder
		swept := make(chan error, 1)
		go func() { swept <- sweep(&warnings, patience) }()
		select {
		case err := <-swept:
			must(err)
		case <-time.After(time.Minute):
			t.Fatal("the sweep waits again for the busy cgroup")
		}
		return warnings.String()
	}
	for _, patience := range []time.Duration{10 * time.Millisecond, time.Hour, time.Hour} {
		if got := warningsOfSweep(patience); !strings.Contains(got, busy+": device or resource busy") {
			t.Errorf("the warnings %q do not name the busy cgroup", got)
		}
	}

	must(unmountUnder(busy))
	if got := warningsOfSweep(time.Hour); strings.Contains(got, id) {
		t.Errorf("nothing is busy, but the sweep warns: %s", got)
	}
	for _, path := range append(cgroups, dir) {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left (%v)", path, err)
		}
	}
}
