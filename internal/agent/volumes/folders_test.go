package volumes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
	"github.com/cuemby/warren/internal/agent/volumes/seed"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func folderVolume(nodePath string) *warrenv1.Volume {
	v := volume("v1", "wiki")
	v.Spec.Folder = &warrenv1.VolumeFolder{Path: "./wiki", NodePath: nodePath}
	return v
}

func storeIn(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	s.Disks = nodefolder.Disks{Fstab: dir + "/fstab"}
	return s
}

func TestFindPathsReadsMountTableOnce(t *testing.T) {
	s, dir := storeIn(t, t.TempDir()), t.TempDir()
	bytesRead := func() (count int) {
		text, err := os.ReadFile("/proc/self/io")
		if _, wrong := fmt.Sscanf(string(text), "rchar: %d", &count); err != nil || wrong != nil {
			t.Skipf("the kernel does not count reads: %v", errors.Join(err, wrong))
		}
		return count
	}
	cost := func(count int) int {
		var paths []string
		for i := range count {
			paths = append(paths, fmt.Sprint(dir, "/", i))
		}
		before := bytesRead()
		if found, err := s.FindPaths(t.Context(), paths); err != nil || len(found.GetPaths()) != count {
			t.Fatalf("got %v, %v", found, err)
		}
		return bytesRead() - before
	}
	if few, many := cost(96), cost(960); many > 3*few {
		t.Errorf("read %d bytes for 96 paths, and %d for 960", few, many)
	}
}

func TestNodeFolderIsCreatedOnlyOnce(t *testing.T) {
	dir, disk := t.TempDir(), t.TempDir()
	s, path := storeIn(t, dir), disk+"/apps/wiki"
	open := func(subpath, want string) {
		t.Helper()
		_, err := s.OpenFolder(t.Context(), folderVolume(path), seed.Use{Subpath: subpath}, func(string) {})
		_, missing := errors.AsType[*MissingFolderError](err)
		if want == "" && err != nil || want != "" && (!missing || !strings.Contains(err.Error(), want)) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(s.Disks.Fstab, []byte("/dev/sdb1 "+disk+" ext4 nofail"), 0o600))
	open("", disk+" is not mounted")
	if found, err := s.FindPaths(t.Context(), []string{path}); err != nil || found.GetUnmounted()[path] != disk || len(found.GetPaths()) != 1 {
		t.Fatalf("got %v, %v", found, err)
	}
	must(os.Remove(s.Disks.Fstab))
	open("db", "")
	// An agent of an earlier version would mount this folder.
	if old, _ := filepath.Glob(dir + "/named/*/data"); len(old) > 0 {
		t.Errorf("%s exists", old)
	}
	s = storeIn(t, dir)
	must(os.Rename(path, path+".away"))
	open("", "is missing")
	if _, err := s.WatchNamed("v1"); err == nil {
		t.Error("a backup would be empty")
	}
	must(os.Mkdir(path, 0o755))
	open("db", "db, which had the data, is missing")
	must(errors.Join(os.Remove(path), os.Rename(path+".away", path)))
	open("db", "")
	must(s.DeleteNamed("v1"))
	if _, err := os.Stat(path + "/db"); err != nil {
		t.Errorf("the user's folder was deleted with the volume: %v", err)
	}
}

func TestNodeFolderCannotBeInFolderOfWarren(t *testing.T) {
	dir, link := t.TempDir(), t.TempDir()+"/link"
	s := storeIn(t, dir)
	s.Hidden = []string{dir}
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	if err := s.ReplaceNamed(folderVolume(link+"/keys"), note("x")); err == nil || !strings.Contains(err.Error(), "belongs to Warren") {
		t.Errorf("got %v", err)
	}
}

func TestMoveKeepsFolderUnwrittenAndRestoreDoesNot(t *testing.T) {
	dir, v := t.TempDir(), folderVolume("")
	from, to := storeIn(t, t.TempDir()), storeIn(t, dir)
	if _, err := from.OpenFolder(t.Context(), v, seed.Use{}, func(string) {}); err != nil {
		t.Fatal(err)
	}
	if err := to.ReceiveNamed(v, func(string) ([]byte, error) { return from.ExportFolder("v1") }); err != nil {
		t.Fatal(err)
	}
	if written, err := to.FindWrites(t.Context(), []string{"v1", "other"}); len(written) > 0 || err != nil {
		t.Errorf("after the move: got %q, %v", written, err)
	}
	if err := to.ReplaceNamed(v, func(string) error { return nil }); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Store{to, storeIn(t, dir)} {
		if written := s.ListWritten(); !slices.Equal(written, []string{"v1"}) {
			t.Errorf("after the restore: got %q", written)
		}
	}
}

