package localcopy

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// index lists the files that were equal to their copies, sorted by the field `source`. It describes
// both sides, so an outdated index is harmless: after a restore, a move or an interrupted pass, its
// entries match nothing.
type index []pair

// pair has the fingerprints of a file and of its copy.
type pair struct{ source, copied uint64 }

func bySource(a, b pair) int { return cmp.Compare(a.source, b.source) }

func (x index) find(source uint64) (copied uint64, found bool) {
	if i, found := slices.BinarySearchFunc(x, pair{source: source}, bySource); found {
		return x[i].copied, true
	}
	return 0, false
}

// fingerprint changes whenever the file does, because programs cannot set the ctime. Only equality
// counts, so the clock may jump.
func (f *file) fingerprint() uint64 {
	return digest(f.path, f.Dev, f.Ino, uint64(f.Size), uint64(f.Ctim.Nano()), uint64(f.Mtim.Nano()),
		uint64(f.Mode), uint64(f.Uid), uint64(f.Gid))
}

func digest(text string, numbers ...uint64) uint64 {
	b := make([]byte, 0, 256)
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	sum := sha256.Sum256(append(b, text...))
	return binary.LittleEndian.Uint64(sum[:])
}

const indexName = "index"

// indexHead returns the header of a valid index file. The header contains the boot id, so a reboot
// invalidates the index, and all contents are compared again. This is necessary because backups do
// not flush the copy to the disk.
func (j Job) indexHead() ([]byte, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return fmt.Appendf(boot, "%q\n", j.Skip), err
}

func (j Job) loadIndex() index {
	head, err := j.indexHead()
	stored, _ := os.ReadFile(filepath.Join(j.Dir, indexName))
	stored, valid := bytes.CutPrefix(stored, head)
	if err != nil || !valid {
		return nil
	}
	x := make(index, len(stored)/16)
	for i := range x {
		x[i] = pair{binary.LittleEndian.Uint64(stored[16*i:]), binary.LittleEndian.Uint64(stored[16*i+8:])}
	}
	return x
}

func (j Job) saveIndex(x index) error {
	b, err := j.indexHead()
	if err != nil {
		return err
	}
	b = slices.Grow(b, 16*len(x))
	for _, p := range x {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, p.source), p.copied)
	}
	return os.WriteFile(filepath.Join(j.Dir, indexName), b, 0o600)
}

// tick is longer than the resolution of the clock that the kernel uses for file timestamps.
const tick = 20 * time.Millisecond

// writeTime is how long a write may be in flight. The kernel sets a file's timestamps when a write
// begins, so the content can still change afterwards. ext4 has no system call that only waits for
// asynchronous writes with O_DIRECT. The value is the kernel's default timeout for disk requests.
// Tests change it.
var writeTime = 30 * time.Second

// age returns a lower bound for the time between the file's last change and `at`.
func (f *file) age(at time.Time) time.Duration {
	age := at.Sub(time.Unix(f.Ctim.Unix()))
	if f.Ctim.Nsec == 0 { // the file system may round to two seconds
		age -= 2 * time.Second
	}
	return age
}

// changedWithin reports whether the file has changed in the last period. A time far in the future is
// from before a correction of the clock.
func (f *file) changedWithin(period time.Duration) bool {
	age := f.age(time.Now())
	return age < period && age > -time.Minute
}

// settle reports whether each later change of an open regular file will change its fingerprint.
//
// A write through mmap sets the times only if the page is clean, so settle writes dirty pages to the
// disk. In a tmpfs, such a write may never set them.
func (f *file) settle(open *os.File) bool {
	var disk unix.Statfs_t
	if unix.Fstatfs(int(open.Fd()), &disk) != nil || disk.Type == unix.TMPFS_MAGIC {
		return false
	}
	if !hasWriter(open) {
		// On overlayfs, hasWriter misses a writable mapping whose file descriptor was closed. So
		// flush the file there in any case.
		return disk.Type != unix.OVERLAYFS_SUPER_MAGIC || unix.Fdatasync(int(open.Fd())) == nil
	}
	return !f.changedWithin(writeTime) && unix.Fdatasync(int(open.Fd())) == nil
}

// hasWriter reports whether a file may be open or mapped for writing, or have a write on its way.
// The kernel refuses a read lease for such a file: see F_SETLEASE in fcntl(2).
func hasWriter(open *os.File) bool {
	_, err := unix.FcntlInt(open.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	_, _ = unix.FcntlInt(open.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	return err != nil
}
