package proxy

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"golang.org/x/net/http/httpguts"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// taskWait is how long a request waits for a task if there is none.
	taskWait = 5 * time.Second
	// withdrawWait is how long a request waits if there are tasks, but all of them have failed. It
	// is shorter than taskWait: if a task has really ended, it is withdrawn within this time, and
	// then the request waits for taskWait.
	withdrawWait = time.Second
	// hopeTime limits how long requests wait for the next task of a service without tasks. If the
	// service has had no task for longer than this, requests fail at once.
	hopeTime = 30 * time.Second
	// maxWaiting limits the requests that wait, because each of them needs memory.
	maxWaiting = 10_000
	// maxUnreachable is the maximum number of tasks that the balancer tries for one request.
	maxUnreachable = 10
	// maxBroken is the number of tasks that may close the connection of a request without an
	// answer, before the request fails. It is small, because the request itself could make the
	// tasks crash, and would then stop all tasks of the service.
	maxBroken = 2
)

var (
	errNoTask   = errors.New("the service has no task that receives requests")
	errNoAnswer = errors.New("the task did not begin to answer in the time of the route")
)

// roundTrip sends a request to a task, and returns the start of the response. It may change the request.
func (x *exchange) roundTrip(r *http.Request) (*http.Response, error) {
	sticky := x.route.stickyToken(r)
	x.prepare(r)
	return x.balance(r, sticky)
}

// balance sends a prepared request to a task, and to another one if the first task has failed.
func (x *exchange) balance(r *http.Request, sticky string) (*http.Response, error) {
	preferred := sticky
	if x.private = x.usePrivate(r, x.route.target); x.private != nil {
		preferred = cmp.Or(x.private.token(), sticky)
	}
	var failure error
	for broken := 0; ; {
		e, err := x.acquireTask(r.Context(), preferred)
		if errors.Is(err, errNoTask) && failure != nil {
			return nil, failure
		}
		if errors.Is(err, errNoTask) {
			return nil, statusError{http.StatusServiceUnavailable, err}
		}
		if err != nil {
			return nil, err
		}
		x.attempt = attempt{task: e.task}
		x.request.TaskID = e.task.id
		response, err := x.sendAndCount(r, e)
		if err == nil {
			if x.preflight {
				limitToCORS(response)
			}
			if x.route.stripPath {
				x.route.restorePath(r, response.Header)
			}
			if x.route.cookie != "" && e.task.token != sticky {
				response.Header.Add("Set-Cookie", x.route.stickyCookie(e.task, x.request.TLS))
			}
			return response, nil
		}
		if failure := x.body.failure(r.Context()); failure != nil {
			return nil, failure
		}
		if r.Context().Err() != nil {
			return nil, context.Canceled // err can be the error with which the client closed an HTTP/3 connection
		}
		x.attempt.end()
		x.attempt = attempt{}
		x.failed = append(x.failed, e.task)
		failure = err
		if _, unreachable := errors.AsType[dialError](err); !unreachable {
			if broken++; broken >= maxBroken || !isBrokenConnection(err) || !isIdempotent(r.Method) {
				return nil, err
			}
		}
		if len(x.failed) >= maxUnreachable || x.body != nil && !x.body.unused() {
			return nil, err
		}
		x.request.Retries++
		// The transport may still read the old request in another goroutine.
		next, address := *r, *r.URL
		next.URL = &address
		r = &next
	}
}

// isIdempotent reports whether a request with this method has the same effect if a server receives
// it twice (RFC 9110, section 9.2.2).
func isIdempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// isBrokenConnection reports whether a connection ended before it carried a response.
func isBrokenConnection(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, net.ErrClosed) // the node has gone; see connections
}

