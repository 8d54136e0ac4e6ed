package inprocess

import (
	"io"
	"sync"
)

// bufferBytes is how much of a response waits for the reader before the handler has to wait. Without a
// buffer, a handler that refuses a long request could not end: it would wait for a reader that still
// sends the request.
const bufferBytes = 64 << 10

// buffer is a pipe like that of io.Pipe, but with a buffer.
type buffer struct {
	mu      sync.Mutex
	changed sync.Cond
	data    []byte
	// failed is the error that the writer receives, and ended the one that the reader receives after
	// the data.
	failed, ended error
}

func newBuffer() *buffer {
	b := new(buffer)
	b.changed.L = &b.mu
	return b
}

// Write implements io.Writer.
func (b *buffer) Write(p []byte) (n int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		if b.failed != nil {
			return n, b.failed
		}
		if n == len(p) {
			return n, nil
		}
		if free := bufferBytes - len(b.data); free > 0 {
			part := p[n:min(len(p), n+free)]
			b.data = append(b.data, part...)
			n += len(part)
			b.changed.Broadcast()
			continue
		}
		b.changed.Wait()
	}
}

// Read implements io.Reader.
func (b *buffer) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.data) == 0 && b.ended == nil && b.failed == nil {
		b.changed.Wait()
	}
	switch {
	case b.failed != nil:
		return 0, b.failed
	case len(b.data) == 0:
		return 0, b.ended
	}
	n := copy(p, b.data)
	b.data = b.data[:copy(b.data, b.data[n:])]
	b.changed.Broadcast()
	return n, nil
}

// end makes the reader receive an error after the data. Only the first call has an effect.
func (b *buffer) end(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended == nil {
		b.ended = err
	}
	b.changed.Broadcast()
}

// fail makes all reads and writes return an error. Only the first call has an effect.
func (b *buffer) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failed == nil {
		b.failed = err
	}
	b.changed.Broadcast()
}

// Close implements io.Closer, for the reader.
func (b *buffer) Close() error {
	b.fail(io.ErrClosedPipe)
	return nil
}
