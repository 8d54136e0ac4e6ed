package archive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/continuity/sysx"
	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/archives/filecopy"
)

// describeTree returns a line for each file below dir: everything that an archive must preserve.
func describeTree(t *testing.T, dir string) []string {
	t.Helper()
	var lines []string
	first := map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		state := info.Sys().(*syscall.Stat_t) //nolint:forcetypeassert // Linux
		line := fmt.Sprintf("%s %o %d:%d %s dev %d", name, state.Mode, state.Uid, state.Gid, info.ModTime().UTC().Format(time.RFC3339Nano), state.Rdev)
		if state.Nlink > 1 && !info.IsDir() {
			if first[state.Ino] == "" {
				first[state.Ino] = name
			}
			line += " links " + first[state.Ino]
		}
		switch {
		case info.Mode().IsRegular():
			content, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			line += fmt.Sprintf(" %d bytes %x", len(content), crc32.ChecksumIEEE(content))
		case info.Mode()&fs.ModeSymlink != 0:
			target, _ := os.Readlink(path)
			line += " -> " + target
		}
		keys, _ := sysx.LListxattr(path)
		slices.Sort(keys)
		lines = append(lines, line)
		for _, key := range keys {
			value, _ := sysx.LGetxattr(path, key)
			lines = append(lines, fmt.Sprintf("%s %s=%q", name, key, value))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// fill creates files of all kinds. It needs root for devices and owners.
func fill(t *testing.T, dir string) {
	t.Helper()
	at := func(name string) string { return filepath.Join(dir, name) }
	long := strings.Repeat("long-", 45)
	must(t,
		os.MkdirAll(at("pg/base"), 0o755), os.Chown(at("pg"), 999, 998), os.Chmod(at("pg"), 0o2750),
		os.MkdirAll(at(long+"/"+long), 0o700), os.WriteFile(at(long+"/"+long+"/"+long), []byte("deep"), 0o600),
		os.WriteFile(at("pg/base/table"), bytes.Repeat([]byte("row "), 400_000), 0o600),
		os.WriteFile(at("empty"), nil, 0o000),
		os.WriteFile(at("ü\n"), []byte("odd name"), 0o644),
		os.WriteFile(at("suid"), []byte("#!"), 0o755), os.Lchown(at("suid"), 5_000_000, 7), unix.Chmod(at("suid"), 0o4755),
		os.Link(at("suid"), at("pg/linked")),
		os.Symlink("/etc/passwd", at("absolute")), os.Symlink("pg/base", at("folder-link")), os.Lchown(at("absolute"), 12, 13),
		unix.Mkfifo(at("pipe"), 0o622), unix.Mknod(at("null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))),
		unix.Lsetxattr(at("empty"), "user.note", []byte("a\x00b=\n"), 0),
		unix.Lsetxattr(at("empty"), "user.a=b%3D", []byte("x"), 0),
		unix.Lsetxattr(at("suid"), "security.capability", []byte("\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"), 0),
		unix.Lsetxattr(at("pg"), "user.folder", []byte("y"), 0),
	)
	file, err := os.Create(at("sparse"))
	must(t, err)
	_, err = file.WriteAt([]byte("in the middle"), 6<<20)
	must(t, err, file.Truncate(20<<20+7), file.Close())
	old := time.Unix(1_000_000_000, 123_456_789)
	must(t, os.Chtimes(at("pg/base/table"), old, old), os.Chtimes(at("pg/base"), old, old))
}

func pack(t *testing.T, dir string) []byte {
	t.Helper()
	var b bytes.Buffer
	p, err := NewPacker(&b, dir)
	must(t, err)
	must(t, p.Pack(t.Context()), p.Close())
	return b.Bytes()
}

func diskBytes(t *testing.T, path string) int64 {
	t.Helper()
	var state unix.Stat_t
	must(t, unix.Stat(path, &state))
	return state.Blocks * 512
}

func TestArchiveRoundTrip(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	from, to := t.TempDir(), t.TempDir()
	fill(t, from)
	archive := pack(t, from)
	result, err := Extract(t.Context(), to, bytes.NewReader(archive), false)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(describeTree(t, from), describeTree(t, to)); diff != "" {
		t.Errorf("the extracted files differ (-want +got):\n%s", diff)
	}
	if size := diskBytes(t, filepath.Join(to, "sparse")); size > 1<<20 {
		t.Errorf("the sparse file uses %d bytes", size)
	}
	if result.Files < 15 || result.Bytes < 20<<20 {
		t.Errorf("got result %+v", result)
	}
}

// Several goroutines compress parts of a large file. The zstd program must be able to read the
// result.
func TestLargeArchiveReadByZstdProgram(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	random := rand.NewChaCha8([32]byte{})
	table := bytes.Repeat([]byte("row "), 3<<20)
	for at := 0; at < 8<<20; at += 8 << 10 {
		_, _ = random.Read(table[at : at+4<<10])
	}
	must(t, os.WriteFile(filepath.Join(from, "table"), table, 0o600))
	extract := exec.CommandContext(t.Context(), "tar", "--zstd", "-xp", "-C", to)
	extract.Stdin = bytes.NewReader(pack(t, from))
	if output, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, output)
	}
	if diff := cmp.Diff(describeTree(t, from), describeTree(t, to)); diff != "" {
		t.Errorf("the extracted files differ (-want +got):\n%s", diff)
	}
}

func TestArchiveNeedsLittleMemory(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	dir := t.TempDir()
	fill(t, dir)
	var header zstd.Header
	must(t, header.Decode(pack(t, dir)))
	if header.WindowSize > 1<<20 {
		t.Errorf("readers of the archive must remember %d bytes", header.WindowSize)
	}
}

// GNU tar must be able to read the archives of this package, and this package must be able to read
// the archives of GNU tar.
func TestArchiveExchangeWithGNUTar(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	from := t.TempDir()
	fill(t, from)
	tarProgram := func(in io.Reader, args ...string) []byte {
		t.Helper()
		command := exec.CommandContext(t.Context(), "tar", append([]string{"--xattrs", "--xattrs-include=*", "--numeric-owner"}, args...)...)
		var out, failures bytes.Buffer
		command.Stdin, command.Stdout, command.Stderr = in, &out, &failures
		if err := command.Run(); err != nil {
			t.Fatalf("tar: %v: %s", err, failures.Bytes())
		}
		return out.Bytes()
	}
	decoder, err := zstd.NewReader(bytes.NewReader(pack(t, from)))
	must(t, err)
	defer decoder.Close()
	theirs := t.TempDir()
	tarProgram(decoder, "-xp", "-C", theirs)
	if diff := cmp.Diff(describeTree(t, from), describeTree(t, theirs)); diff != "" {
		t.Errorf("GNU tar extracts other files (-want +got):\n%s", diff)
	}
	if size := diskBytes(t, filepath.Join(theirs, "sparse")); size > 1<<20 {
		t.Errorf("GNU tar extracts a sparse file of %d bytes", size)
	}
	for _, format := range [][]string{{"--format=posix"}, {"--format=posix", "--sparse"}, {"--format=posix", "--sparse", "--gzip"}} {
		ours := t.TempDir()
		archive := tarProgram(nil, append(format, "-c", "-C", from, ".")...)
		if _, err := Extract(t.Context(), ours, bytes.NewReader(archive), false); err != nil {
			t.Fatalf("%v: %v", format, err)
		}
		if diff := cmp.Diff(describeTree(t, from), describeTree(t, ours)); diff != "" {
			t.Errorf("%v: the extracted files differ (-want +got):\n%s", format, diff)
		}
	}
}

func tarOf(t *testing.T, headers ...tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		content := h.Uname // the tests need no user names
		h.Uname, h.Size = "", int64(len(content))
		must(t, w.WriteHeader(&h))
		_, err := io.WriteString(w, content)
		must(t, err)
	}
	must(t, w.Close())
	return b.Bytes()
}

func TestExtractRefusesInvalidArchives(t *testing.T) {
	from := t.TempDir()
	must(t, os.WriteFile(filepath.Join(from, "file"), bytes.Repeat([]byte("text"), 10_000), 0o600))
	whole := pack(t, from)
	plain := tarOf(t, tar.Header{Name: "file", Uname: strings.Repeat("x", 512)}, tar.Header{Name: "next", Uname: "y"})
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, err := z.Write(plain)
	must(t, err, z.Close())
	flipped := bytes.Clone(whole)
	flipped[len(flipped)-2] ^= 1 // in the checksum
	for name, archive := range map[string][]byte{
		"empty":                       nil,
		"text":                        []byte("this is not an archive, but a text that is long enough"),
		"cut in a file":               plain[:700],
		"cut between two files":       plain[:1024],
		"cut zstd":                    whole[:len(whole)-1],
		"half zstd":                   whole[:len(whole)/2],
		"cut gzip":                    zipped.Bytes()[:zipped.Len()-3],
		"altered zstd":                flipped,
		"xz":                          []byte("\xfd7zXZ\x00 and so on"),
		"parent":                      tarOf(t, tar.Header{Name: "../outside", Uname: "x"}),
		"parent in the middle":        tarOf(t, tar.Header{Name: "a/../../outside", Uname: "x"}),
		"through an absolute link":    tarOf(t, tar.Header{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "/tmp"}, tar.Header{Name: "l/outside", Uname: "x"}),
		"through a relative link":     tarOf(t, tar.Header{Name: "l", Typeflag: tar.TypeSymlink, Linkname: ".."}, tar.Header{Name: "l/outside", Uname: "x"}),
		"folder through a link":       tarOf(t, tar.Header{Name: "l", Typeflag: tar.TypeSymlink, Linkname: ".."}, tar.Header{Name: "l/outside/", Typeflag: tar.TypeDir}),
		"hard link to outside":        tarOf(t, tar.Header{Name: "h", Typeflag: tar.TypeLink, Linkname: "../secret"}),
		"hard link through a link":    tarOf(t, tar.Header{Name: "l", Typeflag: tar.TypeSymlink, Linkname: ".."}, tar.Header{Name: "h", Typeflag: tar.TypeLink, Linkname: "l/secret"}),
		"hard link to a missing file": tarOf(t, tar.Header{Name: "h", Typeflag: tar.TypeLink, Linkname: "missing"}),
		"file in place of the folder": tarOf(t, tar.Header{Name: ".", Uname: "x"}),
	} {
		t.Run(name, func(t *testing.T) {
			parent := t.TempDir()
			dir := filepath.Join(parent, "volume")
			must(t, os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(parent, "secret"), []byte("secret"), 0o600))
			if _, err := Extract(t.Context(), dir, bytes.NewReader(archive), false); !errors.Is(err, filecopy.ErrInvalid) {
				t.Errorf("got %v, want ErrInvalid", err)
			}
			checkOutside(t, parent)
		})
	}
}

