package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"
)

// PauseTimeout is how long a client may pause while it sends a request. It protects against clients
// that open many connections and send nothing. Streams such as gRPC have no limit.
const PauseTimeout = time.Minute

// lingerTime is how long the server receives a body that nobody needs, after the response.
const lingerTime = 500 * time.Millisecond

// requestBody counts and limits the body of a request. The transport can read it in a goroutine of
// its own, even after the response has begun.
type requestBody struct {
	io.ReadCloser
	version int   // of HTTP
	stream  bool  // the client may pause for any time
	asks    bool  // the client sends the body only after the status 100
	limit   int64 // in bytes; 0: none
	read    atomic.Int64
	timer   atomic.Pointer[answerTimer]
	end     atomic.Pointer[error] // the first error, or io.EOF; nil while more data can follow
	atEOF   func()                // if set, Read calls it before it returns io.EOF

	reading sync.Mutex // held while Read waits for the client
	mu      sync.Mutex
	server  *http.ResponseController // nil after the request has ended: then Go's server panics
}

// newRequestBody returns the body of a request, or nil if the request has none.
func newRequestBody(w http.ResponseWriter, r *http.Request) *requestBody {
	if r.Body == nil || r.Body == http.NoBody || r.ContentLength == 0 && !isStreamRequest(r) {
		return nil
	}
	b := &requestBody{ReadCloser: r.Body, version: r.ProtoMajor, stream: isStreamRequest(r), server: http.NewResponseController(w)}
	b.asks = httpguts.HeaderValuesContainsToken(r.Header["Expect"], "100-continue")
	if b.stream {
		b.setDeadline(time.Time{}) // the server has set one for the whole request
	}
	if b.version == 1 {
		// Without this, Go's server reads the rest of the body before it sends the response: the client
		// would wait for an answer such as 401, and the task would miss the data.
		_ = b.server.EnableFullDuplex()
	}
	return b
}

// isStreamRequest reports whether the client may send data at any time while it receives the response,
// as with WebSockets, gRPC and Connect. Over HTTP/2, this is possible for each request whose body has
// no length.
func isStreamRequest(r *http.Request) bool {
	contentType := r.Header.Get("Content-Type")
	return IsUpgrade(r) || r.ProtoMajor == 2 && r.ContentLength < 0 ||
		strings.HasPrefix(contentType, "application/grpc") || strings.HasPrefix(contentType, "application/connect+")
}

// setDeadline limits the time that Read waits for the client.
func (b *requestBody) setDeadline(t time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.server != nil {
		_ = b.server.SetReadDeadline(t)
	}
}

// release must be called before the handler of the request returns. If the client still sends the body
// over HTTP/1, release first receives the rest, for at most lingerTime: a client that finds its
// connection closed while it sends could lose the response (RFC 9112, section 9.6).
func (b *requestBody) release() {
	b.mu.Lock()
	server := b.server
	b.server = nil // the transport can no longer extend the deadline
	b.mu.Unlock()
	if b.version != 1 || b.complete() {
		return
	}
	b.end.CompareAndSwap(nil, &errNotNeeded)
	_ = server.SetReadDeadline(time.Now().Add(lingerTime))
	if b.asks || b.stream { // a stream can be a WebSocket, whose connection no longer belongs to the server
		return
	}
	_ = server.Flush()
	b.reading.Lock() // waits for the transport
	defer b.reading.Unlock()
	_, _ = io.Copy(io.Discard, b.ReadCloser)
}

// Read returns an *http.MaxBytesError when the body is longer than the limit.
func (b *requestBody) Read(p []byte) (int, error) {
	b.reading.Lock()
	defer b.reading.Unlock()
	if end := b.end.Load(); end != nil {
		return 0, *end // a deadline would now cancel the request, because Go's server waits for the next one
	}
	timer := b.timer.Load()
	timer.pause()
	if !b.stream {
		b.setDeadline(time.Now().Add(PauseTimeout))
	}
	n, err := b.ReadCloser.Read(p)
	if !b.stream && b.version == 2 && err == nil {
		b.setDeadline(time.Time{}) // it would also count while the task does not read
	}
	timer.resume()
	before := b.read.Add(int64(n)) - int64(n)
	if b.limit > 0 && before+int64(n) > b.limit {
		n, err = int(max(0, b.limit-before)), &http.MaxBytesError{Limit: b.limit}
	}
	if b.atEOF != nil && errors.Is(err, io.EOF) {
		b.atEOF()
	}
	if err != nil {
		b.end.CompareAndSwap(nil, &err)
	}
	return n, err
}

