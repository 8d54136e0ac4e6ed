package filecopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// copyFiles copies from one path to another, as the two ends of `warrenctl cp` do together. Relative
// paths begin at dir.
func copyFiles(t *testing.T, dir, from, to string, follow, keepOwners bool) (Result, error) {
	t.Helper()
	from = Absolute(dir, from)
	source, err := FindSource(Local, from, follow)
	if err != nil {
		return Result{}, err
	}
	defer source.Close()
	var archive bytes.Buffer
	if err := Send(t.Context(), NewWriter(&archive), source); err != nil {
		return Result{}, err
	}
	destination, err := FindDestination(Local, Absolute(dir, to))
	if err != nil {
		return Result{}, err
	}
	defer destination.Close()
	return Receive(t.Context(), &archive, destination, Options{Name: Name(from), KeepOwners: keepOwners})
}

// list returns the files below a folder, each with its contents or its target.
func list(t *testing.T, dir string) (found []string) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(at string, entry fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, at)
		switch {
		case err != nil:
			return err
		case entry.Type() == fs.ModeSymlink:
			target, err := os.Readlink(at)
			found = append(found, name+"->"+target)
			return err
		case entry.IsDir():
			found = append(found, name+"/")
			return nil
		}
		content, err := os.ReadFile(at)
		found = append(found, name+"="+string(content))
		return err
	}))
	return found[1:]
}

