package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/continuity"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The data of some volumes is at a path of the node (VolumeFolder.node_path). Their folder NAME@ID has no
// subfolder `data`. So an agent of an earlier version, which does not know the path, starts no task with
// such a volume. Deleting the volume deletes only the folder NAME@ID.

// placeFile is in the folder NAME@ID of such a volume, and contains a `place`.
const placeFile = "place.json"

// place describes where tasks have found their data.
type place struct {
	// MountPoint belongs to the file system of the data, which someone may have mounted by hand.
	MountPoint string
	// Subpaths were mounted by tasks, so they are not created again.
	Subpaths []string
}

// MissingFolderError means that a task must wait for a folder of the node.
type MissingFolderError struct {
	Path string
	// MountPoint is set if the folder's file system is not mounted.
	MountPoint string
}

// Reason returns the error as a reason.
func (e *MissingFolderError) Reason() *warrenv1.Reason {
	return &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_FOLDER_MISSING,
		Details: &warrenv1.Reason_Start{Start: &warrenv1.StartReason{MountSource: reason.Clip(e.Path), MountPoint: reason.Clip(e.MountPoint)}},
	}
}

func (e *MissingFolderError) Error() string { return reason.Text(e.Reason()) }

// FindPaths reports which paths of the node are missing, which have files, and which are on a disk that
// is not mounted.
func (s *Store) FindPaths(ctx context.Context, paths []string) (*warrenv1.MissingPaths, error) {
	return abandoning(ctx, func() (*warrenv1.MissingPaths, error) {
		unmounted, err := s.Disks.Unmounted(paths...)
		if err != nil {
			return nil, err
		}
		found := &warrenv1.MissingPaths{Unmounted: map[string]string{}}
		for _, path := range paths {
			if at := unmounted[path]; at != "" {
				found.Unmounted[path] = reason.Clip(at)
			}
			if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
				found.Paths = append(found.Paths, path)
			} else if occupied, err := nodefolder.Occupied(path); occupied || err != nil {
				found.Occupied = append(found.Occupied, path)
			}
		}
		return found, nil
	})
}

// NodePath returns the path of the node at which the data of a volume is. It returns "" if the data is in
// the agent's own folder.
func (s *Store) NodePath(id string) string {
	_, v := s.find(id)
	return v.GetSpec().GetFolder().GetNodePath()
}

// checkPath returns an error if the data of a volume must not be at a path now.
func (s *Store) checkPath(path string) error {
	unmounted, err := s.Disks.Unmounted(path)
	if err != nil {
		return err
	}
	if at := unmounted[path]; at != "" {
		return &MissingFolderError{Path: path, MountPoint: at}
	}
	return s.CheckHidden(path)
}

// CheckHidden returns an error if a path is in a hidden folder, or contains one. Backups and restores
// would otherwise reach the keys of the node.
func (s *Store) CheckHidden(path string) error {
	resolved := strings.TrimSuffix(nodefolder.Resolve(path), "/") + "/"
	for _, hidden := range s.Hidden {
		if other := nodefolder.Resolve(hidden) + "/"; strings.HasPrefix(resolved, other) || strings.HasPrefix(other, resolved) {
			return fmt.Errorf("%s overlaps with %s, which belongs to Warren or containerd: choose another folder", path, hidden)
		}
	}
	return nil
}

// checkData returns an error unless the data of an existing volume is at its path.
func (s *Store) checkData(folder, path, subpath string) (place, error) {
	var known place
	if text, err := os.ReadFile(filepath.Join(folder, placeFile)); err == nil {
		_ = json.Unmarshal(text, &known) // the other checks remain
	}
	if err := s.checkPath(path); err != nil {
		return known, err
	}
	now, err := nodefolder.MountPoint(path)
	if err != nil {
		return known, err
	}
	// If the folder has files, a user has put them on another file system.
	unmounted := known.MountPoint != now && strings.HasPrefix(known.MountPoint, strings.TrimSuffix(now, "/")+"/")
	if occupied, err := nodefolder.Occupied(path); unmounted && !occupied && err == nil {
		return known, &MissingFolderError{Path: path, MountPoint: known.MountPoint}
	}
	if slices.Contains(known.Subpaths, subpath) {
		path = filepath.Join(path, subpath)
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return known, &MissingFolderError{Path: path}
	}
	return known, nil
}

// CheckFolder returns a MissingFolderError if OpenFolder would. It creates nothing.
func (s *Store) CheckFolder(ctx context.Context, v *warrenv1.Volume, subpath string) error {
	_, err := abandoning(ctx, func() (_ place, err error) {
		folder, stored := s.find(v.GetMeta().GetId())
		switch path := cmp.Or(stored, v).GetSpec().GetFolder().GetNodePath(); {
		case path == "":
			return place{}, nil
		case stored == nil:
			return place{}, s.checkPath(path)
		default:
			return s.checkData(folder, path, subpath)
		}
	})
	return err
}

