package targets

import (
	"bytes"
	"context"
	"io"
	"os"

	"golang.org/x/sync/semaphore"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/backup"
)

const (
	// Parallel is the number of concurrent requests for which a Tree keeps connections.
	Parallel = 16
	// uploadBytes limits the total size of the files that a Tree writes at the same time, because a
	// bucket keeps them in memory. restic sends five files of a little more than 16 MiB at once.
	uploadBytes = 96 << 20
	copyBytes   = 256 << 10
)

// bucketUploads is the same limit for all buckets together, because many stacks can be saved at once.
var bucketUploads = semaphore.NewWeighted(2 * uploadBytes)

// storage is a folder, a bucket, or a folder of another manager. Tree describes the methods.
type storage interface {
	entries(ctx context.Context, dir string, deep bool) ([]File, error)
	open(ctx context.Context, name string, offset, length int64) (Part, error)
	put(ctx context.Context, name string, from io.Reader, size int64, replace bool) error
	Remove(ctx context.Context, f File) error
	Close()
}

// Tree is a target with nested folders. It is safe for concurrent use. Its methods wait for a slow
// target, but fail if the target stalls. Callers must check the names that they have received from
// others. The first call must be List, which finds out how an S3 server expects its requests.
type Tree struct {
	storage storage
	uploads *semaphore.Weighted
}

// Part is an open range of a file.
type Part struct {
	io.ReadCloser
	Size int64 // -1 if the server has not sent it
}

type readCloser struct {
	io.Reader
	close func() error
}

// Close implements io.Closer.
func (r readCloser) Close() error { return r.close() }

// OpenTree returns a Tree, without contacting the target.
func OpenTree(s Settings) (*Tree, error) {
	target, err := Open(s)
	if err != nil {
		return nil, err
	}
	if b, is := target.(*bucket); is {
		// With a timeout, the client would repeat an unanswered request, which looks like progress.
		b.transport.ResponseHeaderTimeout, b.transport.MaxIdleConnsPerHost = 0, Parallel
	}
	return newTree(target.(storage)), nil
}

func newTree(s storage) *Tree { return &Tree{s, semaphore.NewWeighted(uploadBytes)} }

// Close closes the connections.
func (t *Tree) Close() { t.storage.Close() }

// List returns the entries of a folder, with names relative to it. If `deep` is set, it returns all
// files below the folder instead. A missing folder is empty, but a missing target is an error.
func (t *Tree) List(ctx context.Context, dir string, deep bool) ([]File, error) {
	var files []File
	if err := watched(ctx, func(ctx context.Context) (err error) {
		files, err = t.storage.entries(ctx, dir, deep)
		return err
	}); err != nil {
		return nil, err
	}
	return files, nil
}

// Open returns a range of a file, or ErrMissing. The length 0 means the rest of the file.
func (t *Tree) Open(ctx context.Context, name string, offset, length int64) (Part, error) {
	content, to := io.Pipe()
	opened, failed := make(chan int64), make(chan error, 1)
	go func() {
		err := watched(ctx, func(ctx context.Context) error {
			part, err := t.storage.open(ctx, name, offset, length)
			if err != nil {
				return err
			}
			defer part.Close()
			select {
			case opened <- part.Size:
			case <-ctx.Done():
				return ctx.Err()
			}
			buffer := make([]byte, min(max(part.Size, 4<<10), copyBytes))
			_, err = io.CopyBuffer(unwatched{to.Write, watchOf(ctx)}, part, buffer)
			return err
		})
		to.CloseWithError(err)
		failed <- err
	}()
	select {
	case size := <-opened:
		return Part{content, size}, nil
	case err := <-failed:
		return Part{}, err
	}
}

// ReadFile returns the content of a file of at most `limit` bytes, or ErrMissing.
func (t *Tree) ReadFile(ctx context.Context, name string, limit int64) ([]byte, error) {
	file, err := t.Open(ctx, name, 0, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return inputlimit.ReadAll(file, name, limit)
}

// Put stores a file durably, unless reading `from` fails. The size is -1 if it is unknown.
func (t *Tree) Put(ctx context.Context, name string, from io.Reader, size int64) error {
	weight := min(size, uploadBytes)
	if size < 0 {
		weight = minPart
	}
	if err := t.uploads.Acquire(ctx, weight); err != nil {
		return err
	}
	defer t.uploads.Release(weight)
	if _, is := t.storage.(*bucket); is && weight > copyBytes { // small files do not wait for other buckets
		if err := bucketUploads.Acquire(ctx, weight); err != nil {
			return err
		}
		defer bucketUploads.Release(weight)
	}
	return watched(ctx, func(ctx context.Context) error {
		return t.storage.put(ctx, name, unwatched{from.Read, watchOf(ctx)}, size, true)
	})
}

// WriteFile is Put for content in memory.
func (t *Tree) WriteFile(ctx context.Context, name string, content []byte) error {
	return t.Put(ctx, name, bytes.NewReader(content), int64(len(content)))
}

// Create is like WriteFile, but does nothing if the file exists. Not all servers and file systems
// support this condition, so callers must look for the file first.
func (t *Tree) Create(ctx context.Context, name string, content []byte) error {
	return watched(ctx, func(ctx context.Context) error {
		return t.storage.put(ctx, name, bytes.NewReader(content), int64(len(content)), false)
	})
}

// Remove deletes a file or an empty folder, if it exists. It can return ErrHidden.
func (t *Tree) Remove(ctx context.Context, f File) error {
	return watched(ctx, func(ctx context.Context) error { return t.storage.Remove(ctx, f) })
}

// CheckSpace returns ErrFull if a folder must receive no more data. Put checks this only for large
// files, so that a prune can still write its index.
func (t *Tree) CheckSpace(ctx context.Context) error {
	f, is := t.storage.(folder)
	if !is {
		return nil
	}
	return watched(ctx, func(context.Context) error { return f.explain(checkSpace(f.path)) })
}

// IsShared reports whether all managers see the same files, in a bucket or on a file server.
func (t *Tree) IsShared(ctx context.Context) bool {
	f, is := t.storage.(folder)
	var shared bool
	return !is || watched(ctx, func(context.Context) error {
		_, err := os.Stat(f.path)
		shared = !backup.IsLocal(f.path)
		return err
	}) == nil && shared
}
