package runtime

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/workload"
)

// Info returns the versions of containerd and runc, and the size of their disk.
func (r *Runtime) Info(ctx context.Context) (workload.Engine, error) {
	info := workload.Engine{RuncVersion: runcVersion(ctx)}
	err := r.do(ctx, func(ctx context.Context) error {
		version, err := r.client.Version(ctx)
		if err != nil {
			return err
		}
		info.ContainerdVersion = version.Version
		disk, err := r.findDisk(ctx)
		info.DiskBytes, info.DiskFreeBytes = disk.total, disk.free
		info.Folders = disk.roots
		r.diskFolder.Store(&disk.folder)
		r.spare.take(disk.folder)
		return err
	})
	if err != nil {
		return workload.Engine{}, fmt.Errorf("read the version and the settings of containerd: %w", err)
	}
	return info, nil
}

// Ping returns an error if containerd does not answer before ctx ends.
func (r *Runtime) Ping(ctx context.Context) error {
	_, err := r.client.Version(r.context(ctx))
	return err
}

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
func (r *Runtime) findDisk(ctx context.Context) (found disk, err error) {
	plugins, err := r.client.IntrospectionService().Plugins(ctx, "type=="+contentType, "type==io.containerd.snapshotter.v1,id=="+r.options.Snapshotter)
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
		found.folder, found.total, found.free = filepath.Dir(root), fs.Blocks*uint64(fs.Bsize), fs.Bavail*uint64(fs.Bsize)
	}
	found.hasContent = devices[0] == devices[1]
	return found, nil
}

// runcVersion returns the version that the binary prints, because no API has it.
func runcVersion(ctx context.Context) string {
	output, err := exec.CommandContext(ctx, "runc", "--version").Output()
	if err != nil {
		return ""
	}
	first, _, _ := strings.Cut(string(output), "\n")
	return strings.TrimSpace(strings.TrimPrefix(first, "runc version "))
}
