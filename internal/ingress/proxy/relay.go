package proxy

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"
)

// relay sends a request to a task, and the task's response to the client. It returns an error only
// before the response has begun. After that, it ends an incomplete response with a panic, so that the
// client notices the failure.
func (x *exchange) relay(r *http.Request) error {
	next := x.taskRequest(r)
	response, err := x.roundTrip(next)
	x.endInformational()
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if x.body != nil {
		defer x.body.stop() // over HTTP/2, Close waits until the transport no longer reads the request
	}
	switch status := response.StatusCode; {
	case status == http.StatusSwitchingProtocols:
		return x.switchProtocols(r, next.Header.Get("Upgrade"), response)
	case status < http.StatusOK || status > 999:
		return invalidStatus(status)
	case status >= http.StatusBadRequest && x.route.errorPages != nil && x.replaceError(response):
		return nil
	}
	x.sendResponse(response)
	return nil
}

func invalidStatus(status int) error {
	return fmt.Errorf("the task sent the invalid status %d", status)
}

// taskRequest returns a copy of the client's request, without the parts that concern only the client's
// connection. `prepare` adds the headers that depend on the route.
func (x *exchange) taskRequest(r *http.Request) *http.Request {
	next := r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got1xxResponse: x.inform}))
	address := *r.URL
	next.URL, next.Close, next.Body, next.ContentLength, next.Trailer = &address, false, nil, 0, nil
	if x.body != nil && r.ContentLength != 0 && r.Method != http.MethodConnect {
		next.Body, next.ContentLength = x.body, r.ContentLength
		if len(r.Trailer) > 0 { // HTTP/1.1 has trailers only after a body in chunks
			next.ContentLength, next.TransferEncoding, next.Trailer = -1, []string{"chunked"}, x.body.trailers(r)
		}
	}

	h := make(http.Header, len(r.Header)+8) // with room for the headers of proxies
	next.Header = h
	copyEndToEnd(h, r.Header)
	removeProxyHeaders(h, x.client.proxied)
	if httpguts.HeaderValuesContainsToken(r.Header["Te"], "trailers") {
		h["Te"] = []string{"trailers"} // gRPC servers require it
	}
	h["Via"] = append(h["Via"], via(r.ProtoMajor, r.ProtoMinor))
	h["X-Forwarded-Host"] = []string{r.Host}
	if h["User-Agent"] == nil {
		h["User-Agent"] = []string{""} // otherwise, Go adds its own
	}
	if r.TLS != nil && !r.TLS.HandshakeComplete {
		h["Early-Data"] = []string{"1"} // RFC 8470, section 5.1
	}
	requestUpgrade(next, r)
	if !isStreamRequest(r) {
		x.compression.negotiate(h)
	}
	return next
}

// inform sends an informational response of the task, such as the status 103, to the client.
// http.Transport calls it in another goroutine, even after RoundTrip has returned an error.
func (x *exchange) inform(status int, header textproto.MIMEHeader) error {
	if status < http.StatusContinue {
		return invalidStatus(status)
	}
	x.informing.Lock()
	defer x.informing.Unlock()
	// Clients with HTTP/1.0, such as nginx as a load balancer, would take this response for the final
	// one (RFC 9110, section 15.2).
	if x.informed || x.request.Protocol == "HTTP/1.0" {
		return nil
	}
	h := x.header()
	own := maps.Clone(h)
	copyEndToEnd(h, http.Header(header))
	x.writer.WriteHeader(status)
	clear(h)
	maps.Copy(h, own)
	return nil
}

// endInformational makes inform ignore further responses.
func (x *exchange) endInformational() {
	x.informing.Lock()
	defer x.informing.Unlock()
	x.informed = true
}

var buffers = sync.Pool{New: func() any { return new([32 << 10]byte) }}

// download is the size from which the client receives the header of a response before the first data.
// For smaller responses, this would only cost time.
const download = 1 << 20

// sendResponse sends the response of a task to the client. If the task may pause in the body, each part
// is sent at once.
func (x *exchange) sendResponse(response *http.Response) {
	h := x.header()
	copyEndToEnd(h, response.Header)
	h["Via"] = append(h["Via"], via(response.ProtoMajor, response.ProtoMinor))
	if len(response.Trailer) > 0 {
		h["Trailer"] = []string{strings.Join(slices.Sorted(maps.Keys(response.Trailer)), ", ")}
	}
	x.compression.allowed = x.compression.allowed && isCompressible(response.Header)
	if response.Body == http.NoBody {
		x.writeHeader(response.StatusCode, response.ContentLength)
		return
	}

	buffer := buffers.Get().(*[32 << 10]byte)
	defer buffers.Put(buffer)
	eager := response.ContentLength < 0 || response.ContentLength >= download && !x.compression.allowed ||
		isEventStream(response.Header) || isIncremental(response.Header)
	var n int
	var err error
	if response.ContentLength < 0 && x.compression.allowed {
		n, err = x.readBeforeHeader(response, buffer[:])
	} else {
		x.writeHeader(response.StatusCode, response.ContentLength)
		if eager && !hasData(response.Body) {
			_ = x.flush() // an error also makes the next Write fail
		}
		n, err = response.Body.Read(buffer[:])
	}
	for ; ; n, err = response.Body.Read(buffer[:]) {
		if n > 0 {
			if _, failed := x.Write(buffer[:n]); failed != nil {
				err = failed
			}
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if eager || err != nil { // the client can use the start of an incomplete response
			_ = x.flush()
		}
		if err != nil {
			panic(http.ErrAbortHandler)
		}
	}
	x.compression.finish()
	if len(response.Trailer) > 0 {
		_ = x.flush() // Go's server sends trailers only after a response in chunks
		for name, values := range response.Trailer {
			if len(values) > 0 && (!x.compression.active || !slices.Contains(digests, name)) {
				h[http.TrailerPrefix+name] = values // the task need not have announced it
			}
		}
	}
}

// silence is how long the header of a response without a length waits for the first data, whose size
// decides whether the response is compressed. After a longer silence, the client receives the header,
// and the response stays uncompressed: it is a stream of messages rather than a page.
const silence = 100 * time.Millisecond

// readBeforeHeader reads the first data of a response, and then writes the header.
func (x *exchange) readBeforeHeader(response *http.Response, buffer []byte) (int, error) {
	sent := make(chan struct{})
	timer := time.AfterFunc(silence, func() {
		defer close(sent)
		x.compression.allowed = false
		x.writeHeader(response.StatusCode, -1)
		_ = x.flush()
	})
	n, err := response.Body.Read(buffer)
	if timer.Stop() {
		x.writeHeader(response.StatusCode, int64(n))
	} else {
		<-sent
	}
	return n, err
}

// hasData reports whether the start of a response's body is known to have arrived.
func hasData(body io.Reader) bool {
	direct, ok := body.(*directBody)
	return ok && direct.conn.reader.Buffered() > 0
}
