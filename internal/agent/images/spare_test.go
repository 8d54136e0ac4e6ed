package images

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSpareRoomIsReleasedOnlyOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=20m"); err != nil {
		t.Skipf("it mounts a file system, which needs root: %v", err)
	}
	defer func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }()
	var spare spareRoom
	defer spare.release()
	spare.take(dir)
	spare.releaseIfFull()
	if entries, _ := os.ReadDir(dir); len(entries) > 0 {
		t.Errorf("the folder contains %v", entries)
	}
	if os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 17<<20), 0o600) == nil {
		t.Fatal("the room was not reserved")
	}
	spare.releaseIfFull()
	spare.take(dir)
	if err := os.WriteFile(filepath.Join(dir, "database"), make([]byte, 3<<20), 0o600); err != nil {
		t.Errorf("the room was not released: %v", err)
	}
}
