package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// With these headers, managers report that a call was not executed, that an answer may be out of
// date, and since when there is no leader (see internal/manager/transport/forward).
const (
	unexecutedHeader = "Warren-Not-Executed"
	staleHeader      = "Warren-Stale"
	leaderlessHeader = "Warren-Leaderless-Since"
)

// imagePath is the beginning of the paths of the registry protocol. Its small requests can be repeated:
// they read something, start an upload, or write a manifest under its digest or tag.
const imagePath = "/v2/"

const (
	// patience is how long a call is retried on all managers. An election takes about one second.
	patience = 10 * time.Second
	// streamPatience replaces patience for streams. It is shorter because the caller of a stream
	// retries anyway and informs the user.
	streamPatience = 4 * time.Second
	// After all managers have been tried without success, there is a pause. The first one lasts
	// firstPause, and each further one twice as long, up to lastPause.
	firstPause = 50 * time.Millisecond
	lastPause  = 500 * time.Millisecond
)

// failover sends each call to the manager that answered last. If that manager cannot be reached, or
// reports that it has not executed the call, failover tries the other managers. It repeats a call
// that may have been executed only if the call changes nothing.
type failover struct {
	scheme    string
	addrs     []string
	transport http.RoundTripper
	streams   http.RoundTripper // for calls whose request is a stream
	downloads http.RoundTripper // for calls whose answer is the content of files
	dialer    *dialer
	onStale   func(since time.Time)
	stale     sync.Once

	mu    sync.Mutex
	last  int  // index of the manager that answered last
	alive bool // whether that manager also answered the latest call
	ever  bool // whether any manager has ever answered
}

func newFailover(o Options) (*failover, error) {
	if err := check(o); err != nil {
		return nil, err
	}
	d := newDialer(o.Socket)
	f := &failover{dialer: d, addrs: o.Addrs, onStale: o.OnStale}
	newTransport := func(pings http.HTTP2Config) *http.Transport {
		return &http.Transport{Protocols: new(http.Protocols), DialContext: d.dial, HTTP2: &pings}
	}
	patient := http.HTTP2Config{SendPingTimeout: keepAlive, PingTimeout: keepAlive, MaxReadFrameSize: frameBytes}
	if len(o.Addrs) == 0 {
		f.scheme, f.addrs = "http", []string{"manager"} // the dialer uses the socket for this name
		transport := newTransport(patient)
		transport.Protocols.SetUnencryptedHTTP2(true)
		if o.Conn != nil {
			transport.HTTP2 = nil // without pings: the leader answers only when it has fetched the commit
			transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return o.Conn, nil }
		}
		// Downloads use HTTP/1.1, because HTTP/2 would copy the data three more times, and pass it
		// between more goroutines. They do not need the pings of HTTP/2, which detect a lost
		// network, because a unix socket uses no network.
		downloads := &http.Transport{Protocols: new(http.Protocols), DialContext: d.dial}
		downloads.Protocols.SetHTTP1(true)
		f.transport, f.streams, f.downloads = transport, transport, downloads
		return f, nil
	}
	f.scheme = "https"
	// Downloads, and calls whose request is a stream, tolerate a slow network and longer
	// interruptions. They cannot continue on another manager. If such a call connects the user to a
	// program, the end of the connection would even stop the program.
	transport, streams := newTransport(http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout}), newTransport(patient)
	for _, t := range []*http.Transport{transport, streams} {
		t.Protocols.SetHTTP2(true)
		t.TLSClientConfig, t.TLSHandshakeTimeout = tlsConfig(o), dialTimeout
	}
	f.transport, f.streams, f.downloads = transport, streams, streams
	return f, nil
}

// RoundTrip implements http.RoundTripper.
func (f *failover) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil && req.GetBody == nil { // the body is streamed and can be sent only once
		to, alive := f.order()
		if !alive && len(to) > 1 {
			if reachable, _ := f.dialer.race(req.Context(), to); len(reachable) > 0 {
				to = reachable
			}
		}
		res, _, err := f.send(f.streams, req, to[0], req.Body, nil)
		if err != nil {
			f.lost(to[0])
			return nil, err
		}
		f.answered(to[0], res)
		// While the request waits for more data, or for the manager to read it, Go's HTTP/2 client
		// does not notice the end of the context (writeRequestBody in net/http, h2_bundle.go). So
		// end the stream here.
		context.AfterFunc(req.Context(), func() { _ = res.Body.Close() })
		return res, nil
	}
	body, err := take(req)
	if err != nil {
		return nil, err
	}
	p := procedureAt(req.URL.Path)
	if strings.HasPrefix(req.URL.Path, imagePath) {
		p.repeatable = true
	}
	wait := patience
	if p.stream {
		wait = streamPatience
	}
	var since time.Time // since when no manager has answered
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		began := time.Now()
		res, tries, err := f.round(req, body, p)
		if tries == nil {
			return res, err
		}
		switch {
		case time.Since(began) > patience: // the connection broke after a long wait for an answer
			since = time.Now()
		case since.IsZero():
			since = began
		}
		if hopeless(tries) || !anyReached(tries) && !f.reached() || time.Since(since)+pause > wait {
			return nil, &NoAnswerError{Tries: tries, Since: since}
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-req.Context().Done():
			timer.Stop()
			return nil, req.Context().Err()
		}
	}
}

