package restores

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/backups/resticunit"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkKeptFree returns an error if the disk has less than KeepFreeBytes free. The copy of a stack
// must leave this space for backups and restores of the original stack.
func (t *target) checkKeptFree(p *warrenv1.StageRestorePurpose) error {
	var disk unix.Statfs_t
	if p.GetKeepFreeBytes() > 0 && unix.Statfs(t.Dir, &disk) == nil && int64(disk.Bavail)*disk.Bsize < p.GetKeepFreeBytes() {
		return fmt.Errorf("there is no room for the copy, which must leave %s for backups and restores of the original: free some space",
			units.BytesSize(float64(p.GetKeepFreeBytes())))
	}
	return nil
}

// wrapFile moves the staged data into a new folder if the data is a single file. The copy of a
// stack stores a bind-mounted file in a volume, and a volume must be a folder.
func (t *target) wrapFile(folder *warrenv1.VolumeFolder) error {
	data, aside := filepath.Join(t.Files(), resticunit.Data), filepath.Join(t.Files(), "file")
	if info, _ := os.Lstat(data); !folder.GetFile() || t.AtNodePath || info == nil || !info.Mode().IsRegular() {
		return nil
	}
	if err := cmp.Or(os.Rename(data, aside), os.Mkdir(data, 0o755)); err != nil {
		return err
	}
	return os.Rename(aside, filepath.Join(data, filepath.Base(folder.GetPath())))
}