// The disk is in no fstab, and the folder below its mount point exists, but is empty.
func TestNodeFolderWaitsForDiskThatWasMountedByHand(t *testing.T) {
	s, disk := storeIn(t, t.TempDir()), t.TempDir()
	open := func() error {
		_, err := s.OpenFolder(t.Context(), folderVolume(disk), seed.Use{}, func(string) {})
		return err
	}
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("it mounts a file system, which needs root: %v", err)
	}
	if err := errors.Join(open(), unix.Unmount(disk, 0)); err != nil {
		t.Fatal(err)
	}
	_, backup := s.WatchNamed("v1")
	for _, err := range []error{open(), backup} {
		if missing, is := errors.AsType[*MissingFolderError](err); !is || missing.MountPoint != disk {
			t.Errorf("got %v", err)
		}
	}
}

func TestRestoreOfNodeFolderKeepsVolumeInsideIt(t *testing.T) {
	s, disk := storeIn(t, t.TempDir()), t.TempDir()
	outer, inner := folderVolume(disk+"/apps"), folderVolume(disk+"/apps/db")
	inner.Meta.Id, inner.Spec.Name = "v2", "db"
	_, err := s.OpenFolder(t.Context(), outer, seed.Use{}, func(string) {})
	if err := errors.Join(err, s.ReplaceNamed(inner, note("data"))); err != nil {
		t.Fatal(err)
	}
	err = s.ReplaceNamed(outer, note("backup"))
	if text, _ := os.ReadFile(disk + "/apps/db/note"); string(text) != "data" || err == nil || !strings.Contains(err.Error(), "volume db") {
		t.Errorf("got %v, and the inner volume has %q", err, text)
	}
}

// A task must not find an empty volume if its files could not be fetched or copied.
func TestFolderIsNotCreatedWithoutItsFiles(t *testing.T) {
	s, source, failure := storeIn(t, t.TempDir()), t.TempDir(), errors.New("no node has the files")
	use := seed.Use{Files: &seed.Files{ID: "1", Open: func() (string, func(), error) { return source, func() {}, failure }}}
	if _, err := s.OpenFolder(t.Context(), folderVolume(""), use, func(string) {}); !errors.Is(err, failure) || len(s.ListNamed()) > 0 {
		t.Fatalf("got %v and the volumes %v", err, s.ListNamed())
	}
	failure = note("seed")(source)
	dir, err := s.OpenFolder(t.Context(), folderVolume(""), use, func(string) {})
	if text, _ := os.ReadFile(dir + "/note"); string(text) != "seed" || err != nil {
		t.Errorf("the second try: got %q, %v", text, err)
	}
}

// The volume has moved away, and then the managers were restored from an older backup.
func TestNodeFolderThatManagersExpectIsNotCreated(t *testing.T) {
	s, v := storeIn(t, t.TempDir()), folderVolume(t.TempDir()+"/wiki")
	s.expected["v1"] = true
	_, err := s.OpenFolder(t.Context(), v, seed.Use{}, func(string) {})
	if _, missing := errors.AsType[*MissingFolderError](err); !missing {
		t.Errorf("got %v", err)
	}
}

func TestVolumeForFileNeedsThisFile(t *testing.T) {
	s, v := storeIn(t, t.TempDir()), folderVolume("")
	if err := s.ReplaceNamed(volume("v1", "wiki"), note("restored before the first deploy")); err != nil {
		t.Fatal(err)
	}
	v.Spec.Folder.File = true
	_, start := s.OpenFolder(t.Context(), v, seed.Use{Subpath: "wiki"}, func(string) {})
	for _, err := range []error{start, s.ReplaceNamed(v, note("another name"))} {
		if err == nil || !strings.Contains(err.Error(), "has a file wiki") {
			t.Errorf("got %v", err)
		}
	}
	err := s.ReplaceNamed(v, func(dir string) error { return os.WriteFile(dir+"/wiki", nil, 0o600) })
	if _, start = s.OpenFolder(t.Context(), v, seed.Use{Subpath: "wiki"}, func(string) {}); err != nil || start != nil {
		t.Errorf("with the file: got %v and %v", err, start)
	}
}
