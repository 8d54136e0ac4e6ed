package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
)

// attachLoop returns a new loop device for a file. The kernel removes it when its last user has
// closed it, so no crash can leave one behind.
func attachLoop(ctx context.Context, h host.Host, path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	// A loop device keeps the file open, and therefore holds this lock. So Flock waits until any
	// earlier loop device of the file is gone. Such a device may still be completing writes that
	// DRBD has abandoned.
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX); err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	control, err := openLoopControl(ctx, h)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	// The kernel falls back to buffered I/O if the disk's blocks are larger than 512 bytes. Flushes
	// still work, but write errors then appear only as failed flushes: see drbd.State.NoFlushes.
	config := unix.LoopConfig{Fd: uint32(file.Fd()), Size: 512}
	config.Info.Flags = unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO
	copy(config.Info.File_name[:unix.LO_NAME_SIZE-1], path)
	for range 100 { // another process may take the free device first
		var loop *os.File
		if loop, err = configureFreeLoop(h, control, &config); !errors.Is(err, unix.EBUSY) && !errors.Is(err, unix.ENXIO) {
			return loop, err
		}
	}
	return nil, err
}

func openLoopControl(ctx context.Context, h host.Host) (*os.File, error) {
	if control, err := os.OpenFile(h.Path("/dev/loop-control"), os.O_RDWR, 0); err == nil {
		return control, nil
	}
	if err := h.Run(ctx, "modprobe", "loop"); err != nil {
		return nil, err
	}
	return os.OpenFile(h.Path("/dev/loop-control"), os.O_RDWR, 0)
}

func configureFreeLoop(h host.Host, control *os.File, config *unix.LoopConfig) (*os.File, error) {
	number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, fmt.Errorf("find a free loop device: %w", err)
	}
	loop, err := os.OpenFile(h.Path("/dev", "loop"+strconv.Itoa(number)), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlLoopConfigure(int(loop.Fd()), config); err != nil {
		return nil, errors.Join(fmt.Errorf("configure %s: %w", loop.Name(), err), loop.Close())
	}
	return loop, nil
}

// resizeLoop gives a loop device the size of its file, which must be the one at `path`.
func resizeLoop(device, path string) error {
	loop, err := os.Open(device)
	if err != nil {
		return err
	}
	defer loop.Close()
	var stat unix.Stat_t
	info, err := unix.IoctlLoopGetStatus64(int(loop.Fd()))
	if err = errors.Join(err, unix.Stat(path, &stat)); err == nil && info.Inode != stat.Ino {
		err = errors.New("it belongs to another file")
	}
	if err == nil {
		err = unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_CAPACITY, 0)
	}
	if err != nil {
		return fmt.Errorf("resize %s: %w", device, err)
	}
	return nil
}
