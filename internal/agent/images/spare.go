package images

import (
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// spareBytes is the size of the spare room. A removal changes only a few pages of containerd's databases.
const spareBytes = 4 << 20

// spareRoom is space and an inode that the agent reserves on containerd's disk. containerd writes to its
// databases before it deletes anything, which can fail on a full disk. The room is a file without a
// name, so it disappears with the agent's process. The zero value holds no room.
type spareRoom struct {
	mu   sync.Mutex
	file *os.File
}

// take reserves the room in a folder, unless it is reserved already, or the disk is almost full. After
// an error, there is no room until the next call.
func (s *spareRoom) take(folder string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var fs unix.Statfs_t
	if s.file != nil || unix.Statfs(folder, &fs) != nil || hasLess(&fs, 4*spareBytes) {
		return
	}
	file, err := os.CreateTemp(folder, "warren-spare-")
	if err != nil {
		return
	}
	if os.Remove(file.Name()) != nil || unix.Fallocate(int(file.Fd()), 0, 0, spareBytes) != nil {
		file.Close()
		return
	}
	s.file = file
}

// releaseIfFull frees the room if the disk is full. Call it before a removal.
func (s *spareRoom) releaseIfFull() {
	s.releaseIf(func(file *os.File) bool {
		var fs unix.Statfs_t
		return unix.Fstatfs(int(file.Fd()), &fs) == nil && hasLess(&fs, spareBytes)
	})
}

// release frees the room.
func (s *spareRoom) release() { s.releaseIf(func(*os.File) bool { return true }) }

func (s *spareRoom) releaseIf(needed func(*os.File) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file != nil && needed(s.file) {
		s.file.Close()
		s.file = nil
	}
}

// hasLess reports whether a file system has less free space than this, or no free inode.
func hasLess(fs *unix.Statfs_t, bytes uint64) bool {
	return fs.Bavail*uint64(fs.Bsize) < bytes || fs.Files > 0 && fs.Ffree == 0
}