// checkOutside fails if something has changed next to the folder of a volume.
func checkOutside(t *testing.T, parent string) {
	t.Helper()
	entries, err := os.ReadDir(parent)
	must(t, err)
	secret, err := os.Lstat(filepath.Join(parent, "secret"))
	must(t, err)
	if len(entries) != 2 || secret.Mode() != 0o600 || secret.Sys().(*syscall.Stat_t).Nlink != 1 { //nolint:forcetypeassert // Linux
		t.Errorf("the archive has changed files outside of the volume: %v", entries)
	}
	if _, err := os.Lstat("/tmp/outside"); err == nil {
		t.Error("the archive has created /tmp/outside")
	}
}

// An absolute path loses its slash, as in GNU tar, and a later entry replaces an earlier one.
func TestArchiveEntryReplacesEarlierEntry(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	dir := t.TempDir()
	archive := tarOf(t,
		tar.Header{Name: "/a/b", Uname: "1", Mode: 0o600}, tar.Header{Name: "./a/b", Uname: "2", Mode: 0o600},
		tar.Header{Name: "f", Typeflag: tar.TypeDir, Mode: 0o700}, tar.Header{Name: "f/inner", Uname: "3"}, tar.Header{Name: "f", Uname: "4", Mode: 0o600},
		tar.Header{Name: "g", Typeflag: tar.TypeSymlink, Linkname: "a"}, tar.Header{Name: "g", Typeflag: tar.TypeDir, Mode: 0o700}, tar.Header{Name: "g/x", Uname: "5", Mode: 0o600},
	)
	if _, err := Extract(t.Context(), dir, bytes.NewReader(archive), false); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"a/b": "2", "f": "4", "g/x": "5"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != want {
			t.Errorf("%s contains %q, %v; want %q", name, got, err, want)
		}
	}
	if _, err := os.Lstat(filepath.Join(dir, "a/x")); err == nil {
		t.Error("a file went through a link that was replaced")
	}
}

