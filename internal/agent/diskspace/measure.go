package diskspace

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
)

// measure returns the disk space of everything below `root`, without the folders in the parameter
// `except`. It also returns the number of folders in `root` itself. Files may be created and
// deleted meanwhile; a missing file counts as 0.
func measure(ctx context.Context, root string, except ...string) (bytes uint64, folders uint32, err error) {
	err = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil {
			err = ctx.Err()
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case slices.Contains(except, path):
			return fs.SkipDir
		case path == root:
			return nil
		case filepath.Dir(path) == root && entry.IsDir():
			folders++
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if stat, is := info.Sys().(*syscall.Stat_t); is {
			bytes += uint64(stat.Blocks) * 512 // the unit of st_blocks on every file system
		}
		return nil
	})
	return bytes, folders, err
}
