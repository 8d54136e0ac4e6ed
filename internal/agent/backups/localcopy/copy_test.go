package localcopy

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := cmp.Or(errs...); err != nil {
		t.Fatal(err)
	}
}

func shell(t testing.TB, dir, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", "cd "+dir+"; "+script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// disk returns a folder in which a script has mounted a file system.
func disk(t *testing.T, script string) string {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts a file system")
	}
	dir := t.TempDir()
	shell(t, dir, "mkdir disk; "+script+" disk")
	t.Cleanup(func() { unix.Unmount(dir+"/disk", unix.MNT_DETACH) })
	return dir + "/disk"
}

func newJob(t testing.TB, dir string) Job {
	shell(t, dir, "mkdir source copy")
	return Job{Source: dir + "/source", Dir: dir + "/copy"}
}

func start(t testing.TB, j Job) *worker {
	w, err := open(j, func(int64) {})
	must(t, err)
	t.Cleanup(func() { w.source.Close() })
	return w
}

func (w *worker) must(t testing.TB, requests ...Request) (r Result) {
	t.Helper()
	for _, request := range requests {
		var err error
		r, err = w.do(t.Context(), request)
		must(t, err)
	}
	return r
}

// describe lists what a copy must keep, and with `identity` also what restic compares.
func describe(t *testing.T, top string, identity bool) string {
	var text strings.Builder
	first := map[uint64]string{}
	must(t, filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		var s unix.Stat_t
		must(t, err, unix.Lstat(path, &s))
		name := strings.TrimPrefix(path, top)
		first[s.Ino] = cmp.Or(first[s.Ino], name)
		target, _ := os.Readlink(path)
		fmt.Fprintf(&text, "\n%s =%s ->%s %o %d:%d %v", name, first[s.Ino], target, s.Mode, s.Uid, s.Gid, s.Mtim)
		for _, key := range []string{"user.a", "system.posix_acl_access", "system.posix_acl_default", "security.capability"} {
			value := make([]byte, 100)
			n, _ := unix.Lgetxattr(path, key, value)
			fmt.Fprintf(&text, " %x", value[:max(0, n)])
		}
		if entry.Type().IsRegular() {
			content, err := os.ReadFile(path)
			must(t, err)
			fmt.Fprintf(&text, " %.4x", sha256.Sum256(content))
		}
		if identity {
			fmt.Fprint(&text, s.Ino, s.Ctim)
		}
		return nil
	}))
	return text.String()
}

func (j Job) expectEqual(t *testing.T) {
	t.Helper()
	if want, got := describe(t, j.Source, false), describe(t, j.Dir+"/data", false); got != want {
		t.Fatalf("the copy:%s\nthe source:%s", got, want)
	}
}

const acl = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x04\x00\x05\x00\x00\x00" +
	"\x04\x00\x00\x00\xff\xff\xff\xff\x10\x00\x04\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"

// change tries one random change. Its links lead nowhere.
func change(r *rand.Rand, top string) {
	pick := func() string {
		path := top
		for range 1 + r.IntN(2) {
			path = fmt.Sprintf("%s/%c", path, 'a'+r.IntN(4))
		}
		return path
	}
	switch a, b := pick(), pick(); r.IntN(18) {
	case 0, 1, 2:
		os.Mkdir(a, 0o750)
	case 3:
		os.RemoveAll(a)
	case 4, 5, 6:
		os.Link(a, b)
	case 7:
		unix.Rename(a, b)
	case 8:
		unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
	case 9:
		os.Symlink(fmt.Sprint("missing/", r.Int()), a)
	case 10:
		os.Truncate(a, r.Int64N(300_000))
	case 11:
		os.Lchown(a, r.IntN(3), r.IntN(3))
		unix.Chmod(a, 0o700|r.Uint32N(0o10000))
		unix.Lsetxattr(a, "security.capability", []byte("\x01\x00\x00\x02\x00\x20"+strings.Repeat("\x00", 14)), 0)
	case 12, 13:
		key := []string{"user.a", "system.posix_acl_access", "system.posix_acl_default"}[r.IntN(3)]
		unix.Lsetxattr(a, key, []byte(acl), 0)
		unix.Lremovexattr(b, key)
	default:
		if f, err := os.OpenFile(a, os.O_CREATE|os.O_WRONLY, 0o600); err == nil {
			f.WriteAt(bytes.Repeat([]byte{byte(r.IntN(3))}, r.IntN(60_000)), r.Int64N(200_000))
			f.Close()
			os.Chtimes(a, time.Unix(5, 0), time.Unix(5, 0))
		}
	}
}