func FuzzExtractStaysInFolder(f *testing.F) {
	var t testing.T
	for _, h := range [][]tar.Header{
		{{Name: "a/b", Uname: "text", Mode: 0o644}},
		{{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "../secret"}, {Name: "l", Uname: "x"}},
		{{Name: "d/", Typeflag: tar.TypeDir}, {Name: "d", Typeflag: tar.TypeSymlink, Linkname: ".."}, {Name: "d/secret", Uname: "x"}},
		{{Name: "f", Uname: "\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x01x", PAXRecords: map[string]string{recordPatch: "9", recordCreate: "1"}}},
		{{Name: "../secret", PAXRecords: map[string]string{recordRemoved: "1"}}},
	} {
		f.Add(tarOf(&t, h...), false)
		f.Add(tarOf(&t, h...), true)
	}
	f.Fuzz(func(t *testing.T, archive []byte, changes bool) {
		parent := t.TempDir()
		dir := filepath.Join(parent, "volume")
		must(t, os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(parent, "secret"), []byte("secret"), 0o600))
		_, _ = Extract(t.Context(), dir, bytes.NewReader(archive), changes)
		checkOutside(t, parent)
	})
}

// change makes one random change in a folder, like a task that uses its volume.
func change(t *testing.T, random *rand.Rand, dir string) {
	t.Helper()
	names := []string{"a", "b", "c", "sub", "sub/d", "sub/e", "other", "other/f"}
	pick := func() string { return filepath.Join(dir, names[random.IntN(len(names))]) }
	path := pick()
	size := []int64{10, 300 << 10, 3<<20 + 5}[random.IntN(3)]
	// Ignore errors. For example, an earlier change may have replaced the folder by a file, so that
	// this change is impossible.
	switch random.IntN(9) {
	case 0:
		_ = os.RemoveAll(path)
	case 1:
		_ = os.MkdirAll(path, 0o755)
	case 2:
		_ = os.Symlink("sub", path)
	case 3:
		_ = os.Rename(path, pick())
	case 4:
		_ = os.Link(path, pick())
	case 5:
		_ = os.Truncate(path, size)
	case 6:
		_ = os.Chmod(path, fs.FileMode(0o600+random.IntN(64)))
	default:
		file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return
		}
		text := bytes.Repeat([]byte{byte(random.IntN(3))}, random.IntN(40_000))
		_, err = file.WriteAt(text, random.Int64N(size))
		must(t, err, file.Close())
	}
}