// WatchNamed returns an error for users if a named volume is damaged or lacks its data. Otherwise it returns
// a function that fails if the volume has been restored or deleted since. Without this check, a backup or
// a move would go on reading files that are being deleted, and the result would be an empty volume.
func (s *Store) WatchNamed(id string) (unchanged func() error, err error) {
	restores := s.countRestores(id, 0)
	if err := s.checkReadable(id); err != nil {
		return nil, err
	}
	dir, _ := s.Named(id)
	before, err := os.Stat(dir)
	return func() error {
		if now, err := os.Stat(dir); err != nil || !os.SameFile(before, now) || s.countRestores(id, 0) != restores {
			return errReplaced
		}
		return nil
	}, err
}

// countRestores adds a number to named.restores, and returns the sum.
func (s *Store) countRestores(id string, more int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.named[id]
	if v == nil {
		return 0
	}
	v.restores += more
	return v.restores
}

func (s *Store) checkReadable(id string) error {
	folder, v := s.find(id)
	path := v.GetSpec().GetFolder().GetNodePath()
	if path == "" {
		return s.Damage(id)
	}
	unlock, err := s.lock(id)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := s.checkData(folder, path, ""); err != nil {
		return err
	}
	return nodefolder.Recover(path)
}

// openNodeFolder implements OpenFolder for a volume whose data is at a path of the node.
func (s *Store) openNodeFolder(v *warrenv1.Volume, subpath string) (string, error) {
	id := v.GetMeta().GetId()
	if _, stored := s.find(id); stored == nil {
		if err := s.createNodeFolder(v); err != nil {
			return "", err
		}
	}
	folder, stored := s.find(id)
	path := stored.GetSpec().GetFolder().GetNodePath()
	// An interrupted restore may have left a subpath in another folder.
	if err := s.checkPath(path); err != nil {
		return "", err
	}
	if err := nodefolder.Recover(path); err != nil {
		return "", err
	}
	known, err := s.checkData(folder, path, subpath)
	if err != nil {
		return "", err
	}
	if subpath != "" {
		if err := s.checkPath(filepath.Join(path, subpath)); err != nil {
			return "", err
		}
	}
	if err := createSubpath(path, subpath, false); err != nil {
		return "", err
	}
	return path, recordPlace(folder, path, subpath, known)
}

func (s *Store) createNodeFolder(v *warrenv1.Volume) error {
	path := v.GetSpec().GetFolder().GetNodePath()
	if err := s.checkPath(path); err != nil {
		return err
	}
	// The managers may know that the node had the data, although the agent's own folder was lost.
	if _, err := s.CheckNamed(v.GetMeta().GetId()); err != nil {
		if _, err := os.Stat(path); err != nil {
			return &MissingFolderError{Path: path}
		}
	}
	if _, err := nodefolder.Create(path); err != nil {
		return fmt.Errorf("create the folder %s: %w", path, err)
	}
	return s.register(v)
}

// register creates the folder NAME@ID for a volume whose data is at a path of the node.
func (s *Store) register(v *warrenv1.Volume) error {
	_, err := s.create(v, func(string) error { return nil })
	return err
}

// recordPlace updates the placeFile of a volume.
func recordPlace(folder, path, subpath string, known place) error {
	at, err := nodefolder.MountPoint(path)
	isNew := subpath != "" && !slices.Contains(known.Subpaths, subpath)
	if err != nil || at == known.MountPoint && !isNew {
		return err
	}
	if known.MountPoint = at; isNew {
		known.Subpaths = append(known.Subpaths, subpath)
	}
	text, err := json.Marshal(known)
	if err != nil {
		return err
	}
	return continuity.AtomicWriteFile(filepath.Join(folder, placeFile), text, 0o600)
}

// receiveNodeFolder implements ReceiveNamed for a volume whose data is at a path of the node. It replaces
// files only if they are this volume's data.
func (s *Store) receiveNodeFolder(v *warrenv1.Volume, fill func(dir string) error) error {
	id := v.GetMeta().GetId()
	_, stored := s.find(id)
	path := cmp.Or(stored, v).GetSpec().GetFolder().GetNodePath()
	if err := s.checkPath(path); err != nil {
		return err
	}
	if err := s.checkNoInnerVolume(id, path); err != nil {
		return err
	}
	s.countRestores(id, 1)
	if err := nodefolder.Receive(path, stored != nil, fill); err != nil {
		return err
	}
	if stored == nil {
		if err := s.register(v); err != nil {
			return err
		}
	}
	s.mu.Lock()
	delete(s.sizes, id)
	s.mu.Unlock()
	folder, _ := s.find(id)
	return recordPlace(folder, path, "", place{})
}

// checkNoInnerVolume returns an error if a folder is, or contains, the folder of another volume. A
// restore would delete the data of that volume while its tasks may still run.
func (s *Store) checkNoInnerVolume(id, path string) error {
	outer := nodefolder.Resolve(path) + "/"
	for _, other := range s.ListNamed() {
		at := other.GetSpec().GetFolder().GetNodePath()
		if at == "" || other.GetMeta().GetId() == id {
			continue
		}
		// Do not resolve the other path: its file server may hang.
		if strings.HasPrefix(at+"/", outer) || strings.HasPrefix(at+"/", path+"/") {
			return fmt.Errorf("%s contains %s, the data of volume %s: remove the services of that volume and delete it, "+
				"which keeps its files", path, at, other.GetSpec().GetName())
		}
	}
	return nil
}

var errReplaced = errors.New("the volume was replaced or deleted while its files were read: try again")
