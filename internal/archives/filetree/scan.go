package filetree

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/texts"
)

// top is the name of the file or folder in the archive.
const top = "content"

// Tree is the list of the files below a path.
type Tree struct {
	// Path is the path of the file or folder, without symbolic links.
	Path string
	// Size is the sum of the sizes of the files. Files is the number of files and links.
	Size  int64
	Files int
	// Progress, if set, receives the contents of the files while they are read.
	Progress io.Writer

	owners      bool
	disowned    bool // see Disown
	mountPoints []string
	entries     []entry
	// special are the sockets, pipes and devices, which are left out.
	special []string
	// firstNames has the first name of each file with several hard links.
	firstNames map[inode]string
	digest     []byte // nil before Hash
}

// entry is a file, a folder or a link.
type entry struct {
	name     string // below the folder, or "."
	kind     byte   // a type of package tar
	mode     int64
	uid, gid int
	size     int64
	link     string
	info     fs.FileInfo // nil for a mount point
}

// inode identifies a file.
type inode struct{ device, number uint64 }

// Scan lists a file, or a folder with its contents. It follows symbolic links only in `source`
// itself. If `owners` is set, all files keep their owners. The mount points are paths below the folder
// that become empty. Scan stops soon after MaxCount entries: call CheckLimits next.
func Scan(ctx context.Context, source string, owners bool, mountPoints []string) (*Tree, error) {
	resolved, err := filepath.EvalSymlinks(source)
	if err != nil {
		if target, notLink := os.Readlink(source); notLink == nil && !errors.Is(err, fs.ErrPermission) {
			return nil, fmt.Errorf("%s is a link to %s, which leads to no file or folder on this computer: correct or delete the link, "+
				"or write the absolute path on the nodes", source, printable(target))
		}
		return nil, unreadable(source, err)
	}
	t := &Tree{Path: resolved, owners: owners, firstNames: map[inode]string{}}
	for _, point := range mountPoints {
		t.mountPoints = append(t.mountPoints, path.Clean(point))
	}
	if err := t.add(ctx, "."); err != nil {
		return nil, err
	}
	if len(t.entries) == 0 {
		return nil, fmt.Errorf("%s is a socket, a pipe or a device, which cannot be sent: write its absolute path on the nodes", source)
	}
	return t, nil
}

// local returns the path of an entry on this computer.
func (t *Tree) local(name string) string { return filepath.Join(t.Path, filepath.FromSlash(name)) }

// add adds a file, a link, or a folder with its contents.
func (t *Tree) add(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil || len(t.entries) > MaxCount {
		return err
	}
	if len(top)+len(name) >= maxPathBytes || strings.Count(name, "/") >= maxDepth-1 {
		return fmt.Errorf("the path %s is too long, or has more than %d parts: move the file", texts.Shorten(t.local(name), 200), maxDepth-1)
	}
	info, err := os.Lstat(t.local(name))
	switch {
	case slices.Contains(t.mountPoints, name) && err == nil && info.Mode().IsRegular():
		t.entries = append(t.entries, entry{name: name, kind: tar.TypeReg, mode: 0o644})
		return nil
	case slices.Contains(t.mountPoints, name), errors.Is(err, fs.ErrNotExist) && len(t.towardsMountPoints(name)) > 0:
		t.entries = append(t.entries, entry{name: name, kind: tar.TypeDir, mode: 0o755})
		return t.addAll(ctx, name, nil)
	case err != nil:
		return unreadable(t.local(name), err)
	}
	e := t.describe(name, info)
	switch {
	case info.IsDir():
		e.kind = tar.TypeDir
		t.entries = append(t.entries, e)
		names, err := readNames(t.local(name))
		if err != nil {
			return unreadable(t.local(name), err)
		}
		return t.addAll(ctx, name, names)
	case info.Mode().IsRegular():
		e.kind, e.size = tar.TypeReg, info.Size()
		if id, several := hardLinked(info); several && t.firstNames[id] != "" {
			e.kind, e.size, e.link = tar.TypeLink, 0, path.Join(top, t.firstNames[id])
		} else if several {
			t.firstNames[id] = name
		}
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(t.local(name))
		if err != nil {
			return unreadable(t.local(name), err)
		}
		e.kind, e.link = tar.TypeSymlink, filepath.ToSlash(target)
	default:
		t.special = append(t.special, name)
		return nil
	}
	t.entries, t.Size, t.Files = append(t.entries, e), t.Size+e.size, t.Files+1
	return nil
}