// The table in the documentation of `docker cp` contains these rules
// (docs/reference/commandline/container_cp.md in docker/cli).
func TestCopyNamesFollowDockerRules(t *testing.T) {
	for _, c := range []struct {
		from, to string
		follow   bool
		want     string // new or changed files, or a part of the error
	}{
		{from: "file", to: "new", want: "new=new"},
		{from: "file", to: "new/", want: "!new: there is no such folder"},
		{from: "file", to: "missing/new", want: "!missing/new: no such file"},
		{from: "file", to: "old", want: "old=new"},
		{from: "file", to: "old/", want: "!old/: not a directory"},
		{from: "file", to: "folder", want: "folder/file=new"},
		{from: "file", to: "folder/.", want: "folder/file=new"},
		{from: "file", to: "link-to-folder", want: "folder/file=new"},
		{from: "file", to: "link-to-old", want: "old=new"},
		{from: "file", to: "dangling", want: "nowhere=new"},
		{from: "file/", to: "new", want: "!file/: not a directory"},
		{from: "missing", to: "new", want: "!missing: no such file"},
		{from: "tree", to: "new", want: "new/ new/a=1 new/sub/ new/sub/b=2"},
		{from: "tree", to: "new/", want: "new/ new/a=1 new/sub/ new/sub/b=2"},
		{from: "tree/.", to: "new", want: "new/ new/a=1 new/sub/ new/sub/b=2"},
		{from: "tree", to: "old", want: "!old: a folder cannot replace a file"},
		{from: "tree", to: "folder", want: "folder/tree/ folder/tree/a=1 folder/tree/sub/ folder/tree/sub/b=2"},
		{from: "tree/", to: "folder", want: "folder/tree/ folder/tree/a=1 folder/tree/sub/ folder/tree/sub/b=2"},
		{from: "tree/.", to: "folder", want: "folder/a=1 folder/sub/ folder/sub/b=2"},
		{from: "link-to-tree", to: "new", want: "new->tree"},
		{from: "link-to-tree", to: "new", follow: true, want: "new/ new/a=1 new/sub/ new/sub/b=2"},
		{from: "link-to-tree/", to: "folder", want: "folder/link-to-tree/ folder/link-to-tree/a=1 folder/link-to-tree/sub/ folder/link-to-tree/sub/b=2"},
		{from: "link-to-file", to: "folder", follow: true, want: "folder/link-to-file=new"},
		{from: "file", to: "blocking", want: "!folder/file: a file cannot replace a folder"},
		{from: "pipe", to: "new", want: "!pipe: sockets, pipes and devices cannot be copied"},
		{from: "file", to: "pipe", want: "!pipe: it is neither a file nor a folder"},
	} {
		t.Run(fmt.Sprintf("%s to %s follow=%v", c.from, c.to, c.follow), func(t *testing.T) {
			dir := t.TempDir()
			at := func(name string) string { return filepath.Join(dir, name) }
			must(t,
				os.WriteFile(at("file"), []byte("new"), 0o644), os.WriteFile(at("old"), []byte("old"), 0o644),
				os.MkdirAll(at("tree/sub"), 0o755), os.WriteFile(at("tree/a"), []byte("1"), 0o644), os.WriteFile(at("tree/sub/b"), []byte("2"), 0o644),
				os.Mkdir(at("folder"), 0o755), os.Symlink("folder", at("link-to-folder")), os.Symlink(at("old"), at("link-to-old")),
				os.Symlink("nowhere", at("dangling")), os.Symlink("tree", at("link-to-tree")), os.Symlink("tree/../file", at("link-to-file")),
				unix.Mkfifo(at("pipe"), 0o600),
			)
			if c.to == "blocking" {
				must(t, os.Mkdir(at("folder/file"), 0o755))
				c.to = "folder"
			}
			before := listWithoutPipe(t, dir)
			_, err := copyFiles(t, dir, c.from, c.to, c.follow, false)
			if want, fails := strings.CutPrefix(c.want, "!"); fails {
				if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), dir+"/", ""), want) {
					t.Fatalf("got error %v, want %s", err, want)
				}
				if after := listWithoutPipe(t, dir); !slices.Equal(before, after) {
					t.Errorf("the failed copy has changed files: %v", after)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			changed := slices.DeleteFunc(listWithoutPipe(t, dir), func(line string) bool { return slices.Contains(before, line) })
			if got := strings.Join(changed, " "); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

// A pipe cannot be read like a file. So listWithoutPipe removes the pipe from a folder, lists the
// folder, and creates the pipe again.
func listWithoutPipe(t *testing.T, dir string) []string {
	t.Helper()
	pipe := filepath.Join(dir, "pipe")
	must(t, os.Remove(pipe))
	defer func() { must(t, unix.Mkfifo(pipe, 0o600)) }()
	return list(t, dir)
}

func TestCopyKeepsModesTimesLinksAndHoles(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root: it changes owners")
	}
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	old := time.Unix(1_000_000_000, 123_456_789)
	must(t,
		os.MkdirAll(at("tree/sub"), 0o755), os.WriteFile(at("tree/run"), []byte("#!"), 0o700), os.Link(at("tree/run"), at("tree/sub/linked")),
		unix.Setxattr(at("tree/run"), "user.a=b", []byte("x\x00"), 0),
		os.Chown(at("tree/run"), 1000, 1001), unix.Chmod(at("tree/run"), 0o4751), unix.Chmod(at("tree/sub"), 0o2700), os.Symlink("/etc/passwd", at("tree/absolute")),
		os.Chtimes(at("tree/run"), old, old), os.Chtimes(at("tree/sub"), old, old), unix.Mkfifo(at("tree/pipe"), 0o600),
	)
	file, err := os.Create(at("tree/sparse"))
	must(t, err)
	_, err = file.WriteAt([]byte("in the middle"), 6<<20)
	must(t, err, file.Truncate(256<<20), file.Close())

	for _, keep := range []bool{false, true} {
		to := fmt.Sprintf("copy-%v", keep)
		result, err := copyFiles(t, dir, "tree", to, false, keep)
		must(t, err)
		if result.Files != 4 {
			t.Errorf("got result %+v, want 4 files", result)
		}
		var run, linked, sparse unix.Stat_t
		must(t, unix.Stat(at(to+"/run"), &run), unix.Stat(at(to+"/sub/linked"), &linked), unix.Stat(at(to+"/sparse"), &sparse))
		wantMode, wantOwner := uint32(0o751), uint32(0)
		if keep {
			wantMode, wantOwner = 0o4751, 1000
		}
		if run.Mode&0o7777 != wantMode || run.Uid != wantOwner || run.Mtim.Nano() != old.UnixNano() {
			t.Errorf("keep owners %v: got mode %o, owner %d, time %d", keep, run.Mode, run.Uid, run.Mtim.Nano())
		}
		if linked.Ino != run.Ino {
			t.Error("the hard link has become another file")
		}
		if sparse.Size != 256<<20 || sparse.Blocks*512 > 2<<20 {
			t.Errorf("the sparse file has %d bytes and uses %d", sparse.Size, sparse.Blocks*512)
		}
		value := make([]byte, 9)
		if n, err := unix.Getxattr(at(to+"/run"), "user.a=b", value); err != nil || string(value[:n]) != "x\x00" {
			t.Errorf("got attribute %q, %v", value[:max(n, 0)], err)
		}
		info, err := os.Stat(at(to + "/sub"))
		must(t, err)
		if !info.ModTime().Equal(old) || info.Mode().Perm() != 0o700 {
			t.Errorf("the folder has mode %v, time %v", info.Mode(), info.ModTime())
		}
		if _, err := os.Lstat(at(to + "/pipe")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the pipe was copied: %v", err)
		}
	}
}

// tar.Reader refuses a longer list, so nobody could restore a backup with such a file.
func TestArchivedFileWithManyHolesIsReadable(t *testing.T) {
	var fragmented parts
	for at := int64(1 << 30); len(fragmented) < 200_000; at += 16 << 10 {
		fragmented = append(fragmented, part{at, 4 << 10})
	}
	first, last := fragmented[0], fragmented[len(fragmented)-1]
	file, err := os.Create(filepath.Join(t.TempDir(), "database"))
	must(t, err)
	defer file.Close()
	size := last.offset + 1<<30
	must(t, file.Truncate(size))
	kept := fragmented.readable()
	if end := kept[len(kept)-1]; kept[0].offset != first.offset || end.offset+end.length != last.offset+last.length {
		t.Errorf("the parts are from %v to %v, want %v to %v", kept[0], end, first, last)
	}
	reader, writer := io.Pipe()
	defer reader.Close()
	go func() {
		archive := NewWriter(writer)
		writer.CloseWithError(archive.sparse(t.Context(), &tar.Header{Typeflag: tar.TypeReg, Name: "database", Size: size, Format: tar.FormatPAX}, file, kept))
	}()
	if h, err := tar.NewReader(reader).Next(); err != nil || h.Size != size {
		t.Errorf("got %+v, %v", h, err)
	}
}

func TestCopyKeepsExistingFolders(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	must(t, os.MkdirAll(at("from/sub"), 0o700), os.WriteFile(at("from/sub/new"), nil, 0o600),
		os.MkdirAll(at("to/sub"), 0o755), os.WriteFile(at("to/sub/old"), nil, 0o600), os.Chmod(at("to/sub"), 0o777|fs.ModeSticky))
	_, err := copyFiles(t, dir, "from/.", "to", false, true)
	must(t, err)
	info, err := os.Stat(at("to/sub"))
	must(t, err)
	if want := "sub/ sub/new= sub/old="; info.Mode() != fs.ModeDir|fs.ModeSticky|0o777 || strings.Join(list(t, at("to")), " ") != want {
		t.Errorf("got %v with mode %v, want %s", list(t, at("to")), info.Mode(), want)
	}
}

func archiveOf(t *testing.T, headers ...tar.Header) io.Reader {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		h.Mode = 0o755
		if h.Typeflag == tar.TypeReg {
			h.Size = 4
		}
		must(t, w.WriteHeader(&h))
		if h.Typeflag == tar.TypeReg {
			_, err := io.WriteString(w, "evil")
			must(t, err)
		}
	}
	must(t, w.Close())
	return &b
}

// An archive can come from a container that somebody controls.
func TestCopyWritesOnlyToDestination(t *testing.T) {
	file := func(name string) tar.Header { return tar.Header{Typeflag: tar.TypeReg, Name: name} }
	link := func(name, target string) tar.Header {
		return tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}
	}
	for name, entries := range map[string][]tar.Header{
		"parent":                {file("../secret")},
		"other name":            {file("conf"), file("secret")},
		"through link":          {{Typeflag: tar.TypeDir, Name: "conf"}, link("conf/x", "../keys"), file("conf/x/secret")},
		"through absolute link": {{Typeflag: tar.TypeDir, Name: "conf"}, link("conf/x", "/keys"), file("conf/x/secret")},
		"first is link":         {link("conf", "keys"), file("conf/secret")},
		"hard link":             {{Typeflag: tar.TypeDir, Name: "conf"}, {Typeflag: tar.TypeLink, Name: "conf/x", Linkname: "secret"}},
		"hard link through link": {{Typeflag: tar.TypeDir, Name: "conf"}, link("conf/x", "../keys"),
			{Typeflag: tar.TypeLink, Name: "conf/y", Linkname: "conf/x/secret"}},
	} {
		t.Run(name, func(t *testing.T) {
			home := t.TempDir()
			must(t, os.Mkdir(filepath.Join(home, "keys"), 0o755), os.WriteFile(filepath.Join(home, "keys/secret"), []byte("mine"), 0o600),
				os.WriteFile(filepath.Join(home, "secret"), []byte("mine"), 0o600))
			to, err := FindDestination(Local, home)
			must(t, err)
			defer to.Close()
			if _, err := Receive(t.Context(), archiveOf(t, entries...), to, Options{Name: "conf"}); err == nil {
				t.Error("the archive was accepted")
			}
			for _, line := range list(t, home) {
				if strings.Contains(line, "secret") && !strings.HasSuffix(line, "=mine") || strings.HasPrefix(line, "conf/y") {
					t.Errorf("the archive has written %s", line)
				}
			}
		})
	}
}

