package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestDiskProblemFromFreeSpace(t *testing.T) {
	const mib, size = 1 << 20, 100 << 30
	for name, c := range map[string]struct {
		room
		had    bool
		want   string
		inodes bool
	}{
		"enough":              {room: room{size: size, free: 130 * mib, reserved: logReserve}, want: "UNSPECIFIED"},
		"not enough to end":   {room: room{size: size, free: 130 * mib, reserved: logReserve}, had: true, want: "LOW"},
		"low":                 {room: room{size: size, free: 100 * mib, reserved: logReserve}, want: "LOW"},
		"full":                {room: room{size: size, free: mib / 2, reserved: logReserve}, want: "FULL"},
		"cannot refill":       {room: room{size: size, free: 10 * mib, reserved: 10 * mib}, want: "FULL"},
		"reserve nearly used": {room: room{size: size, reserved: 7 * mib}, want: "RESERVE_LOW"},
		"no fallocate":        {room: room{size: size, free: size / 2}, want: "UNSPECIFIED"},
		"small file system":   {room: room{size: 16 * mib, free: 8 * mib, reserved: 2 * mib}, want: "UNSPECIFIED"},
		"size unknown":        {want: "UNSPECIFIED"},
		"few inodes":          {room: room{size: size, free: size / 2, inodes: 1e6, freeInodes: 999}, want: "LOW", inodes: true},
	} {
		if got := c.problem(c.had); got.GetState().String() != "MANAGER_DISK_STATE_"+c.want || got.GetInodes() != c.inodes {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestBoltSizeAgreesWithBolt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(path, 0o600, boltOptions)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for i := range 3 { // BoltDB writes its two meta pages in turn
		var want int64
		written := db.Update(func(tx *bbolt.Tx) error {
			bucket, err := tx.CreateBucket(fmt.Append(nil, i))
			if err != nil {
				return err
			}
			return bucket.Put([]byte("key"), make([]byte, 100_000))
		})
		read := db.View(func(tx *bbolt.Tx) error { want = tx.Size(); return nil })
		if got, err := boltSize(file); errors.Join(written, read, err) != nil || got != want {
			t.Errorf("got %d bytes, want %d: %v", got, want, errors.Join(written, read, err))
		}
	}
}

func TestReserveSurvivesRestartOnFullDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounting a small disk needs root")
	}
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=16m,nr_inodes=64"); err != nil {
		t.Skipf("mount a small disk: %v", err)
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	m := startAlone(t, dir, nil)
	filler := filepath.Join(dir, "filler")
	fill := func() { // like a process that takes every byte and inode that becomes free
		_ = os.MkdirAll(filler, 0o700)
		_ = os.WriteFile(filepath.Join(filler, "large"), make([]byte, 16<<20), 0o600)
		for i := range 64 {
			_ = os.WriteFile(filepath.Join(filler, strconv.Itoa(i)), nil, 0o600)
		}
	}
	fill()
	m.close(t)
	fill()
	m = startAlone(t, dir, nil)
	defer m.close(t)
	fill()
	if got := m.DiskProblem(); got.GetState() != warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL || got.GetPath() != dir {
		t.Errorf("got problem %v", got)
	}
	for i := range 500 {
		if err := m.create(t.Context(), fmt.Sprintf("%0200d", i)); err != nil {
			t.Fatalf("write %d on the full disk: %v", i, err)
		}
	}
	if err := os.Remove(filepath.Join(filler, "large")); err != nil {
		t.Fatal(err)
	}
	if m.CheckDisk(); !m.DiskProblem().GetInodes() {
		t.Errorf("with bytes but no inodes: got problem %v", m.DiskProblem())
	}
	if err := os.RemoveAll(filler); err != nil {
		t.Fatal(err)
	}
	if m.CheckDisk(); m.DiskProblem() != nil {
		t.Errorf("with free space: got problem %v", m.DiskProblem())
	}
}
