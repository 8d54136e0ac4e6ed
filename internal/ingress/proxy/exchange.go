package proxy

import (
	"encoding/hex"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// exchange is one request with its response.
type exchange struct {
	writer      http.ResponseWriter // only the methods of the exchange write the response
	proxy       *Proxy
	hosts       *hostTable // the routes when the request arrived
	incoming    *http.Request
	request     *Request
	client      sender
	route       *route      // nil if there is none
	others      []*route    // see otherReadings
	identity    http.Header // what the auth service says about the client; nil without forward auth
	uncached    bool        // caches must not keep the response, even if the route's headers allow it
	preflight   bool        // see isPreflight
	body        *requestBody
	attempt     attempt
	private     *privateUse // nil if the request uses shared connections
	failed      []*task     // tasks that did not answer this request
	compression compression
	wroteHeader bool

	informing sync.Mutex // held while an informational response is sent
	informed  bool       // no more informational responses may be sent
}

// newExchange returns the exchange for a request that has just arrived.
func newExchange(p *Proxy, w http.ResponseWriter, r *http.Request) *exchange {
	x := &exchange{writer: w, proxy: p, hosts: p.hosts.Load(), incoming: r, client: p.senderOf(r), body: newRequestBody(w, r)}
	x.request = &Request{
		ID: requestID(r.Header), Client: x.client.name, Method: r.Method, RequestHost: hostName(r.Host), URI: r.RequestURI,
		Protocol: r.Proto, Referrer: r.Referer(), UserAgent: r.UserAgent(), Start: time.Now(),
		TLS: x.client.https,
	}
	return x
}

// requestID returns the id that the client, or a proxy before this one, has given the request, or
// else a new one.
func requestID(h http.Header) string {
	if id := h.Get("X-Request-Id"); id != "" && len(id) <= 128 && isPrintable(id) {
		return id
	}
	var id [16]byte
	a, b := rand.Uint64(), rand.Uint64()
	for i := range 8 {
		id[i], id[8+i] = byte(a>>(8*i)), byte(b>>(8*i))
	}
	return hex.EncodeToString(id[:])
}

// isPrintable reports whether s consists of printable ASCII characters without spaces.
func isPrintable(s string) bool {
	for i := range len(s) {
		if s[i] <= ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// describeRoute adds the route to the description of the request.
func (x *exchange) describeRoute() {
	x.request.ServiceID, x.request.ServiceName = x.route.service.id, x.route.service.name
	x.request.Host, x.request.Path = x.route.host, x.route.specPath
}

// header returns the header of the response.
func (x *exchange) header() http.Header { return x.writer.Header() }

// writeHeader completes the header of the final response, and writes it. `size` decides whether the
// response is compressed: it is the length of the body, or else of its first part.
func (x *exchange) writeHeader(status int, size int64) {
	h := x.header()
	x.wroteHeader = true
	x.request.Status, x.request.Wait = status, time.Since(x.request.Start)
	if x.route != nil {
		setHeaders(h, x.route.responseHeaders)
	}
	if x.uncached {
		h.Set("Cache-Control", "no-store")
	}
	if _, has := h["Content-Type"]; !has {
		h["Content-Type"] = nil // Go's servers would guess a type, and could turn an upload into a page
	}
	upgraded := status == http.StatusSwitchingProtocols || x.request.Method == http.MethodConnect && status == http.StatusOK
	x.request.Stream = upgraded || isEventStream(h)
	if !upgraded && !x.body.complete() && x.body.version == 1 {
		// Go's server would read the rest of this body as the next request.
		h.Set("Connection", "close")
	}
	x.compression.start(status, h, size)
	x.writer.WriteHeader(status)
}

// Write writes a part of the response's body, after writeHeader.
func (x *exchange) Write(data []byte) (n int, err error) {
	if x.compression.active {
		n, err = x.compression.write(x.writer, data)
	} else {
		n, err = x.writer.Write(data)
	}
	x.request.SentBytes += int64(n)
	return n, err
}

// flush sends the client everything that was written.
func (x *exchange) flush() error {
	if e := x.compression.encoder; e != nil {
		if err := e.Flush(); err != nil {
			return err
		}
	}
	return http.NewResponseController(x.writer).Flush()
}

// problemIncomplete is the problem of a response that did not reach the client completely.
const problemIncomplete = "the response ended early"

// end releases the task and reports the request.
func (x *exchange) end(r *http.Request) {
	x.attempt.end()
	x.private.end()
	x.compression.release()
	if x.body != nil {
		x.body.release()
	}
	if x.request.Problem == problemIncomplete && r.Context().Err() != nil {
		x.request.Problem = "the client closed the connection before the end of the response"
	}
	if x.proxy.options.Observe == nil {
		return
	}
	x.request.Duration = time.Since(x.request.Start)
	if x.body != nil {
		x.request.ReceivedBytes = x.body.read.Load()
	}
	x.proxy.options.Observe(x.request)
}
