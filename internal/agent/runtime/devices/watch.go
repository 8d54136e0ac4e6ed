package devices

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/fsnotify/fsnotify"
)

// settle is how long Watch waits after a change before it calls `changed`, because a tool may write
// a file in several steps.
const settle = 200 * time.Millisecond

// Watch calls `changed` once at the start, and after each change of the CDI files, until ctx ends.
func (d *Devices) Watch(ctx context.Context, changed func()) error {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch the CDI files: %w", err)
	}
	defer watcher.Close()
	if err := d.add(watcher); err != nil {
		return err
	}
	settled := time.NewTimer(settle) // the files may have changed before the watch began
	defer settled.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-settled.C:
			changed()
		case event := <-watcher.Events:
			if !d.concerns(event) {
				continue
			}
			if err := d.add(watcher); err != nil {
				return err
			}
			settled.Reset(settle)
		case err := <-watcher.Errors:
			if !errors.Is(err, fsnotify.ErrEventOverflow) {
				return fmt.Errorf("watch the CDI files: %w", err)
			}
			settled.Reset(settle)
		}
	}
}

// concerns reports whether an event is about one of the folders or its files. The watcher also
// reports other events, because it watches the parents of missing folders.
func (d *Devices) concerns(event fsnotify.Event) bool {
	return event.Op != fsnotify.Chmod && (slices.Contains(d.dirs, event.Name) || slices.Contains(d.dirs, filepath.Dir(event.Name)))
}

// add watches the folders that exist, and the parents of the missing ones. It can be called again
// for folders that are watched already.
func (d *Devices) add(watcher *fsnotify.Watcher) error {
	wanted := slices.Clone(d.dirs)
	for _, dir := range d.dirs {
		if watcher.Add(dir) == nil {
			continue
		}
		parent := filepath.Dir(dir)
		if err := watcher.Add(parent); err != nil {
			return fmt.Errorf("watch the CDI files: watch the folder %s: %w", parent, err)
		}
		if watcher.Add(dir) != nil { // the folder was not created between the two calls
			wanted = append(wanted, parent)
		}
	}
	for _, path := range watcher.WatchList() {
		if !slices.Contains(wanted, path) {
			_ = watcher.Remove(path) // fails only if the folder was deleted, which ends the watch too
		}
	}
	return nil
}
