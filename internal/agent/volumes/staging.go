package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/continuity"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/volumes/archive"
	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
)

// Staging describes new files that wait beside the present ones until a stack's restore is decided.
// Each step survives a power failure. Only one step may run at a time.
type Staging struct {
	Restore, VolumeID string
	// Dir is a folder of the agent, with the record. Unless AtNodePath is set, it also has the files.
	Dir string
	// Data is the folder or file to replace.
	Data       string
	AtNodePath bool
	// OnlyIfEmpty protects the files at a path of the node.
	OnlyIfEmpty bool
	// Unwritten means that the new files are those of a deploy, which later deploys may replace.
	Unwritten bool
	// From is the folder whose files StagingFill takes.
	From string
	// Abandoned is the time before which a complete staging must have been made for StagingSweep.
	Abandoned time.Time
	// Inode identifies the new folder, before and after the exchange.
	Inode uint64
}

// StagingStep is an argument of Staging.Do.
type StagingStep int

const (
	StagingBegin   StagingStep = iota + 1 // delete an earlier staging, and create the folder Files
	StagingFill                           // create the new folder without restic
	StagingSeal                           // check the new files, and write them to the disk
	StagingFinish                         // replace the present files
	StagingDiscard                        // delete the new files of this restore
	StagingSweep                          // delete incomplete, abandoned and replaced files
)

// The record is a Staging as JSON. Its file name is the state, because a rename works on a full disk.
const (
	writing    = "writing"
	staged     = "staged"
	exchanging = "exchanging"
	finished   = "finished"
)

var errNotStaged = errors.New("the restored files are missing on the node: run the restore again")

// Staging returns s with the paths for this volume.
func (d OwnDisk) Staging(s Staging) Staging {
	s.Dir, s.Data = d.beside("restore"), d.Data
	return s
}

// Files returns the folder in which the new folder or file has the name "data".
func (s Staging) Files() string {
	if s.AtNodePath {
		return nodefolder.FindStage(s.Data, s.stageName())
	}
	return s.path("files")
}

func (s Staging) stageName() string       { return nodefolder.StagedPrefix + filepath.Base(s.Dir) }
func (s Staging) path(name string) string { return filepath.Join(s.Dir, name) }

// load returns the record in s.Dir, which may be that of another restore. Without one, the state is empty.
func (s Staging) load() (record Staging, state string, err error) {
	for _, name := range []string{finished, exchanging, staged, writing} {
		if text, failed := os.ReadFile(s.path(name)); !errors.Is(failed, fs.ErrNotExist) {
			state, err = name, cmp.Or(failed, json.Unmarshal(text, &record))
			break
		}
	}
	record.Dir = s.Dir
	return record, state, err
}

func (s Staging) save() error {
	text, err := json.Marshal(s)
	return cmp.Or(err, os.MkdirAll(s.Dir, 0o700), continuity.AtomicWriteFile(s.path(writing), text, 0o600))
}

func (s Staging) advance(from, to string) error {
	return cmp.Or(os.Rename(s.path(from), s.path(to)), syncPath(s.Dir, unix.Fsync))
}

// Pending reports whether StagingFinish has work to do. It fails if the restore was not staged.
func (s Staging) Pending() (bool, error) {
	record, state, err := s.load()
	if err == nil && (record.Restore != s.Restore || state == writing || state == "") {
		err = errNotStaged
	}
	return err == nil && state != finished, err
}

// Do carries out a step.
func (s Staging) Do(ctx context.Context, step StagingStep) error {
	record, state, err := s.load()
	if err != nil {
		return fmt.Errorf("read the record of a restore: %w: delete %s, and run the restore again", err, s.Dir)
	}
	switch step {
	case StagingBegin:
		if err := record.remove(state); err != nil {
			return err
		}
		return s.begin()
	case StagingFill:
		return s.withNew(func(fresh string) error { return moveOrCopy(ctx, s.From, fresh) })
	case StagingSeal:
		return s.withNew(s.seal)
	case StagingFinish:
		if pending, err := s.Pending(); !pending {
			return err
		}
		record.Data = s.Data
		return record.finish(state)
	case StagingDiscard:
		if record.Restore == s.Restore && (state == writing || state == staged) {
			return record.remove(state)
		}
	case StagingSweep:
		if state == finished { // the record stays, because a leader may ask again
			return nodefolder.RemoveStage(record.Files())
		}
		if info, _ := os.Stat(s.path(staged)); state == writing || info != nil && info.ModTime().Before(s.Abandoned) {
			return record.remove(state)
		}
	}
	return nil
}