// failingReader fails after some bytes, as if the connection were lost.
type failingReader struct {
	io.Reader
	err error
}

func (r failingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if errors.Is(err, io.EOF) {
		err = r.err
	}
	return n, err
}

func TestInterruptedCopyKeepsOldFile(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "conf"), []byte("old"), 0o644))
	to, err := FindDestination(Local, filepath.Join(dir, "conf"))
	must(t, err)
	defer to.Close()
	lost := errors.New("connection lost")
	half := io.LimitReader(archiveOf(t, tar.Header{Typeflag: tar.TypeReg, Name: "conf"}), 514)
	if _, err := Receive(t.Context(), failingReader{half, lost}, to, Options{}); !errors.Is(err, lost) {
		t.Errorf("got %v, want %v", err, lost)
	}
	if got := list(t, dir); !slices.Equal(got, []string{"conf=old"}) {
		t.Errorf("got %v", got)
	}
}

// During a copy, only the user of this process can open the new folders. The folders must get their
// real modes even if the copy fails. Otherwise they would never get these modes, because a second
// copy does not change the modes of existing folders.
func TestInterruptedCopySetsModesOfNewFolders(t *testing.T) {
	dir := t.TempDir()
	to, err := FindDestination(Local, dir)
	must(t, err)
	defer to.Close()
	lost := errors.New("connection lost")
	half := io.LimitReader(archiveOf(t, tar.Header{Typeflag: tar.TypeDir, Name: "html/"}, tar.Header{Typeflag: tar.TypeReg, Name: "html/index"}), 1026)
	if _, err := Receive(t.Context(), failingReader{half, lost}, to, Options{}); !errors.Is(err, lost) {
		t.Errorf("got %v, want %v", err, lost)
	}
	info, err := os.Stat(filepath.Join(dir, "html"))
	must(t, err)
	if info.Mode().Perm() != 0o755 {
		t.Errorf("the folder has mode %v", info.Mode())
	}
}

