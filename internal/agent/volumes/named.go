package volumes

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	copyfs "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Each named volume has a folder NAME@ID, which contains these files.
const (
	dataFolder  = "data"        // the data, which is mounted into containers
	newFolder   = "new"         // complete data that is about to replace dataFolder
	imageFolder = "image"       // files that are being moved to dataFolder, which was empty
	messageFile = "volume.json" // the Volume message
)

// named is one named volume. Only one goroutine at a time changes its folder.
type named struct {
	changing sync.Mutex

	// Guarded by the store's mutex. The volume exists if message is not nil.
	message *warrenv1.Volume
	folder  string // its folder NAME@ID
	damage  error  // why tasks cannot use the volume; nil if they can
	written bool   // see ListWritten
	// restores counts how often the files in a folder of the node began to be replaced.
	restores int
}

// Named returns the folder with the data of a named volume, if the node has the volume.
func (s *Store) Named(id string) (dir string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.named[id]
	if v == nil || v.message == nil {
		return "", false
	}
	return cmp.Or(v.message.GetSpec().GetFolder().GetNodePath(), filepath.Join(v.folder, dataFolder)), true
}

// ListNamed returns the named volumes, ordered by name.
func (s *Store) ListNamed() []*warrenv1.Volume {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]*warrenv1.Volume, 0, len(s.named))
	for _, v := range s.named {
		if v.message != nil {
			list = append(list, v.message)
		}
	}
	slices.SortFunc(list, func(a, b *warrenv1.Volume) int {
		return cmp.Or(strings.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()), strings.Compare(a.GetMeta().GetId(), b.GetMeta().GetId()))
	})
	return list
}

// ErrMissing means that the node should have the data of a volume, and does not have it. An empty
// volume must not replace the data, because nobody would notice the loss.
var ErrMissing = errors.New("the volume's data is missing on this node: if the folder /var/lib/warren/agent/volumes is on a disk of its own, mount the disk and restart the agent; " +
	"if `warrenctl volume describe` shows the data on another node too, or to start again without data, scale the service to 0, run `warrenctl volume rm --node` for this node, and scale the service up; " +
	"otherwise restore the data with `warrenctl volume restore`")

// Changed is readable when a named volume was created or deleted.
func (s *Store) Changed() <-chan struct{} { return s.changed }

// CreateNamed returns the folder with the data of a named volume. If the node does not have the
// volume, CreateNamed calls `fill` with the path of an empty folder, which becomes the volume when
// fill returns. After a power failure, the volume exists completely or not at all. CreateNamed
// fails with ErrMissing if the node had the volume before, and also fails if the volume is damaged.
func (s *Store) CreateNamed(v *warrenv1.Volume, fill func(dir string) error) (string, error) {
	unlock, err := s.lock(v.GetMeta().GetId())
	if err != nil {
		return "", err
	}
	defer unlock()
	if dir, err := s.CheckNamed(v.GetMeta().GetId()); dir != "" || err != nil {
		return dir, err
	}
	return s.create(v, fill)
}