// acquireTask chooses a task that has not failed yet, and waits for one if there is none. It returns
// errNoTask if no task appears in time.
func (x *exchange) acquireTask(ctx context.Context, sticky string) (*endpoint, error) {
	var start time.Time
	for {
		pool := x.route.target.pool.Load()
		if e := pool.choose(sticky, x.failed); e != nil {
			if e.task.acquire() {
				return e, nil
			}
			if pool.removed { // no newer pool follows
				x.failed = append(x.failed, e.task)
			}
			continue // the task was withdrawn, so a newer pool has replaced this one
		}
		if pool.removed {
			if next := x.proxy.hosts.Load().successor(x.route); next != nil {
				x.route = next
				x.describeRoute()
				continue
			}
		}
		if pool.removed || !pool.emptySince.IsZero() && time.Since(pool.emptySince) > hopeTime {
			return nil, errNoTask
		}
		if start.IsZero() {
			start = time.Now()
			defer x.proxy.waiting.Add(-1)
			if x.proxy.waiting.Add(1) > maxWaiting {
				return nil, errNoTask
			}
		}
		limit := taskWait
		if pool.weight > 0 {
			limit = withdrawWait
		}
		timer := time.NewTimer(limit - time.Since(start))
		select {
		case <-pool.replaced:
			timer.Stop()
		case <-timer.C:
			return nil, errNoTask
		case <-x.proxy.closed.Done():
			return nil, errNoTask
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// attempt is one attempt to send a request to a task. The zero value means that there is none.
type attempt struct {
	task   *task
	cancel context.CancelCauseFunc // nil without a time limit
}

// end releases the task. It must be called after the response has ended.
func (a attempt) end() {
	if a.cancel != nil {
		a.cancel(nil)
	}
	if a.task != nil {
		a.task.release()
	}
}

// send sends the request to a task and returns the start of the response.
func (x *exchange) send(r *http.Request, e *endpoint) (*http.Response, error) {
	p := x.route.protocolFor(r)
	var transport http.RoundTripper
	if x.private != nil {
		transport = x.private.through(e.task, p, func() *http.Transport { return e.task.newTransport(p, idleTime) })
	} else {
		if p != http2 && httpguts.HeaderValuesContainsToken(r.Header["Expect"], "100-continue") {
			r.Close = true // otherwise the transport sends the body even if the task has refused it
		}
		transport = e.task.transport(p, r)
	}
	r.URL.Host = e.address
	if x.route.timeout == 0 {
		return transport.RoundTrip(r)
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	x.attempt.cancel = cancel
	timer := startAnswerTimer(x.route.timeout, func() { cancel(errNoAnswer) })
	if x.body != nil {
		x.body.timer.Store(timer)
	}
	response, err := transport.RoundTrip(r.WithContext(ctx))
	if timer.stop() {
		return response, err
	}
	if err == nil {
		_ = response.Body.Close()
	}
	return nil, statusError{http.StatusGatewayTimeout, errNoAnswer}
}

// protocolFor returns the protocol in which a task receives the request.
func (r *route) protocolFor(request *http.Request) protocol {
	switch {
	case r.protocol == warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS:
		return https
	case request.Header["Upgrade"] != nil: // HTTP/2 has no upgrades
		return http1
	case r.protocol == warrenv1.TaskProtocol_TASK_PROTOCOL_H2C, isGRPC(request.Header.Get("Content-Type")):
		return http2
	}
	return http1
}

// scheme returns the scheme of the requests for tasks.
func (r *route) scheme() string {
	if r.protocol == warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS {
		return "https"
	}
	return "http"
}

// isGRPC reports whether a content type belongs to gRPC, which needs HTTP/2. gRPC-Web does not.
func isGRPC(contentType string) bool {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// prepare applies the route to the request for a task, and adds the headers that describe the client.
func (x *exchange) prepare(r *http.Request) {
	r.URL.Scheme = x.route.scheme()
	maps.Copy(r.Header, x.identity)
	// The task receives a single address, also behind several proxies. So programs need not know them.
	r.Header["X-Forwarded-For"] = []string{x.client.name}
	r.Header["X-Real-Ip"] = []string{x.client.name}
	r.Header["X-Forwarded-Proto"] = []string{x.client.scheme()}
	r.Header["X-Request-Id"] = []string{x.request.ID}
	restoreETags(r)
	if x.route.stripPath {
		stripPath(r.URL, x.route.path)
		r.Header["X-Forwarded-Prefix"] = []string{x.route.escapedPath}
	}
	setHeaders(r.Header, x.route.requestHeaders)
	if x.route.requestHost != "" {
		r.Host = x.route.requestHost
	}
}
