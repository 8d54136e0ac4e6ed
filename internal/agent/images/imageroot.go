package images

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"
)

// With these flags, unmount(2) returns at once, even while files are open.
const detach = unix.MNT_DETACH | unix.UMOUNT_NOFOLLOW

// WithFiles mounts an image's files read-only, calls `read` with the path of the mount, and
// unmounts them.
func (s *Store) WithFiles(ctx context.Context, config *Config, id string, read func(root string) error) error {
	// The lease protects the view, which is a read-only snapshot of the image, from containerd's
	// garbage collector. If the agent crashes, the garbage collector removes the view after the
	// lease has ended.
	ctx, done, err := s.withLease(ctx)
	if err != nil {
		return err
	}
	defer done()
	snapshotter := s.client.SnapshotService(s.options.Snapshotter)
	key := id + "-view"
	view, err := snapshotter.View(ctx, key, config.ChainID)
	if errdefs.IsAlreadyExists(err) {
		view, err = snapshotter.Mounts(ctx, key)
	}
	if err != nil {
		return fmt.Errorf("read the files of the image: %w", err)
	}
	err = s.withMounted(view, id, read)
	if removeErr := snapshotter.Remove(ctx, key); removeErr != nil {
		s.logger.Debug("a view of an image was left to the garbage collector", "error", removeErr)
	}
	return err
}

// withMounted mounts a view of an image, calls `read` with the path of the mount, and unmounts the
// view. The mount point is in imageRoots. So if this process is killed, unmountImages of the next
// agent finds the mount. withMounted does not use the temporary mounts of containerd's library,
// because the folder for their mount points is one setting for the whole process.
func (s *Store) withMounted(view []mount.Mount, id string, read func(root string) error) (err error) {
	root := filepath.Join(s.imageRoots(), id)
	if err := os.MkdirAll(root, 0o700); err != nil {
		return fmt.Errorf("read the files of the image: %w", err)
	}
	defer func() {
		if unmountErr := unmountImage(root); err == nil {
			err = unmountErr
		}
	}()
	if err := mount.All(view, root); err != nil {
		return fmt.Errorf("read the files of the image: mount the image at %s: %w", root, err)
	}
	return read(root)
}

// imageRoots returns the folder with the mount points of images.
func (s *Store) imageRoots() string { return filepath.Join(s.options.StateDir, "images") }

// unmountImages unmounts the images that a killed agent has left mounted.
func (s *Store) unmountImages() error {
	left, err := os.ReadDir(s.imageRoots())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, entry := range left {
		err = errors.Join(err, unmountImage(filepath.Join(s.imageRoots(), entry.Name())))
	}
	return err
}

// unmountImage unmounts everything at the path `root`, and removes the folder at this path, which
// must be empty then. It never deletes files in this folder: if the image were still mounted, they
// would be the image's own files.
func unmountImage(root string) error {
	if err := mount.UnmountAll(root, detach); err != nil {
		return fmt.Errorf("unmount image at %s: %w", root, err)
	}
	if err := os.Remove(root); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the image's mount point: %w", err)
	}
	return nil
}