func TestChangePackerCopiesRandomChanges(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 1)) //nolint:gosec // a test
		from, to := t.TempDir(), t.TempDir()
		out, in := io.Pipe()
		extracted := make(chan error, 1)
		go func() {
			_, err := Extract(t.Context(), to, out, true)
			out.CloseWithError(err)
			extracted <- err
		}()
		p, err := NewChangePacker(in, from)
		must(t, err)
		for pass := range 5 {
			for range 12 {
				change(t, random, from)
			}
			must(t, p.PackChanges(t.Context(), pass == 4))
		}
		must(t, p.Close(), in.Close(), <-extracted)
		if diff := cmp.Diff(describeTree(t, from), describeTree(t, to)); diff != "" {
			t.Fatalf("seed %d: the copy differs (-want +got):\n%s", seed, diff)
		}
	}
}

func TestVolumeThatDoesNotFitOnDiskIsRefused(t *testing.T) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	must(t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{recordSize: "1152921504606846976"}}), w.Close())
	if _, err := Extract(t.Context(), t.TempDir(), bytes.NewReader(b.Bytes()), true); err == nil || !strings.Contains(err.Error(), "needs 1EiB") {
		t.Errorf("got error %v", err)
	}
	if _, err := Extract(t.Context(), t.TempDir(), bytes.NewReader(b.Bytes()), false); err != nil {
		t.Errorf("an archive of a user: %v", err)
	}
}

func TestExtractLeavesSpaceOnDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	disk := t.TempDir()
	must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=100m"))
	t.Cleanup(func() { must(t, unix.Unmount(disk, 0)) })
	for size, fits := range map[int]bool{80 << 20: true, 98 << 20: false} {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		must(t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: "file", Size: int64(size), Mode: 0o600}))
		_, err := w.Write(make([]byte, size))
		must(t, err, w.Close())
		dir := filepath.Join(disk, "volume")
		must(t, os.Mkdir(dir, 0o755))
		if _, err := Extract(t.Context(), dir, &b, false); (err == nil) != fits || !fits && !errors.Is(err, unix.ENOSPC) {
			t.Errorf("%d MiB: got %v", size>>20, err)
		}
		must(t, os.RemoveAll(dir))
	}
}

// XFS reserves space after the end of a file that grows. The copy does not need this space.
func TestReservedSpaceIsNotNeededForMove(t *testing.T) {
	from := t.TempDir()
	file, err := os.Create(filepath.Join(from, "log"))
	must(t, err)
	must(t, unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, 1<<20), file.Close())
	var b bytes.Buffer
	p, err := NewChangePacker(&b, from)
	must(t, err)
	must(t, p.PackChanges(t.Context(), true), p.Close())
	plain, closeReader, err := Decompress(&b)
	must(t, err)
	defer closeReader()
	h, err := tar.NewReader(plain).Next()
	must(t, err)
	if size, err := strconv.Atoi(h.PAXRecords[recordSize]); err != nil || size >= 1<<20 {
		t.Errorf("the move needs %d bytes, %v", size, err)
	}
}

// writeCounter counts the bytes that it receives.
type writeCounter int

// Write implements io.Writer.
func (c *writeCounter) Write(b []byte) (int, error) {
	*c += writeCounter(len(b))
	return len(b), nil
}

func TestChangePackerSendsOnlyChangedBlocks(t *testing.T) {
	dir := t.TempDir()
	table := make([]byte, 20<<20)
	random := rand.NewChaCha8([32]byte{})
	_, _ = random.Read(table)
	path := filepath.Join(dir, "table")
	must(t, os.WriteFile(path, table, 0o600))
	var sent writeCounter
	p, err := NewChangePacker(&sent, dir)
	must(t, err)
	defer p.Close()
	must(t, p.PackChanges(t.Context(), false))
	first := sent
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	page := make([]byte, 8<<10)
	for i := range int64(10) {
		_, _ = random.Read(page)
		_, err = file.WriteAt(page, i*2<<20)
		must(t, err)
	}
	must(t, file.Close(), p.PackChanges(t.Context(), true))
	if changed := sent - first; first < 20<<20 || changed < 80<<10 || changed > 200<<10 {
		t.Errorf("the passes have %d and %d bytes, want all of 20 MiB and then about 160 KiB", first, changed)
	}
}

func TestChangePackerRemovesAttributes(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	path := filepath.Join(from, "table")
	must(t, os.WriteFile(path, make([]byte, minPatched), 0o600),
		unix.Setxattr(path, "user.removed", []byte("x"), 0), unix.Setxattr(path, "user.kept", []byte("y"), 0))
	var b bytes.Buffer
	p, err := NewChangePacker(&b, from)
	must(t, err, p.PackChanges(t.Context(), false))
	must(t, unix.Removexattr(path, "user.removed"), p.PackChanges(t.Context(), true), p.Close())
	if _, err := Extract(t.Context(), to, &b, true); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(describeTree(t, from), describeTree(t, to)); diff != "" {
		t.Errorf("the copy differs (-want +got):\n%s", diff)
	}
}

// Programs can change a file through a memory mapping. The kernel does not update the file's time
// at each of these writes. It does so only at the first write to a page, and then at the first
// write after it has written this page to the disk.
func TestChangePackerFindsChangesInMappedFiles(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	file, err := os.Create(filepath.Join(from, "mapped"))
	must(t, err, file.Truncate(1<<20))
	defer file.Close()
	mapped, err := unix.Mmap(int(file.Fd()), 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(mapped)) }()
	var b bytes.Buffer
	p, err := NewChangePacker(&b, from)
	must(t, err)
	for i := range 5 {
		mapped[7] = byte(i)
		must(t, p.PackChanges(t.Context(), false))
		mapped[7]++
	}
	mapped[7] = 99
	must(t, p.PackChanges(t.Context(), true), p.Close())
	if _, err := Extract(t.Context(), to, &b, true); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(to, "mapped")); err != nil || got[7] != 99 {
		t.Errorf("the copy has %d, %v; want 99", got[7], err)
	}
}
