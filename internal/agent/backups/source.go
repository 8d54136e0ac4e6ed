package backups

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
	"github.com/cuemby/warren/internal/texts"
)

// lostTimeout limits the wait for tasks that the managers have given up, but that still run.
const lostTimeout = 30 * time.Second

// Types of file systems that store nothing on a disk, and types to which other machines can write.
var (
	volatileTypes = strings.Fields(`binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs fusectl
		hugetlbfs mqueue nsfs proc pstore ramfs securityfs selinuxfs sysfs tmpfs tracefs`)
	remoteTypes = strings.Fields("9p afs beegfs ceph cifs fuse gfs2 gpfs lustre nfs nfs4 ocfs2 smb3 vboxsf virtiofs")
)

// literal turns a path into a pattern that matches only this path.
var literal = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)

// find sets the part's path, or leaves the part out.
func (p *part) find(ctx context.Context) (err error) {
	id := p.volumeID()
	if p.mirrored() {
		return nil // see withLeases
	}
	if id == "" {
		return p.findNodePath(p.GetData().GetNodePath())
	}
	dir, exists := p.Volumes.Named(id)
	if p.Mirrors.Converted(id) {
		return errors.New("it has become a mirrored volume: try again")
	}
	if !exists {
		return volumes.ErrMissing
	}
	ctx, cancel := context.WithTimeoutCause(ctx, lostTimeout, errors.New("a lost task on the node still uses it: try again"))
	defer cancel()
	if err := p.AwaitLostUsers(ctx, id); err != nil {
		return err
	}
	if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) && p.purpose.GetBeforeRestore() && p.Volumes.NodePath(id) != "" {
		return p.findNodePath(dir) // records it as absent
	}
	if p.unchanged, err = p.Volumes.WatchNamed(id); err != nil {
		return err
	}
	if p.Volumes.NodePath(id) != "" {
		return p.findNodePath(dir)
	}
	p.path = nodefolder.Resolve(dir)
	return nil
}

func (p *part) findNodePath(path string) error {
	unmounted, err := p.Volumes.Disks.Unmounted(path)
	if err != nil {
		return err
	}
	if at := unmounted[path]; at != "" {
		return fmt.Errorf("the file system at %s is not mounted: mount it", at)
	}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	p.path, p.skip = nodefolder.Resolve(path), []string{"/" + nodefolder.StagedPrefix + "*"}
	around := &mountinfo.Info{}
	var inner []string
	for _, m := range mounts {
		if rest, inside := strings.CutPrefix(m.Mountpoint, p.path+"/"); inside {
			p.skip, inner = append(p.skip, "/"+literal.Replace(rest)), append(inner, m.Mountpoint)
		} else if strings.HasPrefix(p.path+"/", strings.TrimSuffix(m.Mountpoint, "/")+"/") && len(m.Mountpoint) >= len(around.Mountpoint) {
			around = m
		}
	}
	kind, _, _ := strings.Cut(around.FSType, ".") // such as fuse.sshfs
	info, err := os.Lstat(p.path)
	switch {
	case slices.Contains(volatileTypes, kind):
		p.warn("it is not on a disk, but in a file system of the type " + kind)
	case p.Volumes.CheckHidden(p.path) != nil:
		p.warn("it overlaps with a folder of Warren or containerd")
	case slices.Contains(remoteTypes, kind) && p.GetMethod() == methodAny:
		p.warn("other machines may write to its file system (" + around.FSType + "): back it up on its server, " +
			"or mark it with `x-warren: {backup: files}`")
	case errors.Is(err, os.ErrNotExist) && p.purpose.GetBeforeRestore():
		p.result.Absent = true
		p.warn("it does not exist") // the restore is the remedy, and replaces nothing
	case err != nil:
		return fmt.Errorf("%w: restore the data, or mark the mount with `x-warren: {backup: none}`", err)
	case !info.IsDir() && !info.Mode().IsRegular():
		p.warn("it is a socket, a device or a pipe")
	default:
		p.result.File = !info.IsDir()
		p.warn(texts.WithPrefix("other file systems in it are left out: ", texts.Shorten(strings.Join(inner, ", "), 300)))
		return nil
	}
	p.result.Method = methodNone
	return nil
}
