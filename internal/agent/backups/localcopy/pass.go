package localcopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/texts"
)

// pass makes the copy equal to the source. It changes nothing that is equal already, so that restic
// can skip these files.
type pass struct {
	*worker
	Result
	frozen            bool
	started, reported time.Time
	root              *os.Root // of Job.Dir
	old, next         index
	links             map[inode]link // by the inode in the source
	changes           int            // counts created and deleted files
	read, allowed     int64          // bytes; see spend
	buffers           [2][chunkBytes]byte
}

// link is the first name of a file with several hard links, and the inode of its copy.
type link struct {
	path   string
	copied uint64
}

func (w *worker) update(ctx context.Context, frozen bool) (_ Result, err error) {
	p := &pass{worker: w, frozen: frozen, started: time.Now(), reported: time.Now(), old: w.index, links: map[inode]link{}}
	if p.old == nil {
		p.old = w.loadIndex()
	}
	if p.old == nil {
		if r, err := w.measure(ctx); err != nil || r.Needed > r.Free {
			return r, cmp.Or(err, error(unix.ENOSPC))
		}
	}
	if p.root, err = os.OpenRoot(w.Dir); err != nil {
		return Result{}, err
	}
	defer p.root.Close()
	dir, err := p.root.Open(".")
	if err != nil {
		return Result{}, err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil { // an earlier helper may still be ending
		return Result{}, err
	}
	p.next = make(index, 0, len(p.old))
	top := &file{dir: int(w.source.Fd())}
	if err = top.stat(); err == nil {
		err = p.visit(ctx, top, &file{dir: int(dir.Fd()), name: DataName})
	}
	w.index = nil
	if err != nil || frozen {
		return p.Result, err // the next backup compares the files of the frozen pass again
	}
	slices.SortFunc(p.next, bySource)
	if w.index = p.next; !slices.Equal(p.old, p.next) {
		err = w.saveIndex(p.next)
	}
	return p.Result, err
}

// visit updates the copy `to` of a file or folder.
func (p *pass) visit(ctx context.Context, from, to *file) error {
	if from.kind() == unix.S_IFREG {
		p.Size += from.Size
	}
	p.noticeWriter(from)
	source := from.fingerprint()
	copied, equal := p.old.find(source)
	if equal && p.index != nil && !from.linked() && from.kind() != unix.S_IFDIR {
		p.next = append(p.next, pair{source, copied}) // an earlier pass has checked the copy
		return nil
	}
	if err := to.stat(); err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	if first, seen := p.links[from.inode()]; seen && from.linked() {
		if to.Ino == first.copied {
			return nil
		}
		return errors.Join(p.remove(to), p.root.Link(DataName+first.path, DataName+to.path))
	}
	equal = equal && (p.index != nil || to.fingerprint() == copied)
	if !equal || from.kind() == unix.S_IFDIR {
		var err error
		if equal, err = p.refresh(ctx, from, to, equal); err != nil {
			return err
		}
	}
	if equal {
		p.next = append(p.next, pair{source, to.fingerprint()})
	}
	if from.linked() {
		p.links[from.inode()] = link{to.path, to.Ino}
		p.next = append(p.next, pair{source: ownership(from, to)})
	}
	return nil
}

// noticeWriter records a file that has changed although no program should write.
func (p *pass) noticeWriter(f *file) {
	if changed := f.Ctim.Nano(); p.frozen && changed > p.started.UnixNano() && changed <= time.Now().UnixNano() {
		p.Disturbed = texts.Shorten("."+f.path, 200)
	}
}

// ownership returns a key for the index. The index contains the key if all hard links of `to` are
// copies of `from`. Otherwise `to` may share its inode with the copy of another file, and a write
// to `to` would damage that copy.
func ownership(from, to *file) uint64 { return digest("", from.Dev, from.Ino, to.Ino) }

// refresh compares a file with its copy, and removes the differences. It reports whether they stay
// equal until the file's fingerprint changes.
func (p *pass) refresh(ctx context.Context, from, to *file, unchanged bool) (settled bool, err error) {
	settled = !from.changedWithin(tick)
	source, err := from.pin()
	if err != nil {
		return false, err
	}
	defer unix.Close(source)
	_, owned := p.old.find(ownership(from, to))
	reusable := from.kind() == unix.S_IFDIR || from.kind() == unix.S_IFREG && (owned || !to.linked())
	if !reusable || from.kind() != to.kind() {
		if err := p.create(source, from, to); err != nil {
			return false, err
		}
	}
	target, err := to.pin()
	if err != nil {
		return false, fmt.Errorf("open the copy: %s", err.Error()) // errVanished would hide the failure
	}
	defer unix.Close(target)
	switch before := p.changes; from.kind() {
	case unix.S_IFDIR:
		if !unchanged {
			err = p.removeSurplus(source, target, from.path)
		}
		if err == nil {
			err = p.children(ctx, source, from.path, func(f *file) error {
				return p.visit(ctx, f, &file{dir: target, name: f.name, path: f.path})
			})
		}
		if unchanged && p.changes == before {
			return true, err
		}
	case unix.S_IFREG:
		var stable bool
		stable, err = p.copyContent(ctx, source, target, from, to)
		settled = settled && stable
		if afterwards := (&file{dir: source, path: from.path}); p.frozen && afterwards.stat() == nil {
			p.noticeWriter(afterwards)
		}
	}
	if err == nil {
		err = copyMetadata(source, target, from, to)
	}
	return settled, err
}

// create replaces `to` by a new file of the type of `from`.
func (p *pass) create(source int, from, to *file) (err error) {
	if err := errors.Join(p.remove(to), p.spend(blockBytes)); err != nil {
		return err
	}
	switch from.kind() {
	case unix.S_IFDIR:
		err = unix.Mkdirat(to.dir, to.name, 0o700)
	case unix.S_IFLNK:
		var n int
		if n, err = unix.Readlinkat(source, "", p.buffers[0][:]); err == nil {
			err = unix.Symlinkat(string(p.buffers[0][:n]), to.dir, to.name)
		}
	default:
		err = unix.Mknodat(to.dir, to.name, from.kind()|0o600, int(from.Rdev))
		if errors.Is(err, unix.EPERM) && from.Rdev != 0 { // DevicePolicy in the agent's unit
			p.Warning = "device files are left out"
			return errVanished
		}
	}
	return cmp.Or(err, to.stat())
}

func (p *pass) remove(to *file) error {
	p.changes++
	if to.Mode == 0 {
		return nil // it does not exist
	}
	return p.root.RemoveAll(DataName + to.path)
}

// removeSurplus deletes what only the copy of a folder contains.
func (p *pass) removeSurplus(source, target int, at string) error {
	return p.eachName(target, source, at, func(name string, f *file, err error) error {
		if f != nil || err != nil {
			return err
		}
		p.changes++
		return p.root.RemoveAll(DataName + at + "/" + name)
	})
}