// CheckNamed is like CreateNamed, but returns an empty path instead of creating the volume.
func (s *Store) CheckNamed(id string) (string, error) {
	if dir, ok := s.Named(id); ok {
		if damage := s.Damage(id); damage != nil {
			return "", damage
		}
		return dir, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.expected[id] {
		return "", ErrMissing
	}
	return "", nil
}

func (s *Store) create(v *warrenv1.Volume, fill func(dir string) error) (_ string, err error) {
	dir, err := os.MkdirTemp(s.unfinished, v.GetMeta().GetId()+"-")
	if err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	data := filepath.Join(dir, dataFolder)
	// The folder has this mode unless fill sets another one. The mode may allow access to
	// everybody, because other users of the machine cannot open the folders above.
	if err := os.Mkdir(data, 0o755); err != nil {
		return "", err
	}
	message, err := protojson.MarshalOptions{Multiline: true}.Marshal(v)
	if err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(dir, messageFile), message, 0o600); err != nil {
		return "", err
	}
	if err := fill(data); err != nil {
		return "", err
	}
	if err := SyncFiles(data); err != nil {
		return "", err
	}
	if v.GetSpec().GetFolder().GetNodePath() != "" { // only the message says where the data is
		if err := errors.Join(os.Remove(data), syncPath(filepath.Join(dir, messageFile), unix.Fsync)); err != nil {
			return "", err
		}
	}
	folder := filepath.Join(s.volumes, namedFolder(v))
	old, damage := s.damaged(v.GetMeta().GetId())
	aside := dir + "-damaged"
	if damage != nil {
		if err := os.Rename(old, aside); err != nil {
			return "", err
		}
	}
	if err := os.Rename(dir, folder); err != nil {
		if damage != nil {
			err = errors.Join(err, os.Rename(aside, old)) // a user may still repair the old data
		}
		return "", err
	}
	if damage != nil {
		s.discard(aside)
	}
	s.record(v.GetMeta().GetId(), v, folder)
	// One sync of this folder is enough: the file system writes changes of folders in order, so the
	// earlier changes are on the disk, too.
	if err := syncPath(s.volumes, unix.Fsync); err != nil {
		return "", err
	}
	return filepath.Join(folder, dataFolder), nil
}

// ReplaceNamed calls `fill` with the path of an empty folder, which then replaces the data of a
// named volume. If the node does not have the volume, ReplaceNamed creates it. If the agent or the
// machine fails at any moment, the volume has either the old or the new data, completely. No
// container may use the volume: it would continue to use the old data.
func (s *Store) ReplaceNamed(v *warrenv1.Volume, fill func(dir string) error) error {
	return s.ReceiveNamed(v, func(dir string) ([]byte, error) { return nil, fill(dir) })
}

// replace implements ReplaceNamed for the folder `data` of an existing volume.
func (s *Store) replace(id, data string, fill func(dir string) error) error {
	dir, err := os.MkdirTemp(s.unfinished, id+"-")
	if err != nil {
		return err
	}
	fresh := filepath.Join(dir, newFolder)
	if err = os.Mkdir(fresh, 0o755); err == nil {
		err = fill(fresh)
	}
	if err == nil {
		err = SyncFiles(fresh)
	}
	if err == nil {
		err = swap(data, fresh, filepath.Join(dir, "old"))
	}
	s.mu.Lock()
	delete(s.sizes, id)
	s.mu.Unlock()
	if err != nil {
		return errors.Join(err, s.removeAll(dir))
	}
	s.discard(dir)
	return nil
}

// discard deletes replaced data in the background. Deleting millions of files takes minutes, and the
// volume's tasks must not wait for it. If the deletion fails or is interrupted, the next agent tries
// again.
func (s *Store) discard(dir string) { s.background.Go(func() { _ = s.removeAll(dir) }) }

// FillNamed fills a named volume if it is empty. It calls `fill` with the path of an empty folder.
// The volume receives the files, owner, mode and attributes of this folder. Other tasks may already
// use the volume.
func (s *Store) FillNamed(id string, fill func(dir string) error) error {
	unlock, err := s.lock(id)
	if err != nil {
		return err
	}
	defer unlock()
	data, ok := s.Named(id)
	if !ok {
		return fmt.Errorf("volume %s does not exist on this node", id)
	}
	if empty, err := IsEmpty(data); err != nil || !empty {
		return err
	}
	dir, err := os.MkdirTemp(s.unfinished, id+"-")
	if err != nil {
		return err
	}
	files, ready := filepath.Join(dir, imageFolder), filepath.Join(filepath.Dir(data), imageFolder)
	if err = os.Mkdir(files, 0o755); err == nil {
		err = fill(files)
	}
	if err == nil {
		err = SyncFiles(files)
	}
	if err == nil {
		// If the agent is killed after this rename, recoverData moves the remaining files when the
		// next agent starts.
		err = os.Rename(files, ready)
	}
	if err == nil {
		err = moveFiles(ready, data)
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// moveFiles moves all files from one folder to another, except files that already exist in the
// target folder. The target folder also gets the owner, mode and attributes of the first folder.
func moveFiles(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		_, err := os.Lstat(target)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = os.Rename(source, target)
		case err == nil:
			err = os.RemoveAll(source)
		}
		if err != nil {
			return err
		}
	}
	// The folder is empty now, so CopyDir copies only the folder's owner, mode and attributes.
	if err := copyfs.CopyDir(to, from, copyfs.WithAllowXAttrErrors()); err != nil {
		return err
	}
	return os.Remove(from)
}