func TestCopyFollowsRandomChanges(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if seed == 0 { // with reflinks
				dir = disk(t, "truncate -s 256M image; mkfs.btrfs -q image; mount -o loop image")
			}
			j, r := newJob(t, dir), rand.New(rand.NewPCG(seed, 0))
			for round := range 60 {
				w := start(t, j)
				var stop atomic.Bool
				var changing sync.WaitGroup
				changing.Go(func() {
					for r := rand.New(rand.NewPCG(seed, uint64(round))); round%5 == 0 && !stop.Load(); {
						change(r, j.Source)
					}
				})
				time.Sleep(tick)
				_, err := w.do(t.Context(), Update)
				stop.Store(true)
				changing.Wait()
				must(t, err)
				for range r.IntN(20) {
					change(r, j.Source)
				}
				w.must(t, Complete)
				j.expectEqual(t)
			}
		})
	}
}

func onExt4(t *testing.T) string {
	var disk unix.Statfs_t
	if unix.Statfs(os.TempDir(), &disk); disk.Type != unix.EXT4_SUPER_MAGIC {
		t.Skip("needs a temporary folder on ext4")
	}
	return t.TempDir()
}

func TestUnchangedFilesAreNeitherReadNorWritten(t *testing.T) {
	j := newJob(t, onExt4(t))
	shell(t, j.Source, "mkdir d; echo a >d/a; ln d/a b; echo c >c; ln -s c l; mkfifo p; sleep 0.03")
	if r := start(t, j).must(t, Update, Complete); r.Changed != 0 || r.Size != 6 {
		t.Errorf("the frozen pass: %+v", r)
	}
	before := describe(t, j.Dir+"/data", true)
	start(t, j).must(t, Update, Complete)
	if r := start(t, j).must(t, Update); r.Changed != 0 || describe(t, j.Dir+"/data", true) != before {
		t.Errorf("a later backup has touched files: %+v", r)
	}
	shell(t, j.Dir, "echo x >data/c; rm data/l; touch data/d/more")
	start(t, j).must(t, Update, Complete)
	j.expectEqual(t)
	shell(t, j.Dir, "printf x | dd of=index conv=notrunc") // another boot
	if r := start(t, j).must(t, Update); r.Changed != 4 {
		t.Errorf("after a reboot: %+v", r)
	}
}

func TestExchangedFolderKeepsOtherHardLink(t *testing.T) {
	j := newJob(t, t.TempDir())
	shell(t, j.Source, "mkdir d e; echo 1 >d/a; ln d/a e/a; sleep 0.03")
	for _, dir := range []string{"d", "e"} {
		w := start(t, j)
		w.must(t, Update)
		shell(t, j.Source, "mv "+dir+" ../old; mkdir "+dir+"; echo 2 >"+dir+"/a")
		w.must(t, Complete)
		j.expectEqual(t)
		shell(t, j.Source, "rm -r "+dir+"; mv ../old "+dir)
	}
}

func mapFile(t *testing.T, path string) []byte {
	f, err := os.Create(path)
	must(t, err, f.Truncate(4096))
	memory, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err, f.Close())
	t.Cleanup(func() { unix.Munmap(memory) })
	memory[0] = 1
	time.Sleep(2 * tick)
	return memory
}

func TestSecondWriteThroughMmap(t *testing.T) {
	defer func(before time.Duration) { writeTime = before }(writeTime)
	for _, writeTime = range []time.Duration{time.Hour, 0} {
		j := newJob(t, t.TempDir())
		memory := mapFile(t, j.Source+"/a")
		for range 3 {
			w := start(t, j)
			w.must(t, Update)
			memory[0]++
			w.must(t, Complete)
			j.expectEqual(t)
			memory[0]++
			time.Sleep(2 * tick)
		}
	}
}

