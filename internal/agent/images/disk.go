package images

import (
	"context"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/workload"
)

// disk is the file system with the unpacked images and the containers. Its sizes are 0 if they are
// not known.
type disk struct {
	folder      string   // containerd's folder on this disk
	roots       []string // the folders of the layers as they were downloaded, and of the unpacked ones
	total, free uint64
	// hasContent is true if the disk also contains the layers as they were downloaded.
	hasContent bool
}

// findDisk asks containerd where its data is.
func (s *Store) findDisk(ctx context.Context) (found disk, err error) {
	plugins, err := s.client.IntrospectionService().Plugins(ctx, "type=="+contentType, "type==io.containerd.snapshotter.v1,id=="+s.options.Snapshotter)
	if err != nil {
		return found, fmt.Errorf("find the disk that has containerd's data: %w", err)
	}
	var devices [2]uint64
	for _, plugin := range plugins.GetPlugins() {
		root := plugin.GetExports()["root"]
		var file unix.Stat_t
		var fs unix.Statfs_t
		if root == "" || unix.Stat(root, &file) != nil || unix.Statfs(root, &fs) != nil {
			continue
		}
		found.roots = append(found.roots, root)
		if plugin.GetType() == contentType {
			devices[0] = file.Dev
			continue
		}
		devices[1] = file.Dev
		found.folder = filepath.Dir(root)
		found.total, found.free = workload.DiskSpace(&fs)
	}
	found.hasContent = devices[0] == devices[1]
	return found, nil
}

// Disk returns the size and the free space, in bytes, of the file system with images and
// containers.
func (s *Store) Disk(ctx context.Context) (total, free uint64, err error) {
	var found disk
	err = s.client.Do(ctx, func(ctx context.Context) (err error) {
		found, err = s.findDisk(ctx)
		return err
	})
	return found.total, found.free, err
}

// InspectDisk returns the size, the free space and the folders of containerd's disk. It also reserves
// the spare room on this disk.
func (s *Store) InspectDisk(ctx context.Context) (workload.Engine, error) {
	disk, err := s.findDisk(ctx)
	s.diskFolder.Store(&disk.folder)
	s.spare.take(disk.folder)
	return workload.Engine{DiskBytes: disk.total, DiskFreeBytes: disk.free, Folders: disk.roots}, err
}

// Folder returns containerd's folder on the disk of images and containers. It returns an empty string
// until InspectDisk has found the folder.
func (s *Store) Folder() string {
	if folder := s.diskFolder.Load(); folder != nil {
		return *folder
	}
	return ""
}

// PrepareRemoval releases the spare room if the disk is full, so that containerd can write the removal
// of a container to its database.
func (s *Store) PrepareRemoval() { s.spare.releaseIfFull() }
