//go:build linux

package machine

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	idPrefix  = "wlab"     // starts every name that a lab uses on the host
	lockName  = "lock"     // locked, in the lab's directory, while the lab's process lives
	disksName = "machines" // one directory per machine
	stuckName = "stuck"    // exists, in the lab's directory, after a removal has failed
)

// nspawnDirs contains the folders in which systemd-nspawn leaves files if a machine was killed.
var nspawnDirs = []string{"/run/systemd/nspawn/propagate", "/run/systemd/nspawn/unix-export", "/run/systemd/nspawn/locks"}

// sweep removes all labs whose processes no longer exist. The caller must ensure that no lab is
// created at the same time. Remains that cannot be removed only cause a warning, because a new lab
// shares nothing with them.
func sweep(warnings io.Writer, patience time.Duration) error {
	entries, err := os.ReadDir(labsDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !entry.IsDir() || !strings.HasPrefix(entry.Name(), idPrefix) {
			continue
		}
		lock, err := lockFile(filepath.Join(labsDir, entry.Name(), lockName), unix.LOCK_EX|unix.LOCK_NB)
		if errors.Is(err, unix.EWOULDBLOCK) || errors.Is(err, fs.ErrNotExist) {
			continue // in use, or closed meanwhile
		}
		if err == nil {
			err = errors.Join(remove(entry.Name(), patience), lock.Close())
		}
		if err != nil {
			fmt.Fprintf(warnings, "warning: cannot remove the remains of the interrupted lab %s: %v\n"+
				"The next lab tries again. If this warning stays, restart this computer.\n", entry.Name(), err)
		}
	}
	return nil
}

// remove removes a lab from the host, even if the lab was created only partly. It uses only what it
// finds on the host, and nothing from the memory of this process. So it can also remove the lab of
// another process.
//
// After a failure, the lab's directory remains, so that the next sweep tries again. Only the first
// try waits for busy cgroups.
func remove(id string, patience time.Duration) (err error) {
	dir := filepath.Join(labsDir, id)
	stuck := filepath.Join(dir, stuckName)
	if _, err := os.Stat(stuck); err == nil {
		patience = 0
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.MkdirAll(dir, 0o755), os.WriteFile(stuck, nil, 0o644))
		}
	}()
	failed := []error{killCgroups(id), removeNetworks(id), removeCgroups(id, patience), removeNspawnTraces(id)}
	if err := unmountUnder(dir); err != nil {
		// Some file systems are still mounted below dir, so do not call RemoveAll. It would also
		// delete the files in these file systems.
		return errors.Join(append(failed, err)...)
	}
	return errors.Join(append(failed, os.RemoveAll(dir))...)
}

func removeNetworks(id string) error {
	entries, err := os.ReadDir(namespacesDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var failed []error
	for _, entry := range entries {
		if entry.Name() == id || strings.HasPrefix(entry.Name(), id+"-") {
			failed = append(failed, removeNetwork(filepath.Join(namespacesDir, entry.Name())))
		}
	}
	return errors.Join(failed...)
}

func removeNspawnTraces(id string) error {
	var failed []error
	for _, dir := range nspawnDirs {
		entries, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		failed = append(failed, err)
		for _, entry := range entries {
			if !strings.Contains(entry.Name(), id) {
				continue
			}
			path := filepath.Join(dir, entry.Name())
			failed = append(failed, unmountUnder(path), os.Remove(path))
		}
	}
	return errors.Join(failed...)
}