// The write waits in a loop device, whose own file system is frozen.
func TestFileWithPendingDirectWriteIsNotSettled(t *testing.T) {
	const ext4 = "truncate -s %dM %[2]s; mkfs.ext4 -q %[2]s; mount -o loop %[2]s"
	outer := disk(t, fmt.Sprintf(ext4, 64, "image"))
	j := Job{Source: disk(t, fmt.Sprintf(ext4, 16, outer+"/image")) + "/a", Dir: t.TempDir()}
	shell(t, "/", "head -c 4096 /dev/urandom >"+j.Source+"; sync -f "+j.Source)
	f, err := os.OpenFile(j.Source, os.O_WRONLY|unix.O_DIRECT, 0)
	must(t, err)
	block := mapFile(t, t.TempDir()+"/aligned")
	shell(t, outer, "fsfreeze -f .")
	thaw := sync.OnceFunc(func() { shell(t, outer, "fsfreeze -u .") })
	defer thaw()
	defer time.AfterFunc(5*time.Second, thaw).Stop()
	var queue uintptr
	unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&queue)), 0)
	request := &[8]uint64{2: 1 | uint64(f.Fd())<<32, 3: uint64(uintptr(unsafe.Pointer(&block[0]))), 4: 4096} // struct iocb
	if n, _, err := unix.Syscall(unix.SYS_IO_SUBMIT, queue, 1, uintptr(unsafe.Pointer(&request))); n != 1 {
		t.Fatal(err)
	}
	f.Close()
	time.Sleep(2 * tick)
	w := start(t, j)
	source := file{dir: int(w.source.Fd())}
	if must(t, source.stat()); source.settle(w.source) {
		t.Error("a pass would trust a file with a write on its way")
	}
	thaw()
	unix.Syscall(unix.SYS_IO_DESTROY, queue, 0, 0)
	w.must(t, Complete)
	j.expectEqual(t)
}

func TestLiveBackupMarksFilesWithHiddenWrites(t *testing.T) {
	j := newJob(t, t.TempDir())
	shell(t, j.Source, "echo a >quiet")
	mapFile(t, j.Source+"/early")
	w := start(t, j)
	w.must(t, BeginLive)
	mapFile(t, j.Source+"/late")
	defer func(before time.Duration) { writeTime = before }(writeTime)
	writeTime = 0
	visible, before := describe(t, j.Source, false), strings.Split(describe(t, j.Source, true), "\n")
	w.must(t, EndLive)
	after := strings.Split(describe(t, j.Source, true), "\n")
	if before[2] == after[2] || before[3] == after[3] || before[4] != after[4] || visible != describe(t, j.Source, false) {
		t.Errorf("before: %q\nafter: %q", before, after)
	}
}

func TestTerabyteOfHoles(t *testing.T) {
	j := newJob(t, t.TempDir())
	shell(t, j.Source, "truncate -s 500G a; echo x >>a; truncate -s 1T a")
	start(t, j).must(t, Update, Complete)
	shell(t, j.Dir, "cmp -i 500G -n 9000 data/a ../source/a; test $(stat -c %b data/a) -lt 999; test $(stat -c %s data/a) = 1099511627776")
}

func TestCopyLeavesRoom(t *testing.T) {
	j := newJob(t, disk(t, "mount -t tmpfs -o size=10M tmpfs"))
	shell(t, j.Source, "head -c 5M /dev/urandom >a")
	r, err := start(t, j).do(t.Context(), Update)
	if left, _ := os.ReadDir(j.Dir); !errors.Is(err, unix.ENOSPC) || r.Needed != 5<<20 || r.Free != 4<<20 || len(left) > 0 {
		t.Errorf("the first copy: %+v, %v, %v", r, err, left)
	}
	shell(t, j.Source, "truncate -s 1M a")
	w := start(t, j)
	w.must(t, Update)
	shell(t, j.Source, "head -c 5M /dev/urandom >b")
	if _, err := w.do(t.Context(), Complete); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a growing copy: %v", err)
	}
	shell(t, j.Source, "head -c 900K /dev/urandom >c")
}

func TestLinksAreNeverFollowed(t *testing.T) {
	dir := t.TempDir()
	j := newJob(t, dir)
	shell(t, dir, "mkdir -p outside/d source/a; echo 1 >outside/secret; echo 2 >source/a/own; ln -s $PWD/outside source/b")
	if _, err := open(Job{Source: j.Source + "/b/d"}, nil); err == nil {
		t.Error("a source behind a link was opened")
	}
	before, w := describe(t, dir+"/outside", true), start(t, j)
	var changing sync.WaitGroup
	t.Cleanup(changing.Wait)
	changing.Go(func() {
		for t.Context().Err() == nil {
			unix.Renameat2(unix.AT_FDCWD, j.Source+"/a", unix.AT_FDCWD, j.Source+"/b", unix.RENAME_EXCHANGE)
		}
	})
	for range 300 {
		w.must(t, Update)
		if strings.Contains(describe(t, j.Dir, false), "secret") || describe(t, dir+"/outside", true) != before {
			t.Fatal("the pass has left its folders")
		}
	}
}

func BenchmarkFrozenPassOver100000Files(b *testing.B) {
	j := newJob(b, b.TempDir())
	shell(b, j.Source, "for d in $(seq 100); do mkdir $d; (cd $d; seq 1000 | xargs touch); done; sleep 0.1")
	w := start(b, j)
	w.must(b, Update)
	known := w.index
	for b.Loop() {
		w.index = known
		w.must(b, Complete)
	}
}
