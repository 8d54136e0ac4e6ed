package sets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/backup/targets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A new backup shares most of its files with earlier ones. So if the target has lost such a file, all
// later backups would be damaged, too.

// rereadBytes is the size up to which each backup reads its shared content again.
const rereadBytes = 1 << 20

// checkFiles repairs the index of a repository if a file has vanished or changed its size since this
// leader has seen it. restic then uploads the lost data again. A prune finds earlier losses.
func (w *Writer) checkFiles(ctx context.Context, name string) error {
	top := w.path(repositoriesDir, name)
	files, err := w.tree.List(ctx, top, true)
	if err != nil { // the list may only be too long
		w.store.o.Logger.Warn("could not check that a repository is complete", "repository", top, "error", err)
		return ctx.Err()
	}
	listed := map[any]any{}
	for _, f := range slices.DeleteFunc(files, isForeign) {
		listed[f.In(top).Name] = f.Size
		w.key.sizes.LoadOrStore(f.In(top).Name, f.Size)
	}
	var lost []string
	for file, size := range w.key.sizes.Range {
		if path, _ := file.(string); strings.HasPrefix(path, top+"/") && listed[file] != size {
			lost = append(lost, path)
		}
	}
	// Some servers omit new files from their listings, so open each file to confirm the loss.
	if !slices.ContainsFunc(lost, func(path string) bool { return !w.isUnchanged(ctx, path) }) {
		return nil
	}
	access, err := w.access(ctx, name, "")
	if err == nil {
		err = pruner{w, context.WithoutCancel(ctx)}.runRestic(ctx, access, "repair", "index")
	}
	if err != nil {
		return fmt.Errorf("repair the repository %s, which has lost files: %w", name, err)
	}
	for _, path := range lost {
		w.key.sizes.Delete(path)
	}
	w.damaged.Store(true)
	return nil
}

// isUnchanged reports whether a file still has the size with which this leader knows it.
func (w *Writer) isUnchanged(ctx context.Context, path string) bool {
	file, err := w.tree.Open(ctx, path, 0, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	size, _ := w.key.sizes.Load(path)
	return size == file.Size
}

// hasContent reports whether the set has an intact file with some content.
func (w *Writer) hasContent(ctx context.Context, name, digest string) (bool, error) {
	path := w.path(contentDir, name+suffix)
	file, err := w.tree.Open(ctx, path, 0, 0)
	if errors.Is(err, targets.ErrMissing) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer file.Close()
	if size, _ := w.key.sizes.Load(path); size == file.Size && file.Size > rereadBytes {
		return true, nil
	}
	plain, err := w.key.decryptContent(file)
	if err == nil {
		_, err = io.Copy(io.Discard, verify(plain, digest))
	}
	if err == nil {
		w.key.sizes.Store(path, file.Size)
	}
	return err == nil, nil
}

// warnOfDamage adds a warning to a backup that has found damage.
func (w *Writer) warnOfDamage(b *warrenv1.StackBackup) {
	if w.damaged.Load() {
		b.Warnings = append(b.Warnings, "files in "+w.location()+" were deleted or changed, so earlier backups may be "+
			"damaged; this one is complete: check the lifecycle rules and the other users of the target")
	}
}
