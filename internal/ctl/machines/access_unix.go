//go:build unix

package machines

import (
	"io/fs"
	"syscall"
)

// access returns the user id of a file's owner, and whether all accounts can write to the file.
func access(info fs.FileInfo) (owner uint32, public bool) {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		owner = stat.Uid
	}
	return owner, info.Mode().Perm()&0o002 != 0
}