// swap replaces a volume's data by the folder `fresh`, and moves the old data to the path `old`. If
// the agent is killed between the two renames, the next agent finds the new folder beside the old
// data, and recoverData completes the replacement.
func swap(data, fresh, old string) error {
	folder := filepath.Dir(data)
	ready := filepath.Join(folder, newFolder)
	if err := os.Rename(fresh, ready); err != nil {
		return err
	}
	if err := os.Rename(data, old); err != nil {
		return errors.Join(err, os.Rename(ready, fresh))
	}
	if err := os.Rename(ready, data); err != nil {
		return errors.Join(err, os.Rename(old, data), os.Rename(ready, fresh))
	}
	return syncPath(folder, unix.Fsync)
}

// recoverData completes or undoes a call of `swap` or moveFiles that was interrupted.
func recoverData(folder string) error {
	data, ready, image := filepath.Join(folder, dataFolder), filepath.Join(folder, newFolder), filepath.Join(folder, imageFolder)
	if _, err := os.Lstat(image); err == nil {
		return moveFiles(image, data)
	}
	if _, err := os.Lstat(ready); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := os.Lstat(data); errors.Is(err, fs.ErrNotExist) {
		return os.Rename(ready, data)
	}
	return os.RemoveAll(ready)
}

// DeleteNamed deletes a named volume with its data. It does nothing if the node does not have the
// volume. No container may use the volume.
func (s *Store) DeleteNamed(id string) error {
	return s.deleteNamed(id, func() bool { return true })
}

// deleteNamed locks a named volume and calls the function `wanted`. If the result is true,
// deleteNamed deletes the volume with its data.
func (s *Store) deleteNamed(id string, wanted func() bool) error {
	unlock, err := s.lock(id)
	if err != nil {
		return err
	}
	defer unlock()
	folder, v := s.find(id)
	if v == nil || !wanted() {
		return nil
	}
	// The disk may be full, so nothing is created here.
	dir := filepath.Join(s.unfinished, id+"-"+rand.Text())
	err = os.Rename(folder, dir)
	if errors.Is(err, unix.ENOSPC) && os.RemoveAll(filepath.Join(folder, dataFolder)) == nil { // even a rename can need space
		err = os.Rename(folder, dir)
	}
	if err == nil {
		// From now on, the volume does not exist any more. Record this first, because deleting many
		// files can take long.
		s.record(id, nil, "")
		if s.Deleted != nil {
			s.Deleted()
		}
		err = syncPath(s.volumes, unix.Fsync)
	}
	if err = errors.Join(err, os.RemoveAll(dir), s.removeStaging(v)); err != nil {
		return fmt.Errorf("delete volume %s: %w", id, err)
	}
	return nil
}

// lock waits until no other goroutine changes the volume. The caller must call unlock.
func (s *Store) lock(id string) (unlock func(), err error) {
	if !validName(id) || strings.Contains(id, "@") {
		return nil, fmt.Errorf("%q cannot be a volume's id", id)
	}
	s.mu.Lock()
	v := s.named[id]
	if v == nil {
		v = &named{}
		s.named[id] = v
	}
	s.mu.Unlock()
	v.changing.Lock()
	return v.changing.Unlock, nil
}