// round tries the managers one after another until one answers. If none does, it returns the result
// of each try.
func (f *failover) round(req *http.Request, body []byte, p procedure) (answer *http.Response, tries []Try, err error) {
	transport := f.transport
	if p.download {
		transport = f.downloads
	}
	left, alive := f.order()
	for len(left) > 0 {
		if !alive && len(f.addrs) > 1 {
			var failed []Try
			left, failed = f.dialer.race(req.Context(), left)
			tries = append(tries, failed...)
			if len(left) == 0 {
				break
			}
		}
		alive = false
		addr := left[0]
		left = left[1:]
		res, over, err := f.send(transport, req, addr, reader(body), func() (io.ReadCloser, error) { return reader(body), nil })
		if err == nil && p.unary && res.Header.Get(unexecutedHeader) == "" {
			over.sent.Store(true) // the transport can report this later than the answer
			err = receiveAll(res)
		}
		switch {
		case err == nil && res.Header.Get(unexecutedHeader) == "":
			f.answered(addr, res)
			return res, nil, nil
		case err == nil:
			tries = append(tries, Try{Addr: addr, Err: refusalOf(res), Reached: true, Refused: true, leaderless: res.Header.Get(leaderlessHeader) != ""})
			continue
		case req.Context().Err() != nil:
			return nil, nil, err
		case over.sent.Load() && !p.repeatable:
			f.lost(addr)
			return nil, nil, &UncertainError{err}
		}
		f.lost(addr)
		tries = append(tries, Try{Addr: addr, Err: err, Reached: over.connected.Load()})
	}
	if err := req.Context().Err(); err != nil {
		return nil, nil, err
	}
	return nil, tries, nil
}

// reach records how far a call got: whether a connection was made, and whether the whole call was
// sent.
type reach struct{ connected, sent atomic.Bool }

// send sends a call to one manager. A manager that did not receive the whole call has not executed
// it. The transport may have to send the call again over another connection. It then calls the
// function `again` to get another reader of the body. This function is nil if the body can be read
// only once.
func (f *failover) send(transport http.RoundTripper, req *http.Request, addr string, body io.ReadCloser, again func() (io.ReadCloser, error)) (res *http.Response, over *reach, err error) {
	over = &reach{}
	out := req.Clone(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotConn:      func(httptrace.GotConnInfo) { over.connected.Store(true) },
		WroteRequest: func(info httptrace.WroteRequestInfo) { over.sent.Store(info.Err == nil) },
	}))
	out.URL.Host, out.Host, out.Body, out.GetBody = addr, "", body, again
	res, err = transport.RoundTrip(out)
	return res, over, err
}

// order returns the managers in the order in which to try them, and whether the first one is known
// to be reachable.
func (f *failover) order() (addrs []string, alive bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append(append(addrs, f.addrs[f.last:]...), f.addrs[:f.last]...), f.alive
}

func (f *failover) reached() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ever
}

// answered records that a manager has answered, so that the next call tries it first.
func (f *failover) answered(addr string, res *http.Response) {
	f.mu.Lock()
	f.ever, f.alive = true, true
	for i := range f.addrs {
		if f.addrs[i] == addr {
			f.last = i
		}
	}
	f.mu.Unlock()
	f.dialer.forget()
	if res.Header.Get(staleHeader) != "" && f.onStale != nil {
		f.stale.Do(func() {
			// If the header is missing, the variable `since` is zero.
			since, _ := time.Parse(time.RFC3339, res.Header.Get(leaderlessHeader))
			f.onStale(since)
		})
	}
}

// lost must be called when a manager cannot be reached. If this manager was the last one that
// answered, it no longer counts as reachable.
func (f *failover) lost(addr string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.addrs[f.last] == addr {
		f.alive = false
	}
}

func reader(body []byte) io.ReadCloser {
	if len(body) == 0 {
		return http.NoBody
	}
	return io.NopCloser(bytes.NewReader(body))
}

// take reads the whole body of a call into memory, so that the call can be sent to several
// managers.
func take(req *http.Request) ([]byte, error) {
	if req.Body == nil {
		return nil, nil
	}
	body, err := io.ReadAll(req.Body)
	return body, errors.Join(err, req.Body.Close())
}

// receiveAll reads an answer into memory. The connection can break between its header and its end, for
// example because the call has moved a floating address.
func receiveAll(res *http.Response) error {
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close() // err tells whether the answer is complete
	res.Body = reader(body)
	return err
}

// maxRefusal limits how many bytes of a refusal are read.
const maxRefusal = 64 << 10

// refusalOf returns the message of a manager's refusal as an error.
func refusalOf(res *http.Response) error {
	said, err := io.ReadAll(io.LimitReader(res.Body, maxRefusal))
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return err
	}
	// In a stream, the refusal begins with a header of five bytes, and the message is inside
	// another JSON object.
	if i := bytes.IndexByte(said, '{'); i > 0 {
		said = said[i:]
	}
	var told struct {
		Message string
		Error   struct{ Message string }
	}
	if err := json.Unmarshal(said, &told); err != nil {
		return errors.New(res.Status)
	}
	return errors.New(cmp.Or(told.Message, told.Error.Message, res.Status))
}