func (s Staging) remove(state string) error {
	if state != "" && state != writing { // the rest of the files must not count as complete
		if err := s.advance(state, writing); err != nil {
			return err
		}
	}
	if err := nodefolder.RemoveStage(s.Files()); err != nil {
		return err
	}
	return os.RemoveAll(s.Dir)
}

func (s Staging) begin() error {
	if !s.AtNodePath {
		return cmp.Or(s.save(), os.Mkdir(s.Files(), 0o700))
	}
	// The folder may be left from an agent that has lost its records.
	if err := cmp.Or(nodefolder.RemoveStage(s.Files()), nodefolder.CheckReplaceable(s.Data, s.OnlyIfEmpty), s.save()); err != nil {
		return err
	}
	return nodefolder.CreateStage(s.Data, s.stageName())
}

// withNew calls a function with a path to the new folder or file, which may be missing.
func (s Staging) withNew(f func(fresh string) error) error {
	dir, err := nodefolder.OpenDirectly(s.Files())
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return f("")
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	return f(nodefolder.PathIn(dir, dataFolder))
}

// moveOrCopy creates a folder with the files of another one, if there is one.
func moveOrCopy(ctx context.Context, from, to string) error {
	if from != "" && os.Rename(from, to) == nil {
		return os.Mkdir(from, 0o755)
	}
	if err := os.Mkdir(to, 0o755); err != nil || from == "" {
		return err
	}
	dir, err := os.OpenFile(to, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	reader, writer := io.Pipe()
	defer reader.Close()
	packer, err := archive.NewPacker(writer, from)
	if err != nil {
		return err
	}
	go func() { writer.CloseWithError(cmp.Or(packer.Pack(ctx), packer.Close())) }()
	_, err = archive.Extract(ctx, nodefolder.PathIn(dir, ""), reader, false)
	return err
}

// check returns an error unless the new folder or file can replace the present one.
func (s Staging) check(fresh string) error {
	info, err := os.Lstat(fresh)
	if err != nil {
		return errNotStaged
	}
	single := info.Mode().IsRegular() && s.AtNodePath
	if !info.IsDir() && !single {
		return errors.New("the backup has no folder in this place: choose another backup")
	}
	if !s.AtNodePath {
		return nil
	}
	if present, _ := os.Lstat(s.Data); present != nil && present.Mode().Type() != info.Mode().Type() {
		return fmt.Errorf("%s is another kind of file than in the backup: move it away", s.Data)
	}
	return nodefolder.CheckReplaceable(s.Data, s.OnlyIfEmpty)
}

func (s Staging) seal(fresh string) error {
	s.Inode = inodeOf(fresh)
	if err := cmp.Or(s.check(fresh), SyncFiles(filepath.Dir(fresh)), s.save()); err != nil {
		return err
	}
	return s.advance(writing, staged)
}

func (s Staging) finish(state string) error {
	return s.withNew(func(fresh string) (err error) {
		if state == staged {
			if err = s.check(fresh); err == nil {
				err = s.advance(staged, exchanging)
			}
		}
		if err == nil {
			err = s.exchange(fresh)
		}
		if err != nil {
			return err
		}
		return s.advance(exchanging, finished)
	})
}

func (s Staging) exchange(fresh string) (err error) {
	switch {
	case s.AtNodePath:
		return nodefolder.Adopt(s.Data, fresh)
	case inodeOf(fresh) == s.Inode:
		err = unix.Renameat2(unix.AT_FDCWD, fresh, unix.AT_FDCWD, s.Data, unix.RENAME_EXCHANGE)
		if errors.Is(err, unix.EINVAL) { // the file system lacks this operation
			err = swap(s.Data, fresh, fresh+".old")
		} else if errors.Is(err, unix.ENOENT) { // someone has deleted the volume's folder
			err = os.Rename(fresh, s.Data)
		}
	case inodeOf(s.Data) != s.Inode:
		return errNotStaged
	}
	if err != nil {
		return &fs.PathError{Op: "replace", Path: s.Data, Err: err}
	}
	return syncPath(filepath.Dir(s.Data), unix.Fsync)
}

// inodeOf returns 0 for a missing file.
func inodeOf(path string) uint64 {
	var state unix.Stat_t
	_ = unix.Lstat(path, &state)
	return state.Ino
}
