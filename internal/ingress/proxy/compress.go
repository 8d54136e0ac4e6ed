package proxy

import (
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/net/http/httpguts"
)

// compressible contains the beginnings of the content types that are compressed for clients.
// text/event-stream is missing: compression would delay events.
var compressible = []string{
	"text/html", "text/css", "text/plain", "text/xml", "text/javascript", "text/csv", "text/markdown",
	"text/calendar", "text/vcard", "application/json", "application/ld+json", "application/geo+json",
	"application/problem+json", "application/manifest+json", "application/javascript",
	"application/x-javascript", "application/xml", "application/xhtml+xml", "application/atom+xml",
	"application/rss+xml", "application/wasm", "image/svg+xml", "font/ttf", "font/otf",
	"application/vnd.ms-fontobject",
}

// smallResponse is the size in bytes up to which responses stay uncompressed.
const smallResponse = 512

// encoder is a compressor that can be used for one response after another.
type encoder interface {
	io.WriteCloser
	Flush() error
	Reset(io.Writer)
}

// encoding is a value of Content-Encoding, with its unused encoders.
type encoding struct {
	name     string
	encoders sync.Pool
}

// encodings are in the order of preference. The constructors fail only for invalid options.
var encodings = []*encoding{
	{name: "zstd", encoders: sync.Pool{New: func() any {
		// The window decides how much memory the proxy and the client need for each response.
		e, _ := zstd.NewWriter(nil, zstd.WithWindowSize(128<<10), zstd.WithEncoderConcurrency(1), zstd.WithZeroFrames(true))
		return e
	}}},
	{name: "gzip", encoders: sync.Pool{New: func() any {
		e, _ := gzip.NewWriterLevel(nil, 5)
		return e
	}}},
}

// compression is the state of the compression of one response.
type compression struct {
	allowed  bool      // nothing that is known so far prevents compression
	accepted *encoding // by the client; nil: none
	active   bool      // the header says that the body is compressed
	encoder  encoder   // nil before the first data
	cached   string    // the client's If-None-Match, if it accepts an encoding
}

// negotiate allows compression, and chooses the encoding for a request. It restores the task's ETags in
// If-None-Match: see start.
func (c *compression) negotiate(request http.Header) {
	c.allowed, c.accepted = true, acceptedEncoding(request["Accept-Encoding"])
	if etags := request["If-None-Match"]; etags != nil && c.accepted != nil {
		c.cached = strings.Join(etags, ", ")
		request["If-None-Match"] = []string{strings.ReplaceAll(c.cached, "-"+c.accepted.name+`"`, `"`)}
	}
}

// restoreETags restores the task's ETags in the conditions of a request, including WebDAV's header If
// (RFC 4918, section 10.4). If-Range stays as it is: the client has the start of a compressed body, which
// a range of the task's body cannot continue.
func restoreETags(r *http.Request) {
	restore := func(name string) {
		if values := r.Header[name]; values != nil {
			restored := make([]string, len(values))
			for i, value := range values {
				restored[i] = taskETags.Replace(value)
			}
			r.Header[name] = restored
		}
	}
	restore("If-Match")
	restore("If")
	if r.Method != http.MethodGet && r.Method != http.MethodHead { // for caches, see negotiate
		restore("If-None-Match")
	}
}

// taskETags removes the encoding from ETags. "7--gzip" is from a program with Jetty, which has
// compressed the response itself and expects its own ETag.
var taskETags = strings.NewReplacer(`--gzip"`, `--gzip"`, `--zstd"`, `--zstd"`, `-zstd"`, `"`, `-gzip"`, `"`)

// acceptedEncoding returns the encoding with the highest weight in the header Accept-Encoding (RFC 9110,
// section 12.5.3), or nil. The client must name the encoding: * does not count.
func acceptedEncoding(header []string) *encoding {
	best, bestWeight := -1, 0.0
	for _, line := range header {
		for item := range strings.SplitSeq(line, ",") {
			name, parameters, _ := strings.Cut(item, ";")
			at := slices.IndexFunc(encodings, func(e *encoding) bool { return strings.EqualFold(e.name, strings.TrimSpace(name)) })
			if at < 0 {
				continue
			}
			if weight := weightOf(parameters); weight > bestWeight || weight == bestWeight && at < best {
				best, bestWeight = at, weight
			}
		}
	}
	if best < 0 {
		return nil
	}
	return encodings[best]
}

