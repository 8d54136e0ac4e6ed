package backups

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/volumes"
)

const (
	// The folder of a volume's copy has one of these prefixes, and the volume's id.
	volumePrefix, mirrorPrefix = "volume-", "mirror-"
	// The modification time of expiryFile says until when a copy is kept.
	expiryFile = "expiry"
	// copyTimeout limits the wait for a copy. Backups of two stacks that share folders on two nodes
	// could otherwise wait for each other.
	copyTimeout = 10 * time.Minute
)

// Copies has the local copies from which restic reads. One backup at a time uses a copy.
type Copies struct {
	dir     string
	volumes *volumes.Store
	mirrors Mirrors
	due     chan struct{}
	locks   sync.Map // by name: a channel that is closed when the copy is unlocked
}

// NewCopies returns the copies in a folder. The caller must call Run.
func NewCopies(dir string, store *volumes.Store, mirrors Mirrors) *Copies {
	return &Copies{dir: dir, volumes: store, mirrors: mirrors, due: make(chan struct{}, 1)}
}

// tryLock returns either a function that unlocks a copy, or a channel to wait for.
func (c *Copies) tryLock(name string) (unlock func(), unlocked chan struct{}) {
	mine := make(chan struct{})
	if other, locked := c.locks.LoadOrStore(name, mine); locked {
		unlocked, _ = other.(chan struct{})
		return nil, unlocked
	}
	return func() {
		c.locks.Delete(name)
		close(mine)
	}, nil
}

// lock reserves a copy and creates its folder. It is kept for at least `keep` after its release.
func (c *Copies) lock(ctx context.Context, name string, keep, patience time.Duration) (release func() error, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, errors.New("another backup still uses its local copy: try again later"))
	defer cancel()
	unlock, unlocked := c.tryLock(name)
	for ; unlock == nil; unlock, unlocked = c.tryLock(name) {
		select {
		case <-unlocked:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	file := filepath.Join(c.dir, name, expiryFile)
	extend := func() error {
		if expiry, until := c.expiry(name), time.Now().Add(keep); !expiry.IsZero() && expiry.Before(until) {
			return os.Chtimes(file, until, until)
		}
		return nil
	}
	if c.expiry(name).IsZero() {
		err = cmp.Or(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600))
	}
	if err = cmp.Or(err, extend()); err != nil {
		unlock()
		return nil, err
	}
	return func() error {
		defer c.Recheck()
		defer unlock()
		return extend()
	}, nil
}

func (c *Copies) expiry(name string) time.Time {
	if info, err := os.Stat(filepath.Join(c.dir, name, expiryFile)); err == nil {
		return info.ModTime()
	}
	return time.Time{}
}

// expire marks a locked copy as expired, so that Run deletes the copy after its release.
func (c *Copies) expire(name string) { _ = os.Remove(filepath.Join(c.dir, name, expiryFile)) }

// Recheck must be called after the deletion of a volume. It does not block.
func (c *Copies) Recheck() {
	select {
	case c.due <- struct{}{}:
	default: // already readable
	}
}

// Run deletes copies that have expired, or whose volume has left the node, until ctx ends.
func (c *Copies) Run(ctx context.Context) {
	for ctx.Err() == nil {
		next := time.Hour // the clock can jump, and a deletion can fail
		var mirrorsChanged <-chan struct{}
		entries, _ := os.ReadDir(c.dir) // it is missing before the first backup
		for _, entry := range entries {
			name, exists := entry.Name(), true
			if id, is := strings.CutPrefix(name, volumePrefix); is {
				_, exists = c.volumes.Named(id)
			} else if id, is := strings.CutPrefix(name, mirrorPrefix); is {
				absent, changed := c.mirrors.Absent(id)
				exists, mirrorsChanged = !absent, cmp.Or(mirrorsChanged, changed)
			}
			if left := time.Until(c.expiry(name)); exists && left > 0 {
				next = min(next, left)
			} else if unlock, _ := c.tryLock(name); unlock != nil {
				go c.remove(name, unlock) // it can take minutes, and the next agent can continue
			}
		}
		select {
		case <-c.due:
		case <-mirrorsChanged:
		case <-time.After(next):
		case <-ctx.Done():
		}
	}
}

func (c *Copies) remove(name string, unlock func()) {
	defer unlock()
	c.expire(name)
	if err := os.RemoveAll(filepath.Join(c.dir, name)); err != nil {
		c.volumes.Logger.Warn("cannot delete a local copy that backups no longer need", "error", err)
	}
}
