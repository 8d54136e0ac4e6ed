//go:build unix

package filecopy

import (
	"archive/tar"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// openFlags are the flags for opening a file that a program may replace at this moment. Without
// O_NONBLOCK, opening a pipe could block forever.
const openFlags = unix.O_NOFOLLOW | unix.O_NONBLOCK

// stateOf returns the state of a file. The parameter `info` must come from the package os.
func stateOf(info fs.FileInfo) fileState {
	state, _ := info.Sys().(*syscall.Stat_t)
	return fileState{
		inode:     inode{uint64(state.Dev), state.Ino}, //nolint:unconvert // the type of Dev depends on the system
		links:     uint64(state.Nlink),                 //nolint:unconvert // and so does that of Nlink
		diskBytes: state.Blocks * 512,
	}
}

// addXattrs adds the extended attributes of a file to its entry.
func addXattrs(h *tar.Header, file *os.File) error {
	fd := int(file.Fd())
	list, err := readXattr(func(b []byte) (int, error) { return unix.Flistxattr(fd, b) })
	if err != nil {
		return err
	}
	for key := range strings.SplitSeq(string(list), "\x00") {
		if !isPortable(key) {
			continue
		}
		value, err := readXattr(func(b []byte) (int, error) { return unix.Fgetxattr(fd, key, b) })
		if err != nil {
			return err
		}
		if h.PAXRecords == nil {
			h.PAXRecords = map[string]string{}
		}
		h.PAXRecords[XattrPrefix+EncodeXattr.Replace(key)] = string(value)
	}
	return nil
}

// readXattr calls read with a buffer that is large enough. It returns nothing if the file system has
// no attributes.
func readXattr(read func([]byte) (int, error)) ([]byte, error) {
	for {
		size, err := read(nil)
		if size <= 0 || err != nil {
			if errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.ENODATA) {
				err = nil
			}
			return nil, err
		}
		value := make([]byte, size)
		if size, err = read(value); !errors.Is(err, unix.ERANGE) { // else it has grown meanwhile
			return value[:max(size, 0)], err
		}
	}
}

// setXattr sets an extended attribute, if the file system has attributes.
func setXattr(file *os.File, key, value string) error {
	err := unix.Fsetxattr(int(file.Fd()), key, []byte(value), 0)
	if errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	return err
}

// dataParts returns the parts of a file between its holes.
func dataParts(file *os.File, size int64) (parts, error) {
	var found parts
	for at := int64(0); at < size; {
		data, err := NextData(file, at, size)
		if err != nil {
			return nil, err
		}
		if data == size {
			break
		}
		hole, err := file.Seek(data, unix.SEEK_HOLE)
		if err != nil {
			return nil, err
		}
		hole = min(hole, size)
		found = append(found, part{data, hole - data})
		at = hole
	}
	return found.readable(), nil
}

// NextData returns the position of the next data at or after an offset. It returns `size` if there
// is no more data.
func NextData(file *os.File, at, size int64) (int64, error) {
	data, err := file.Seek(at, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return size, nil
	}
	return min(data, size), err
}
