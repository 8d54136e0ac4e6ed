package proxy

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// send sends a request for shop.test over plain HTTP, and returns the response with its body.
func (in *ingress) send(t *testing.T, method string, header http.Header, body io.Reader) (http.Header, []byte) {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), method, in.plain.URL, body)
	r.Host, r.Header = "shop.test", header
	response, err := in.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.Header, data
}

// decompress returns a reader of the original data.
func decompress(t *testing.T, encoding string, data io.Reader) io.Reader {
	t.Helper()
	var err error
	switch encoding {
	case "gzip":
		data, err = gzip.NewReader(data)
	case "zstd":
		data, err = zstd.NewReader(data, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<10))
	}
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestCompressionRules(t *testing.T) {
	type headers = map[string]string
	const vary = "Accept-Encoding"
	in := newIngress(t)
	for _, c := range []struct {
		name           string
		method, accept string // default: GET, gzip
		request        string // the Content-Type of the request
		status, size   int    // default: 200, 513
		chunked        bool
		task, route    headers // of the response
		encoding, vary string
		want           headers
	}{
		{name: "gzip", encoding: "gzip", vary: vary, want: headers{"Etag": `"7-gzip"`, "Accept-Ranges": ""}},
		{name: "zstd is preferred", accept: "gzip, deflate, br, zstd", encoding: "zstd", vary: vary, want: headers{"Etag": `"7-zstd"`}},
		{name: "large page", accept: "zstd", size: 3 << 20, encoding: "zstd", vary: vary},
		{name: "weights", accept: "zstd;q=0.5, GZIP ; Q=0.8", encoding: "gzip", vary: vary},
		{name: "refused encodings", accept: "zstd;q=0, gzip;q=0.0", vary: vary},
		{name: "invalid weight", accept: "gzip;q=7, zstd;q=0.9", encoding: "gzip", vary: vary},
		{name: "other encodings", accept: "br, *", vary: vary, want: headers{"Etag": `"7"`, "Accept-Ranges": "bytes", "Content-Length": "513"}},
		{name: "small", size: 512, want: headers{"Etag": `"7"`}},
		{name: "in chunks", chunked: true, encoding: "gzip", vary: vary},
		{name: "small in chunks", chunked: true, size: 512},
		{name: "small and incremental", size: 10, task: headers{"Incremental": "?1"}, encoding: "gzip", vary: vary},
		{name: "POST", method: "POST", encoding: "gzip", vary: vary},
		{name: "HEAD", method: "HEAD", encoding: "gzip", vary: vary, want: headers{"Etag": `"7-gzip"`, "Content-Length": ""}},
		{name: "error page", status: 404, encoding: "gzip", vary: vary},
		{name: "range", status: 206},
		{name: "stream of Connect", method: "POST", request: "application/connect+json"},
		{name: "image", task: headers{"Content-Type": "image/png"}},
		{name: "events", task: headers{"Content-Type": "text/event-stream"}},
		{name: "compressed by the task", task: headers{"Content-Encoding": "br"}, encoding: "br"},
		{name: "no-transform", task: headers{"Cache-Control": "private, no-transform"}},
		{name: "no-transform of the route", route: headers{"Cache-Control": "no-transform"}},
		{name: "Content-Digest", task: headers{"Content-Digest": "sha-256=:a:"}, want: headers{"Content-Digest": "sha-256=:a:"}},
		{name: "Repr-Digest", task: headers{"Repr-Digest": "sha-256=:a:"}},
		{name: "Digest", task: headers{"Digest": "sha-256=a"}},
		{name: "Content-MD5", task: headers{"Content-MD5": "a"}},
		{name: "digest as a trailer", chunked: true, task: headers{"Trailer": "Content-Digest"}},
		{name: "weak ETag", task: headers{"Etag": `W/"7"`}, encoding: "gzip", vary: vary, want: headers{"Etag": `W/"7"`}},
		{name: "Vary of the task", task: headers{"Vary": "Cookie, accept-encoding"}, encoding: "gzip", vary: "Cookie, accept-encoding"},
		{name: "Vary of the route", route: headers{"Vary": "Origin"}, encoding: "gzip", vary: "Origin|" + vary},
	} {
		t.Run(c.name, func(t *testing.T) {
			page := strings.Repeat("x", cmp.Or(c.size, 513))
			_, task := startTask(t, c.name, func(w http.ResponseWriter, _ *http.Request) {
				for _, all := range []headers{{"Content-Type": "text/html; charset=utf-8", "Etag": `"7"`, "Accept-Ranges": "bytes"}, c.task} {
					for name, value := range all {
						w.Header().Set(name, value)
					}
				}
				if !c.chunked {
					w.Header().Set("Content-Length", strconv.Itoa(len(page)))
				}
				w.WriteHeader(cmp.Or(c.status, http.StatusOK))
				_, _ = io.WriteString(w, page)
				_ = http.NewResponseController(w).Flush()
			})
			in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
				ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, task)},
				Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP, ResponseHeaders: c.route}},
			}}})
			header, data := in.send(t, c.method, http.Header{"Accept-Encoding": {cmp.Or(c.accept, "gzip")}, "Content-Type": {c.request}}, nil)
			if header.Get("Content-Encoding") != c.encoding || strings.Join(header["Vary"], "|") != c.vary {
				t.Errorf("got %v, want the encoding %q and Vary %q", header, c.encoding, c.vary)
			}
			for name, value := range c.want {
				if got := header.Get(name); got != value {
					t.Errorf("%s: %q, want %q", name, got, value)
				}
			}
			observed := <-in.observed
			if c.method == http.MethodHead {
				return
			}
			if text, err := io.ReadAll(decompress(t, c.encoding, bytes.NewReader(data))); err != nil || string(text) != page {
				t.Errorf("%d bytes, %v", len(text), err)
			}
			if observed.SentBytes != int64(len(page)) {
				t.Errorf("the access log has %d bytes, want the size before compression", observed.SentBytes)
			}
		})
	}
}