// record records that a volume exists in a folder, or that it does not exist if v is nil.
func (s *Store) record(id string, v *warrenv1.Volume, folder string) {
	written := isWritten(v, folder)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.named[id].written = written
	s.named[id].message, s.named[id].folder, s.named[id].damage = proto.CloneOf(v), folder, nil
	delete(s.sizes, id)
	s.announce()
}

// announce makes the channel of Changed readable.
func (s *Store) announce() {
	select {
	case s.changed <- struct{}{}:
	default: // already readable
	}
}

// Damage returns an error for users if a named volume is damaged. Its folder may then lack files.
func (s *Store) Damage(id string) error {
	_, damage := s.damaged(id)
	return damage
}

// damaged returns the folder of a damaged volume, and an error for users that says what is wrong.
// The error is nil if the volume is not damaged.
func (s *Store) damaged(id string) (folder string, damage error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.named[id]; v != nil && v.damage != nil {
		return v.folder, v.damage
	}
	return "", nil
}

// LogDamaged logs an error for each damaged volume that Open has found.
func (s *Store) LogDamaged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, v := range s.named {
		if v.damage != nil {
			s.Logger.Error("tasks cannot use a volume", "volume", v.message.GetSpec().GetName(), "id", id, "error", v.damage)
		}
	}
}

// findNamed reads which named volumes the node has. A damaged volume does not prevent the use of
// the others.
func (s *Store) findNamed() error {
	entries, err := os.ReadDir(s.volumes)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		at := strings.LastIndexByte(entry.Name(), '@')
		if at < 0 || !entry.IsDir() {
			continue // not ours
		}
		folder := filepath.Join(s.volumes, entry.Name())
		damage := recoverData(folder)
		if damage != nil {
			damage = fmt.Errorf("the volume's folder %s is damaged (%w): repair it and restart the agent, or replace the data with `warrenctl volume restore --replace`", folder, damage)
		}
		id := entry.Name()[at+1:]
		v := &warrenv1.Volume{}
		text, err := os.ReadFile(filepath.Join(folder, messageFile))
		if err != nil || protojson.Unmarshal(text, v) != nil || v.GetMeta().GetId() != id {
			// Get the most important fields from the name of the folder. The file with the message
			// may be empty after a power failure, because the agent does not wait until this file
			// is on the disk: that would delay the start of a task.
			name, err := url.PathUnescape(entry.Name()[:at])
			if err != nil {
				name = entry.Name()[:at]
			}
			v = &warrenv1.Volume{Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.VolumeSpec{Name: name}}
		}
		if s.named[id] != nil && entry.Name() != namedFolder(v) {
			continue // an administrator has copied the volume's folder
		}
		s.named[id] = &named{message: v, folder: folder, damage: damage, written: isWritten(v, folder)}
	}
	return nil
}

// namedFolder returns the name of a volume's folder: NAME@ID, with a shortened name if the whole is
// too long for a file's name.
func namedFolder(v *warrenv1.Volume) string {
	id := "@" + v.GetMeta().GetId()
	name := url.PathEscape(v.GetSpec().GetName())
	return name[:min(len(name), longestName-len(id))] + id
}

// SyncFiles writes all files of a new volume to the disk. An empty folder needs no call: the file
// system writes it together with the folder that will contain it.
func SyncFiles(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if _, err := d.Readdirnames(1); errors.Is(err, io.EOF) {
		return nil
	}
	// One call for the whole file system is much faster than one for each file.
	if err := unix.Syncfs(int(d.Fd())); err != nil {
		return fmt.Errorf("write the files of the volume to the disk: %w", err)
	}
	return nil
}

func syncPath(path string, sync func(fd int) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := sync(int(f.Fd())); err != nil {
		return &fs.PathError{Op: "sync", Path: path, Err: err}
	}
	return nil
}