// trailers returns a copy of the trailers of r. They get their values at the end of the body.
func (b *requestBody) trailers(r *http.Request) http.Header {
	trailers := r.Trailer.Clone()
	removeUnsafeTrailers(trailers)
	b.atEOF = func() {
		maps.Copy(trailers, r.Trailer)
		removeUnsafeTrailers(trailers)
	}
	return trailers
}

// unused reports whether another task can still receive the whole body.
func (b *requestBody) unused() bool {
	if !b.reading.TryLock() {
		return false // a transport waits for the first data, and will take it
	}
	defer b.reading.Unlock()
	return b.read.Load() == 0 && (b.end.Load() == nil || b.complete())
}

// Close implements io.Closer. The transport calls it when it needs no more data, also if it cannot
// connect to the task. So an unused body stays open for the next task.
func (b *requestBody) Close() error {
	if !b.unused() {
		b.stop()
	}
	return nil
}

// stop makes further reads fail. Over HTTP/2 and HTTP/3, it also interrupts a read that waits.
func (b *requestBody) stop() {
	b.end.CompareAndSwap(nil, &errNotNeeded)
	if b.version != 1 { // over HTTP/1, release receives the rest
		_ = b.ReadCloser.Close()
	}
}

// complete reports whether the client has sent the whole body.
func (b *requestBody) complete() bool {
	if b == nil {
		return true
	}
	end := b.end.Load()
	return end != nil && errors.Is(*end, io.EOF)
}

// failure returns the reason why the client has not sent the whole body, or nil if the client is not the
// cause of a failed request. ctx is the context of the request.
func (b *requestBody) failure(ctx context.Context) error {
	if b == nil {
		return nil
	}
	end := b.end.Load()
	if end == nil || errors.Is(*end, io.EOF) || errors.Is(*end, errNotNeeded) {
		return nil
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](*end); tooLarge {
		return statusError{http.StatusRequestEntityTooLarge, *end}
	}
	if errors.Is(*end, os.ErrDeadlineExceeded) {
		return statusError{http.StatusRequestTimeout, errPaused}
	}
	if b.version == 1 && ctx.Err() == nil { // the connection is open, but its data is not valid
		return statusError{http.StatusBadRequest, *end}
	}
	return context.Canceled
}

var (
	errPaused    = fmt.Errorf("the client sent no data for %v, before its request was complete", PauseTimeout)
	errNotNeeded = errors.New("the transport has closed the body of the request")
)

// answerTimer limits the time that a task takes until it begins to answer. It does not run while the
// proxy waits for the client to send more of the request. A nil timer has no limit.
type answerTimer struct {
	limit time.Duration
	timer *time.Timer

	mu                     sync.Mutex
	paused, stopped, fired bool
}

// startAnswerTimer returns a running timer that calls `expire` in its own goroutine.
func startAnswerTimer(limit time.Duration, expire func()) *answerTimer {
	t := &answerTimer{limit: limit}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(limit, func() {
		t.mu.Lock()
		t.fired = !t.paused && !t.stopped
		fired := t.fired
		t.mu.Unlock()
		if fired {
			expire()
		}
	})
	return t
}

func (t *answerTimer) pause() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.paused = true
	t.timer.Stop()
}

func (t *answerTimer) resume() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.paused = false
	if !t.stopped && !t.fired {
		t.timer.Reset(t.limit)
	}
}

// stop ends the timer and reports whether it has not expired.
func (t *answerTimer) stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.timer.Stop()
	return !t.fired
}
