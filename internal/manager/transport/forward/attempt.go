package forward

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/trust/caller"
)

// attempt is one attempt to forward a call to the leader.
type attempt struct {
	procedure  procedure
	call       context.Context // the context of the caller's request
	leadership *leadership
	body       *body
	// connected is set when there is a connection to the leader. sent is set when the whole call
	// was sent.
	connected, sent atomic.Bool
	err             error
}

// unexecuted reports whether it is certain that the leader has not executed a failed call. The
// leader starts to execute a call when it has received the whole call. Calls that send several
// messages are the exception: the leader starts earlier.
func (a *attempt) unexecuted(canceled bool) bool {
	if answer := new(notLeadingError); errors.As(a.err, &answer) {
		return true
	}
	if canceled || a.procedure.upload { // parts of the call may still arrive at the leader
		return !a.connected.Load()
	}
	return !a.sent.Load()
}

type attemptKey struct{}

func attemptOf(ctx context.Context) *attempt {
	a, _ := ctx.Value(attemptKey{}).(*attempt)
	return a
}

// failure describes why the leader did not answer a call.
type failure struct {
	leader     Leader
	err        error
	unexecuted bool // the call was certainly not executed
	harmless   bool // the call changes nothing, or can be repeated safely
}

// Error implements error.
func (f *failure) Error() string {
	switch answer := new(notLeadingError); {
	case errors.As(f.err, &answer):
		return fmt.Sprintf("manager %s at %s is expected to be the leader, but says that it is not: try again", f.leader.ID, f.leader.Addr)
	case errors.Is(f.err, errClosing), errors.Is(f.err, errDeposed) && (f.unexecuted || f.harmless):
		return f.err.Error()
	case f.unexecuted:
		return fmt.Sprintf("the leader, manager %s at %s, cannot be reached from the manager that you asked: %v: try again, or ask another manager", f.leader.ID, f.leader.Addr, f.err)
	}
	return fmt.Sprintf("the connection to the leader, manager %s at %s, was lost before it answered: %v: check whether the call has taken effect before you try again", f.leader.ID, f.leader.Addr, f.err)
}

// Unwrap implements errors.
func (f *failure) Unwrap() error { return f.err }

const (
	// minConnectTime is the minimum time that a call has for connecting to the leader, even if the
	// call has already waited for a long time.
	minConnectTime = 300 * time.Millisecond
	// deposedAnswerTime limits how long a leader that has lost the leadership may take to answer a
	// write.
	deposedAnswerTime = 500 * time.Millisecond
)

var errNoConnection = errors.New("no connection to the leader in time")

// notLeadingError is the answer of a manager that has received a forwarded call and is not the
// leader.
type notLeadingError struct{}

// Error implements error.
func (*notLeadingError) Error() string { return "the manager is not the leader" }

// forward forwards a call to the leader. It waits for a connection to the leader until the
// deadline. If forward returns a failure, the caller has not received any part of a response yet.
// If the connection to the leader fails after the response has started, the response ends with an
// error in the caller's protocol, or is aborted.
func (f *Forwarder) forward(w http.ResponseWriter, r *http.Request, p procedure, now *leadership, b *body, deadline time.Time) *failure {
	a := &attempt{procedure: p, call: r.Context(), leadership: now, body: b}
	ctx := context.WithValue(r.Context(), attemptKey{}, a)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:      func(httptrace.GotConnInfo) { a.connected.Store(true) },
		WroteRequest: func(info httptrace.WroteRequestInfo) { a.sent.Store(info.Err == nil) },
	})
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cancelDeposed := func() { cancel(context.Cause(now.over)) }
	defer context.AfterFunc(now.over, func() {
		if p.stream || p.read || !a.connected.Load() || f.closed.Err() != nil {
			cancelDeposed()
			return
		}
		// The leader has lost the leadership during a write. Wait for the answer of this former
		// leader, because only the former leader can say whether the write takes effect.
		timer := time.AfterFunc(deposedAnswerTime, cancelDeposed)
		context.AfterFunc(ctx, func() { timer.Stop() })
	})()
	connecting := time.AfterFunc(max(time.Until(deadline), minConnectTime), func() {
		if !a.connected.Load() {
			cancel(errNoConnection)
		}
	})
	defer connecting.Stop()
	out := b.attach(r).WithContext(ctx)
	if f.observer != nil && !p.stream {
		out.Header = out.Header.Clone() // each attempt has its own header
		ended := f.observer.Forwarding(p.name, now.leader.ID, out.Header)
		defer func() { ended(a.err) }()
	}
	f.proxy.ServeHTTP(w, out)
	if a.err == nil {
		return nil
	}
	canceled := ctx.Err() != nil
	if canceled {
		a.err = context.Cause(ctx)
	}
	return &failure{now.leader, a.err, a.unexecuted(canceled), p.read || p.stream}
}

