package sets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Writer adds one backup to a set. Commit and Close must not run concurrently with other methods.
type Writer struct {
	*set
	spec      *warrenv1.ScheduleSpec
	upkeep    *upkeep
	snapshots sync.Map    // the paths of the snapshots that nodes have stored
	full      atomic.Bool // a write has failed with targets.ErrFull
	hidden    atomic.Bool // a deletion has returned targets.ErrHidden
	damaged   atomic.Bool // a repository has lost files
	committed string      // the id of the backup
	closed    bool
}

// Begin opens or creates the set of a schedule, after a running prune has ended. The caller must close
// the Writer.
func (s *Store) Begin(ctx context.Context, spec *warrenv1.ScheduleSpec) (*Writer, error) {
	from, err := s.resolve(spec.GetStackBackup().GetBackup(), nil)
	if err != nil {
		return nil, err
	}
	// A user who has changed the secret expects that the new value opens the new backups.
	from.passphrases = from.passphrases[:1]
	tree, err := targets.OpenTree(from.Settings)
	if err := cmp.Or(err, checkPassphrase(from.passphrases[0])); err != nil {
		return nil, err
	}
	name := s.nameOf(spec.GetStackBackup().GetStack(), spec.GetName())
	w := &Writer{set: &set{store: s, source: from, tree: tree, name: name}, spec: spec}
	if err = w.awaitPrune(ctx); err == nil {
		err = w.load(ctx)
	}
	if err == nil && w.key == nil {
		err = w.createKey(ctx)
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	if !tree.IsShared(ctx) {
		w.manager = from.Manager
	}
	return w, nil
}

// Latest returns the newest record, or nil. The caller must not modify it.
func (w *Writer) Latest() *warrenv1.StackBackup {
	if len(w.records) == 0 {
		return nil
	}
	return w.records[0]
}

// Serve lets the agent at the other end of a stream read repositories, and add to them.
func (w *Writer) Serve(ctx context.Context, stream Stream, repositories ...*warrenv1.RepositoryAccess) *Session {
	return serve(ctx, stream, &server{set: w.set, repositories: repositories, put: w.put})
}

// put stores a file of the backup.
func (w *Writer) put(ctx context.Context, name string, from io.Reader, size int64) error {
	err := w.tree.CheckSpace(ctx)
	if err == nil {
		err = w.putKnown(ctx, name, from, size)
	}
	if err == nil && path.Base(path.Dir(name)) == snapshotsDir {
		w.snapshots.Store(name, true)
	}
	if errors.Is(err, targets.ErrFull) {
		w.full.Store(true)
	}
	return err
}

// putKnown stores a file, and notes it for checkFiles.
func (w *Writer) putKnown(ctx context.Context, name string, from io.Reader, size int64) error {
	err := w.tree.Put(ctx, name, from, size)
	if err == nil {
		w.key.sizes.Store(name, size)
	}
	return err
}

// remove deletes a file, unless another manager has become the leader, and may need the file.
func (w *Writer) remove(ctx context.Context, f targets.File) error {
	if err := w.store.o.Leading(ctx); err != nil {
		return err
	}
	w.key.sizes.Delete(f.Name)
	if err := w.tree.Remove(ctx, f); !errors.Is(err, targets.ErrHidden) {
		return err
	}
	w.hidden.Store(true)
	return nil
}

// Commit completes the backup, sets its location, and deletes the outdated records. The note tells the
// user why old backups still need space, or is empty.
func (w *Writer) Commit(ctx context.Context, b *warrenv1.StackBackup) (note string, _ error) {
	for _, part := range b.GetParts() {
		_, stored := w.snapshots.Load(w.path(repositoriesDir, part.GetRepository(), snapshotsDir, part.GetSnapshot()))
		if !stored && part.GetMethod() != warrenv1.BackupMethod_BACKUP_METHOD_NONE {
			return "", fmt.Errorf("node %s has not stored the snapshot of %s that it has reported", part.GetNode(), part.GetRepository())
		}
	}
	w.warnOfDamage(b)
	text, err := protojson.Marshal(b)
	if err != nil {
		return "", err
	}
	file, err := encrypt(text, w.key.identity.Recipient())
	if err != nil {
		return "", err
	}
	if len(file) > maxRecordBytes {
		return "", targets.Finalf("%w", inputlimit.TooLarge("the list of the stack's volumes", maxRecordBytes))
	}
	record, err := w.decode(b.GetId()+suffix, file)
	if err != nil {
		return "", err
	}
	stored, err := w.tree.ReadFile(ctx, w.path(keyFile), maxKeyBytes)
	if errors.Is(err, targets.ErrMissing) || err == nil && string(stored) != w.key.file {
		err = fmt.Errorf("%s was deleted or replaced during the backup", w.location())
	}
	// Confirm the leadership first. No record refers to the new snapshots yet, so another leader
	// may have pruned them.
	if err := cmp.Or(err, w.store.o.Leading(ctx)); err != nil {
		return "", err
	}
	if err := w.tree.WriteFile(ctx, w.path(recordsDir, b.GetId()+suffix), file); err != nil {
		return "", err
	}
	w.committed, b.Location, b.Manager = b.GetId(), w.location(), w.manager
	w.records = append(w.records, record)
	slices.SortFunc(w.records, newestFirst)

	if !b.GetBeforeRestore() { // tasks wait for the restore, which may read an outdated backup
		err = w.forget(ctx)
	}
	if w.hidden.Load() {
		err = cmp.Or(err, targets.ErrHidden)
	}
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	if err = cmp.Or(err, w.upkeep.failure); err != nil {
		note = "old backups could not be deleted: " + err.Error()
	}
	return note, nil
}

// forget deletes the outdated records. Their data stays until the next prune.
func (w *Writer) forget(ctx context.Context) error {
	zone, err := time.LoadLocation(w.spec.GetTimezone())
	if err := cmp.Or(err, w.unreadable); err != nil {
		return err
	}
	var files []targets.File
	for _, b := range outdated(w.records, w.spec.GetStackBackup(), time.Now().In(zone)) {
		if b.GetId() != w.committed {
			files = append(files, targets.File{Name: w.path(recordsDir, b.GetId()+suffix)})
		}
	}
	if err := each(ctx, files, w.remove); err != nil {
		return err
	}
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	w.upkeep.forgotten += len(files)
	return nil
}

// each calls a function concurrently for files, until a call fails.
func each(ctx context.Context, files []targets.File, do func(context.Context, targets.File) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(targets.Parallel)
	for _, f := range files {
		if running.Err() == nil {
			group.Go(func() error { return do(running, f) })
		}
	}
	return cmp.Or(group.Wait(), ctx.Err())
}
