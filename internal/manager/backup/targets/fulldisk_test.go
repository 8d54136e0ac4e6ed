package targets

import (
	"bytes"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestBackupLeavesSpaceForState(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts a small disk")
	}
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=100m"); err != nil {
		t.Fatalf("mount a small disk: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(disk, 0); err != nil {
			t.Error(err)
		}
	})
	write := func(size int) error {
		check := func(stored io.Reader) error {
			_, err := io.Copy(io.Discard, stored)
			return err
		}
		return folder{path: disk, manager: "m1"}.Write(t.Context(), "nightly", bytes.NewReader(make([]byte, size)), nil, check)
	}
	// The disk has space for this backup, but almost no space would be left.
	if err := write(98 << 20); err == nil || !IsFinal(err) || !strings.Contains(err.Error(), "too little space is left in "+disk) {
		t.Errorf("got %v", err)
	}
	if left, err := os.ReadDir(disk); err != nil || len(left) > 0 {
		t.Errorf("the folder contains %v", left)
	}
	if err := write(80 << 20); err != nil {
		t.Error(err)
	}
}