func TestCopyReportsFullDisk(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root: it mounts a file system")
	}
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"))
	defer func() { must(t, unix.Unmount(dir, 0)) }()
	big := filepath.Join(t.TempDir(), "big")
	must(t, os.WriteFile(big, bytes.Repeat([]byte("x"), 1<<20), 0o644))
	_, err := copyFiles(t, dir, big, ".", false, false)
	if !errors.Is(err, syscall.ENOSPC) || !strings.HasPrefix(err.Error(), "write "+dir+"/big: ") {
		t.Errorf("got %v, want a full disk", err)
	}
	if got := list(t, dir); len(got) > 0 {
		t.Errorf("the failed copy has left %v", got)
	}
}

func TestCopyAttributesOfReadOnlyFileWithoutRoot(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root: it becomes another user")
	}
	const user = 1000
	dir, from := t.TempDir(), filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(from, nil, 0o444), unix.Setxattr(from, "user.origin", []byte("x"), 0), os.Chown(dir, user, user), os.Chmod(filepath.Dir(dir), 0o755))
	source, err := FindSource(Local, from, false)
	must(t, err)
	defer source.Close()
	var archive bytes.Buffer
	must(t, Send(t.Context(), NewWriter(&archive), source))
	to, err := FindDestination(Local, dir)
	must(t, err)
	defer to.Close()

	runtime.LockOSThread() // only this thread becomes another user
	defer runtime.UnlockOSThread()
	must(t, unix.Setfsuid(user))
	_, err = Receive(t.Context(), &archive, to, Options{})
	must(t, unix.Setfsuid(0), err)
	value := make([]byte, 2)
	if n, err := unix.Getxattr(filepath.Join(dir, "file"), "user.origin", value); err != nil || string(value[:n]) != "x" {
		t.Errorf("got attribute %q, %v", value[:max(n, 0)], err)
	}
}