func TestProxyRestoresETagInIfNoneMatch(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header["If-None-Match"]) })
	in.setTasks(task)
	for accept, want := range map[string]string{
		"gzip": `["7", "8-zstd"]`, "gzip, zstd": `["7-gzip", "8"]`, "identity": `["7-gzip" "8-zstd"]`,
	} {
		_, got := in.send(t, http.MethodGet, http.Header{"Accept-Encoding": {accept}, "If-None-Match": {`"7-gzip"`, `"8-zstd"`}}, nil)
		if string(got) != want {
			t.Errorf("%s: the task received %s, want %s", accept, got, want)
		}
	}
}

func TestProxyRestoresETagInConditions(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test"})
	for _, c := range []struct{ method, name, sent, want string }{
		{"PUT", "If", `</a-gzip> (<urn:x-gzip> ["7-gzip"]) (Not ["8-zstd"])`, `</a-gzip> (<urn:x-gzip> ["7"]) (Not ["8"])`},
		{"PUT", "If-Match", `"7-zstd", "8--gzip"`, `"7", "8--gzip"`},
		{"PUT", "If-None-Match", `"7-zstd"`, `"7"`},
		{"GET", "If-Range", `"7-gzip"`, `"7-gzip"`},
	} {
		if got := in.fetch(t, c.method, "app.test/", nil, c.name, c.sent).task(t).Header.Get(c.name); got != c.want {
			t.Errorf("%s: the task received %s, want %s", c.name, got, c.want)
		}
	}
}

func TestCompressionRemovesUnannouncedDigest(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "app", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		_, _ = io.WriteString(w, strings.Repeat("x", 10_000))
		w.Header().Set(http.TrailerPrefix+"Content-Digest", "sha-256=:a:")
	}, &warrenv1.Route{Host: "app.test"})
	for _, encoding := range []string{"gzip", "identity"} {
		response, _ := in.sendRaw(t, "GET / HTTP/1.1\nHost: app.test\nAccept-Encoding: "+encoding+"\n\n")
		compressed := readReply(t, response).header.Get("Content-Encoding") != ""
		if digest := response.Trailer.Get("Content-Digest"); compressed != (encoding == "gzip") || compressed != (digest == "") {
			t.Errorf("%s: got %v with the digest %q", encoding, response.Header, digest)
		}
	}
}

// The client must be able to decompress each part of a page before the task sends the next part.
func TestCompressedPageIsSentInParts(t *testing.T) {
	in := newIngress(t)
	parts := []string{strings.Repeat("x", 1000), "y"}
	next := make(chan struct{})
	_, task := startTask(t, "task", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		for _, part := range parts {
			_, _ = io.WriteString(w, part)
			_ = http.NewResponseController(w).Flush()
			<-next
		}
	})
	in.setTasks(task)
	for _, encoding := range []string{"gzip", "zstd"} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, in.plain.URL, nil)
		r.Host, r.Header = "shop.test", http.Header{"Accept-Encoding": {encoding}}
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		page := decompress(t, encoding, response.Body)
		for _, part := range parts {
			got := make([]byte, len(part))
			if _, err := io.ReadFull(page, got); err != nil || string(got) != part {
				t.Errorf("%s: %.10q, %v", encoding, got, err)
			}
			next <- struct{}{}
		}
		if rest, err := io.ReadAll(page); err != nil || len(rest) > 0 {
			t.Errorf("%s: %q, %v at the end", encoding, rest, err)
		}
	}
}

func FuzzAcceptedEncoding(f *testing.F) {
	for _, seed := range []string{"gzip, zstd", "gzip;q=0", "ZSTD ; q=NaN;,", "*;q=1e999"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, header string) {
		if e := acceptedEncoding([]string{header}); e != nil && !strings.Contains(strings.ToUpper(header), strings.ToUpper(e.name)) {
			t.Errorf("%q does not name %s", header, e.name)
		}
	})
}
