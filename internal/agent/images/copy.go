package images

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/distribution/reference"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// errNeeded ends the transfer of a copy, because a task needs the image now. The task's pull continues
// with what has arrived.
var errNeeded = errors.New("a task needs the image")

// runningCopies contains the transfers of images that no task needs, by the images' names.
type runningCopies struct {
	mu   sync.Mutex
	stop map[string]context.CancelCauseFunc
	// left contains functions that remove what canceled transfers have received.
	left map[string]func()
}

// leave keeps what a canceled transfer has received until release is called.
func (c *runningCopies) leave(name string, remove func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == nil {
		c.left = map[string]func(){}
	}
	c.left[name] = remove
}

// release removes what a canceled transfer has left, after the task's pull has used it.
func (c *runningCopies) release(name string) {
	c.mu.Lock()
	remove := c.left[name]
	delete(c.left, name)
	c.mu.Unlock()
	if remove != nil {
		remove()
	}
}

func (c *runningCopies) start(name string, stop context.CancelCauseFunc) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stop == nil {
		c.stop = map[string]context.CancelCauseFunc{}
	}
	c.stop[name] = stop
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.stop, name)
		stop(nil)
	}
}

// cancel ends the transfer of a copy, if there is one.
func (c *runningCopies) cancel(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if stop := c.stop[name]; stop != nil {
		stop(errNeeded)
	}
}

// AwaitPulls waits until no image is being pulled, or until ctx ends. Copies do not count.
func (s *Store) AwaitPulls(ctx context.Context) { s.pulls.Wait(ctx) }

// Copy gets an image that no task needs: all its blobs, or only those for the platform of the node. The
// name must contain the digest. Copy does not unpack the layers. It fails if a task needs the image in the
// meantime.
func (s *Store) Copy(ctx context.Context, image string, whole bool) error {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return fmt.Errorf("copy image %q: %w", image, err)
	}
	name := named.String()
	unlock, err := s.cache.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	ctx, stop := context.WithCancelCause(ctx)
	defer s.copies.start(name, stop)()
	err = s.client.Do(ctx, func(ctx context.Context) error {
		_, err := s.pull(ctx, named, func(string) {}, transferKind{copy: true, whole: whole, tag: tagOf(image)})
		if err == nil {
			return nil
		}
		if _, missing := s.client.ImageService().Get(context.WithoutCancel(ctx), name); missing == nil {
			// The task found the image, so no pull follows that would use what has arrived and release it.
			s.copies.release(name)
		}
		return err
	})
	if errors.Is(context.Cause(ctx), errNeeded) {
		return errNeeded
	}
	if err != nil {
		return pullFailed(named, err)
	}
	return nil
}

// CheckRoom returns an error if less than the given part of the disk would be free after an image with
// this compressed size was stored.
func (s *Store) CheckRoom(ctx context.Context, size uint64, free float64) error {
	return s.client.Do(ctx, func(ctx context.Context) error {
		disk, err := s.findDisk(ctx)
		if err != nil {
			return err
		}
		reserved := uint64(free * float64(disk.total))
		if disk.total == 0 || disk.free >= size+reserved {
			return nil
		}
		return &reason.Error{Reason: &warrenv1.Reason{
			Code: warrenv1.ReasonCode_REASON_CODE_DISK_FULL,
			Details: &warrenv1.Reason_Disk{Disk: &warrenv1.DiskReason{
				Folder: disk.folder, NeededBytes: size + reserved, ReservedBytes: reserved, FreeBytes: disk.free,
			}},
		}}
	})
}
