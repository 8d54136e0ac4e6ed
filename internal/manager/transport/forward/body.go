package forward

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// maxKept limits how much of a request body is stored to repeat the call. People do not write
// larger requests, and thousands of calls of this size fit in memory at the same time. Larger calls
// are forwarded only once.
const maxKept = 256 << 10

// body is a request's body, stored so that the call can be repeated.
type body struct {
	source  io.ReadCloser // the body of the request; nil before readBody
	kept    []byte        // the data that was read from source
	all     bool          // set if kept is the whole body
	started *atomic.Bool  // set when the rest of source is being read
}

// readBody reads and stores the body of a call if the body is small, so that the call can be
// repeated. It reads nothing if the caller sends several messages, because the next message may
// come much later.
func readBody(r *http.Request, p procedure) (body, error) {
	b := body{source: &closer{ReadCloser: r.Body}, started: new(atomic.Bool)}
	if p.upload {
		return b, nil
	}
	var err error
	if b.kept, err = io.ReadAll(io.LimitReader(r.Body, maxKept+1)); err != nil {
		return b, fmt.Errorf("read the body of the request: %w", err)
	}
	b.all = len(b.kept) <= maxKept
	return b, nil
}

// repeatable reports whether the whole body is still available, so that the call can be forwarded
// again.
func (b body) repeatable() bool { return b.all || !b.started.Load() }

// attach returns the request with its body, which can be read from the start.
func (b body) attach(r *http.Request) *http.Request {
	if b.source == nil {
		return r
	}
	next := *r
	next.Body = b.reader()
	if b.all {
		next.ContentLength = int64(len(b.kept))
	}
	return &next
}

func (b body) reader() io.ReadCloser {
	if b.all {
		return io.NopCloser(bytes.NewReader(b.kept))
	}
	rest := &rest{source: b.source, started: b.started}
	if len(b.kept) == 0 {
		return rest
	}
	return io.NopCloser(io.MultiReader(bytes.NewReader(b.kept), rest))
}

// rest is the part of a request body that is not stored. It sets the flag `started` when somebody
// begins to read this part, because after that the call cannot be repeated.
type rest struct {
	source  io.ReadCloser
	started *atomic.Bool
}

// Read implements io.Reader.
func (r *rest) Read(p []byte) (int, error) {
	r.started.Store(true)
	return r.source.Read(p)
}

// Close implements io.Closer. Go's HTTP/2 client calls it when the connection to the leader is lost.
// If the caller sends nothing at that time, Read must return, because the client ends the response
// only after that. If nothing was read yet, the body stays open, so that the call can be repeated.
func (r *rest) Close() error {
	if r.started.Load() {
		return r.source.Close()
	}
	return nil
}

// uploadBody is the body of a request with several messages, as the HTTP/2 client receives it. The
// client must be able to close the caller's request, but httputil.ReverseProxy passes on a body
// whose method Close closes nothing.
type uploadBody struct {
	io.Reader // the body from the proxy, which cannot be read after the proxy has returned
	io.Closer // the caller's request
}

// closer closes the body of a request only once, because several goroutines may close it.
type closer struct {
	io.ReadCloser
	once sync.Once
}

// Close implements io.Closer.
func (c *closer) Close() (err error) {
	c.once.Do(func() { err = c.ReadCloser.Close() })
	return err
}
