package imageshare

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
)

const (
	// recentBytes is how many of the last received bytes a flow keeps in memory at least. containerd's
	// client writes a blob in pieces of 1 MiB, so older bytes are in containerd's file.
	recentBytes = 1 << 20
)

// File is a blob, or a part of a blob that is being written.
type File interface {
	io.ReaderAt
	io.Closer
}

// flow is a blob that this node is receiving. Other nodes can read it at the same time.
type flow struct {
	size int64 // 0 if it is not known
	// open opens the file to which containerd writes the blob, or has written it. It fails if there is
	// none yet.
	open func(context.Context) (File, error)

	mu       sync.Mutex
	received int64  // the number of bytes that other nodes may read
	recent   []byte // the last of these bytes
	ended    bool   // no more bytes follow
	err      error  // why the blob is incomplete
	changed  chan struct{}
}

func newFlow(size int64, open func(context.Context) (File, error)) *flow {
	return &flow{size: size, open: open, changed: make(chan struct{})}
}

// notify wakes the other nodes that read the blob. The caller must hold the lock.
func (f *flow) notify() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// add adds bytes that this node has received.
func (f *flow) add(p []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.received += int64(len(p))
	// With twice the room, each byte is moved once. Less room would move it several times.
	if len(f.recent)+len(p) > 2*recentBytes && len(f.recent) > recentBytes {
		f.recent = f.recent[:copy(f.recent, f.recent[len(f.recent)-recentBytes:])]
	}
	f.recent = append(f.recent, p...)
	f.notify()
}

// resume says that containerd has already the first bytes of the blob.
func (f *flow) resume(offset int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.received, f.recent = offset, nil
	f.notify()
}

// end ends the flow. The error is nil if this node has the whole blob.
func (f *flow) end(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.ended {
		f.ended, f.err = true, err
		f.notify()
	}
}

// offset returns how many bytes other nodes may read.
func (f *flow) offset() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.received
}

// errFile means that the bytes are only in containerd's file.
var errFile = errors.New("the file is needed")

// read copies received bytes into p, beginning with the byte `at` of the blob. If there are none yet, it
// returns 0, and a channel that is closed when there may be more.
func (f *flow) read(p []byte, at int64, file File) (n int, changed <-chan struct{}, err error) {
	f.mu.Lock()
	received, ended, why, changed := f.received, f.ended, f.err, f.changed
	if first := received - int64(len(f.recent)); at >= first && at < received {
		n = copy(p, f.recent[at-first:])
	}
	f.mu.Unlock()
	switch {
	case n > 0:
		return n, changed, nil
	case ended && why != nil:
		return 0, nil, why
	case at >= received && ended:
		return 0, nil, io.EOF
	case at >= received:
		return 0, changed, nil
	case file == nil:
		return 0, changed, errFile
	}
	n, err = file.ReadAt(p[:min(int64(len(p)), received-at)], at)
	if n > 0 || errors.Is(err, io.EOF) && !ended { // at the end of the file, containerd has not written more yet
		return n, changed, nil
	}
	return 0, nil, cmp.Or(err, io.ErrUnexpectedEOF)
}

// copyTo writes the blob to w while it arrives, beginning with the byte `at`. It calls `flush` before it
// waits for more.
func (f *flow) copyTo(ctx context.Context, w io.Writer, at int64, flush func() error) error {
	buffer := make([]byte, copyBytes)
	var file File
	defer func() {
		if file != nil {
			_ = file.Close() // it was only read
		}
	}()
	for {
		n, changed, err := f.read(buffer, at, file)
		if errors.Is(err, errFile) {
			var missing error
			if file, missing = f.open(ctx); missing == nil {
				continue
			}
			file = nil
			if f.complete() {
				return missing
			}
			err = nil // containerd has not created the file yet
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if n > 0 {
			if _, err := w.Write(buffer[:n]); err != nil {
				return err
			}
			at += int64(n)
			continue
		}
		if err := flush(); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// complete reports whether this node has the whole blob.
func (f *flow) complete() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ended && f.err == nil
}