func TestCopyFilesFromProc(t *testing.T) {
	dir := t.TempDir()
	_, err := copyFiles(t, dir, "/proc/version", "version", false, false)
	must(t, err)
	if got := list(t, dir); len(got) != 1 || !strings.Contains(got[0], "Linux version") {
		t.Errorf("got %v", got)
	}
	if _, err := copyFiles(t, dir, "/proc/sys", "sys", false, false); err == nil || !strings.Contains(err.Error(), "copy single files") {
		t.Errorf("got %v", err)
	}
}

func TestCopyArchivesOfGNUTar(t *testing.T) {
	file := func(name string) tar.Header { return tar.Header{Typeflag: tar.TypeReg, Name: name} }
	link := func(name, target string) tar.Header {
		return tar.Header{Typeflag: tar.TypeLink, Name: name, Linkname: target}
	}
	for name, c := range map[string]struct {
		archive io.Reader
		want    []string
		fails   bool
	}{
		"file listed twice":    {archiveOf(t, file("./a"), link("./a", "a")), []string{"a=evil"}, false},
		"link listed twice":    {archiveOf(t, file("b"), link("a", "b"), link("a", "b")), []string{"a=evil", "b=evil"}, false},
		"link to missing file": {archiveOf(t, link("a", "b")), []string{"a=old"}, true},
		"cut after a file":     {io.LimitReader(archiveOf(t, file("b"), file("a")), 1024), []string{"a=old", "b=evil"}, true},
		"label and dump": {
			archiveOf(t, tar.Header{Typeflag: typeGNULabel, Name: ".."}, tar.Header{Typeflag: typeGNUFolder, Name: "."}, file("a")),
			[]string{"a=evil"}, false,
		},
	} {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "a"), []byte("old"), 0o644))
		to, err := FindDestination(Local, dir)
		must(t, err)
		_, err = Receive(t.Context(), c.archive, to, Options{})
		if got := list(t, dir); (err != nil) != c.fails || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v and the error %v, want %v", name, got, err, c.want)
		}
		to.Close()
	}
}
