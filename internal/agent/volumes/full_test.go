package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestDeleteVolumeOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m,nr_inodes=50"); err != nil {
		t.Skipf("it mounts a file system, which needs root: %v", err)
	}
	defer func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }()
	s, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	v := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}
	data, err := s.CreateNamed(v, func(string) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	for i := range 50 { // uses all bytes, and then all inodes
		err = os.WriteFile(filepath.Join(data, strconv.Itoa(i)), make([]byte, 1<<20), 0o600)
	}
	if !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	if err := s.DeleteNamed("v1"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "file"), make([]byte, 1<<19), 0o600); err != nil {
		t.Errorf("the space is not free: %v", err)
	}
}