// weightOf returns the value of a parameter such as "q=0.5", or 1 if it is missing or invalid.
func weightOf(parameters string) float64 {
	first, _, _ := strings.Cut(parameters, ";")
	if value, ok := strings.CutPrefix(strings.ToLower(strings.TrimSpace(first)), "q="); ok {
		if weight, err := strconv.ParseFloat(value, 64); err == nil && weight >= 0 && weight <= 1 {
			return weight
		}
	}
	return 1
}

// isCompressible reports whether a response has a content type that is compressed.
func isCompressible(response http.Header) bool {
	contentType := response.Get("Content-Type")
	return slices.ContainsFunc(compressible, func(start string) bool { return strings.HasPrefix(contentType, start) })
}

// digests are the headers and trailers with a checksum that compression would make wrong (RFC 9530,
// sections 2 and 3). The last two are their predecessors.
var digests = []string{"Content-Digest", "Repr-Digest", "Digest", "Content-Md5"}

// hasDigest reports whether a response has a checksum, or announces one as a trailer.
func hasDigest(response http.Header) bool {
	trailers := response["Trailer"]
	return slices.ContainsFunc(digests, func(name string) bool {
		return response[name] != nil || httpguts.HeaderValuesContainsToken(trailers, name)
	})
}

// start decides whether a response is compressed, and changes its header accordingly. `size` is the length
// of the body, or else of its first part.
func (c *compression) start(status int, h http.Header, size int64) {
	// A cache finds the response to which the status 304 refers by its ETag (RFC 9111, section 4.3.4).
	if status == http.StatusNotModified && c.cached != "" {
		if etag := c.etag(h); etag != "" && strings.Contains(c.cached, etag) {
			h.Set("Etag", etag)
			c.allowed = true // the cached response is compressed, so it has the header Vary
		}
	}
	if !c.allowed {
		return
	}
	whole := status != http.StatusPartialContent && status != http.StatusNotModified
	varies := (size > smallResponse || isIncremental(h)) && whole && isCompressible(h) && !hasDigest(h) &&
		h.Get("Content-Encoding") == "" && !httpguts.HeaderValuesContainsToken(h["Cache-Control"], "no-transform")
	// Caches need this header also in uncompressed responses, and in the status 304 (RFC 9110, section 15.4.5).
	if (varies || status == http.StatusNotModified) && !httpguts.HeaderValuesContainsToken(h["Vary"], "Accept-Encoding") {
		h["Vary"] = append(h["Vary"], "Accept-Encoding")
	}
	if !varies || c.accepted == nil {
		return
	}
	c.active = true
	h["Content-Encoding"] = []string{c.accepted.name}
	delete(h, "Content-Length")
	delete(h, "Accept-Ranges") // the task's ranges refer to the uncompressed body
	if etag := c.etag(h); etag != "" {
		h.Set("Etag", etag)
	}
}

// etag returns the ETag of the compressed response, or "" if the task's ETag stays. A strong ETag stands
// for exact bytes (RFC 9110, section 8.8.3.3), so "7" becomes "7-gzip".
func (c *compression) etag(h http.Header) string {
	etag := h.Get("Etag")
	if etag == "" || strings.HasPrefix(etag, "W/") {
		return ""
	}
	return strings.TrimSuffix(etag, `"`) + "-" + c.accepted.name + `"`
}

// write compresses a part of the body. A response without a body never takes an encoder.
func (c *compression) write(client io.Writer, data []byte) (int, error) {
	if c.encoder == nil {
		c.encoder = c.accepted.encoders.Get().(encoder)
		c.encoder.Reset(client)
	}
	return c.encoder.Write(data)
}

// finish sends the end of a compressed body.
func (c *compression) finish() {
	if c.encoder != nil {
		_ = c.encoder.Close() // fails only if the client has gone
		c.release()
	}
}

// release keeps the encoder for other responses.
func (c *compression) release() {
	if c.encoder != nil {
		c.encoder.Reset(nil)
		c.accepted.encoders.Put(c.encoder)
		c.encoder = nil
	}
}