// readNames returns the names in a folder, but not many more than MaxCount.
func readNames(dir string) (names []string, err error) {
	folder, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer folder.Close()
	for err == nil && len(names) <= MaxCount {
		var more []string
		more, err = folder.Readdirnames(1024)
		names = append(names, more...)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return names, err
}

// addAll adds the given contents of a folder and its mount points, in an order that is the same on
// every computer.
func (t *Tree) addAll(ctx context.Context, folder string, names []string) error {
	names = append(names, t.towardsMountPoints(folder)...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name == ".git" { // a file in a submodule or a worktree
			continue
		}
		if err := t.add(ctx, path.Join(folder, name)); err != nil {
			return err
		}
	}
	return nil
}

// towardsMountPoints returns the names in a folder that are mount points, or folders above them.
func (t *Tree) towardsMountPoints(folder string) (names []string) {
	for _, point := range t.mountPoints {
		if below, inside := strings.CutPrefix(point, folder+"/"); (inside || folder == ".") && filepath.IsLocal(point) {
			name, _, _ := strings.Cut(below, "/")
			names = append(names, name)
		}
	}
	return names
}

// describe returns an entry with the mode and the owner that a file gets on the nodes.
//
// A read-only file belongs to root unless its owner matters, so that a checkout of another user has the
// same digest. The owner matters if it has rights that others lack, as for a private key with the mode
// 0600 that a container reads with the same user id.
func (t *Tree) describe(name string, info fs.FileInfo) entry {
	e := entry{name: name, mode: int64(info.Mode().Perm()), info: info}
	for flag, bit := range map[fs.FileMode]int64{fs.ModeSetuid: 0o4000, fs.ModeSetgid: 0o2000, fs.ModeSticky: 0o1000} {
		if info.Mode()&flag != 0 {
			e.mode |= bit
		}
	}
	switch {
	case info.Mode()&fs.ModeSymlink != 0:
		e.mode = 0o777 // macOS applies the umask
	case runtime.GOOS == "windows":
		e.mode = 0o755 // it has no modes, and scripts must be executable
	}
	if hasOwners && (t.owners || e.private() || !info.IsDir() && e.mode&0o6000 != 0) {
		e.uid, e.gid = ownerOf(info)
	}
	return e
}

// Disown treats the files like those of a computer without owners. Call it before Hash, for files
// that belong to a temporary user.
func (t *Tree) Disown() {
	t.disowned = true
	for i := range t.entries {
		t.entries[i].uid, t.entries[i].gid = 0, 0
	}
}

// hasOwners is set if the ids of this computer's users mean the same in containers. Docker Desktop
// does not show them to containers either.
const hasOwners = runtime.GOOS == "linux"

// private reports whether the owner or the group may read or execute a file, but others may not.
func (e entry) private() bool { return (e.mode>>6|e.mode>>3)&^e.mode&0o5 != 0 }

// header returns the entry as a header of the archive.
func (e entry) header() *tar.Header {
	h := &tar.Header{
		Typeflag: e.kind, Name: path.Join(top, e.name), Linkname: e.link, Size: e.size, Mode: e.mode, Uid: e.uid, Gid: e.gid,
		ModTime: time.Unix(0, 0),
	}
	if e.info != nil {
		h.ModTime = e.info.ModTime().Truncate(time.Second) // web servers compute ETags from it
	}
	return h
}

// unreadable returns the error for a file that cannot be read.
func unreadable(local string, err error) error {
	if pathError, is := errors.AsType[*fs.PathError](err); is {
		err = pathError.Err
	}
	local = printable(local)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("cannot read %s: %w: deploy as a user who can read it, for example with sudo, or move it out of the mounted folder", local, err)
	case errors.Is(err, fs.ErrNotExist):
		return changed(local)
	}
	return fmt.Errorf("cannot read %s: %w", local, err)
}

func changed(local string) error {
	return fmt.Errorf("%s has changed while it was read: stop the program that writes to it, and deploy again", printable(local))
}
