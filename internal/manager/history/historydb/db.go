package historydb

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"
)

const (
	// FileName is the name of the file in a manager's data folder.
	FileName = "history.db"
	// maxBytes limits the used part of the file.
	maxBytes = 1 << 30
	// minFreeBytes is the disk space that the history leaves to the cluster's state.
	minFreeBytes = 128 << 20
	// refillTime is for how long answers have a warning after the file was replaced.
	refillTime = time.Minute
)

// The bucket metaBucket has the ids of the cluster and of the file. Its sequence is the file's version.
var metaBucket, clusterKey, fileKey = []byte("meta"), []byte("cluster"), []byte("file")

var errDamaged = errors.New("the file is damaged")

// DB is the history of one manager. It opens its file at the first use, and replaces a damaged file by an
// empty one. It is safe for concurrent use.
type DB struct {
	path     string
	cluster  func() string
	logger   *slog.Logger
	maxBytes int64

	mu       sync.Mutex
	file     *bbolt.DB // nil while the file is not open
	opened   os.FileInfo
	changed  chan struct{} // closed by the next change
	replaced chan struct{} // closed when the open file is given up
	refilled time.Time     // when the other managers should have filled a replaced file
	problem  string        // why the last write has failed
}

// New returns the history in a folder. The function `cluster` returns the id of the manager's cluster, or "".
func New(folder string, cluster func() string, logger *slog.Logger) *DB {
	return &DB{
		path: filepath.Join(folder, FileName), cluster: cluster, logger: logger, maxBytes: maxBytes,
		changed: make(chan struct{}), replaced: make(chan struct{}),
	}
}

// Delete deletes the history in a folder.
func Delete(folder string) error {
	path := filepath.Join(folder, FileName)
	return errors.Join(os.RemoveAll(path), os.RemoveAll(path+".damaged"))
}

// Close closes the file. Later calls fail.
func (d *DB) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cluster = func() string { return "" }
	if d.file == nil {
		return nil
	}
	return d.file.Close()
}

// Problem returns why the history may be incomplete at the moment, or "".
func (d *DB) Problem() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.problem == "" && time.Now().Before(d.refilled) {
		return "the history's file was damaged or deleted, and the other managers may still be filling the new one"
	}
	return d.problem
}

// guard turns the panics and memory faults with which bbolt reacts to damaged pages into errDamaged.
func guard(do func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%w: %v", errDamaged, cause)
		}
	}()
	return do()
}

func (d *DB) open() (*bbolt.DB, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	cluster := d.cluster()
	if cluster == "" {
		return nil, errors.New("this manager is stopping, or belongs to no cluster")
	}
	if now, err := os.Stat(d.path); d.file != nil && err == nil && os.SameFile(now, d.opened) {
		return d.file, nil
	}
	d.release() // the file was deleted, for example when the manager left its cluster
	err := guard(func() error { return d.load(cluster) })
	if errors.Is(err, errDamaged) {
		d.discard(err)
		err = guard(func() error { return d.load(cluster) })
	}
	if err != nil {
		d.release()
	}
	return d.file, err
}

// load opens or creates the file. The caller holds d.mu.
func (d *DB) load(cluster string) (err error) {
	if d.file, err = bbolt.Open(d.path, 0o600, &bbolt.Options{Timeout: time.Second}); err != nil {
		if _, fromKernel := errors.AsType[unix.Errno](err); fromKernel || errors.Is(err, bolterrors.ErrTimeout) {
			return err
		}
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	d.file.AllocSize = 1 << 20
	if d.opened, err = os.Stat(d.path); err != nil {
		return err
	}
	var owner string
	err = d.file.View(func(tx *bbolt.Tx) error {
		if meta := tx.Bucket(metaBucket); meta != nil {
			owner = string(meta.Get(clusterKey))
		}
		return nil
	})
	switch {
	case err != nil || owner == cluster:
		return err
	case owner != "":
		return fmt.Errorf("%w: it belongs to another cluster", errDamaged)
	}
	return d.file.Update(func(tx *bbolt.Tx) error {
		names := [][]byte{metaBucket, peersBucket}
		for _, t := range tables {
			names = append(names, []byte(t.name))
		}
		for _, name := range names {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		meta := tx.Bucket(metaBucket)
		return errors.Join(meta.Put(clusterKey, []byte(cluster)), meta.Put(fileKey, []byte(rand.Text())))
	})
}

// release closes the file in the background: after a panic, bbolt may never release its locks. The caller
// holds d.mu.
func (d *DB) release() {
	if file := d.file; file != nil {
		close(d.replaced)
		d.replaced, d.refilled = make(chan struct{}), time.Now().Add(refillTime)
		go func() { _ = guard(file.Close) }() // each transaction has already synchronized its writes
	}
	d.file = nil
}

// discard moves a damaged file aside. The caller holds d.mu.
func (d *DB) discard(cause error) {
	d.release()
	err := os.Rename(d.path, d.path+".damaged")
	d.logger.Warn("starting a new file for the history; other managers fill it", "path", d.path, "error", errors.Join(cause, err))
}

func (d *DB) use(do func(*bbolt.DB) error) error {
	file, err := d.open()
	if err == nil {
		err = guard(func() error { return do(file) })
	}
	if errors.Is(err, errDamaged) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if file != nil && d.file == file {
			d.discard(err)
		}
	}
	return err
}

func (d *DB) view(read func(*bbolt.Tx) error) error {
	return d.use(func(file *bbolt.DB) error { return file.View(read) })
}

// update runs a transaction, and applies the retention.
func (d *DB) update(write func(*writer) error) error {
	w := &writer{}
	err := d.use(func(file *bbolt.DB) error {
		var disk unix.Statfs_t
		if unix.Statfs(d.path, &disk) == nil && disk.Bavail*uint64(disk.Bsize) < minFreeBytes {
			return errors.New("its disk is almost full")
		}
		return file.Update(func(tx *bbolt.Tx) error {
			w.Tx, w.version = tx, tx.Bucket(metaBucket).Sequence()+1
			if err := write(w); err != nil || !w.changed {
				return err
			}
			excess := tx.Size() - int64(file.Stats().FreeAlloc) - d.maxBytes
			return errors.Join(tx.Bucket(metaBucket).SetSequence(w.version), w.trim(excess))
		})
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		if d.problem == "" && d.cluster() != "" {
			d.logger.Warn("cannot write the history; retrying", "path", d.path, "error", err)
		}
		d.problem = "the manager cannot write its history: " + err.Error()
		return err
	}
	if d.problem = ""; w.changed {
		close(d.changed)
		d.changed = make(chan struct{})
	}
	return nil
}