// rewrite turns the caller's request into the request to the leader. It sets the header with the
// caller's name only now, after the proxy has removed every header that is listed in the header
// Connection. Otherwise, a caller could use Connection to remove the header with the name.
func rewrite(r *httputil.ProxyRequest) {
	a := attemptOf(r.In.Context())
	r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = "https", a.leadership.leader.Addr, ""
	r.Out.Header.Del("Connection") // no call switches to another protocol
	r.Out.Header.Del("Upgrade")
	caller.Forward(r.Out.Header, caller.From(a.call))
}

// transport sends the request of an attempt over the connection to the attempt's leader.
type transport struct{}

// RoundTrip implements http.RoundTripper.
func (transport) RoundTrip(r *http.Request) (*http.Response, error) {
	a := attemptOf(r.Context())
	if a.body.all {
		r.GetBody = func() (io.ReadCloser, error) { return a.body.reader(), nil }
	}
	if a.procedure.upload && r.Body != nil {
		r.Body = uploadBody{r.Body, &rest{a.body.source, a.body.started}}
	}
	return a.leadership.connection.transport.RoundTrip(r)
}

// checkResponse returns a notLeadingError if the response says that the other manager is no longer
// the leader and has not executed the call. The caller then does not receive this response, and the
// call can be sent to the next leader. checkResponse also replaces the body of streams and gRPC
// responses, so that the caller receives a valid end if the connection breaks.
func checkResponse(res *http.Response) error {
	a := attemptOf(res.Request.Context())
	grpc := strings.HasPrefix(res.Header.Get("Content-Type"), "application/grpc")
	if grpc && !a.procedure.stream {
		awaitStart(res)
	}
	if unexecuted(res.Header) || unexecuted(res.Trailer) {
		return &notLeadingError{}
	}
	if a.procedure.upload {
		// While the request waits for more data, or for the leader to read it, Go's HTTP/2 client
		// does not notice the end of the context (writeRequestBody in net/http, h2_bundle.go). The
		// leader would then continue to serve a caller who has left. So end the stream here.
		stream := res.Body
		context.AfterFunc(res.Request.Context(), func() { _ = stream.Close() })
	}
	if a.procedure.stream || grpc {
		res.Body = newResponseBody(a, res)
	}
	return nil
}

func unexecuted(h http.Header) bool { return h.Get(UnexecutedHeader) != "" }

// awaitStart waits for the first byte of a response, or for the trailers: a gRPC error consists of
// trailers only.
func awaitStart(res *http.Response) {
	buffered := bufio.NewReaderSize(res.Body, 16)
	if _, err := buffered.Peek(1); err == nil || !errors.Is(err, io.EOF) {
		res.Body = bufferedBody{buffered, res.Body}
	}
}

type bufferedBody struct {
	io.Reader
	io.Closer
}

// copyBytes is the size of the buffer of each open stream.
const copyBytes = 8 << 10

// buffers implements httputil.BufferPool.
type buffers struct{ pool sync.Pool }

// Get implements httputil.BufferPool.
func (b *buffers) Get() []byte {
	if kept, ok := b.pool.Get().(*[copyBytes]byte); ok {
		return kept[:]
	}
	return make([]byte, copyBytes)
}

// Put implements httputil.BufferPool.
func (b *buffers) Put(used []byte) { b.pool.Put((*[copyBytes]byte)(used)) }
