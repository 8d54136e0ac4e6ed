package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// TestHeadersThroughProxy sends one request with directTransport, and one with http.Transport.
func TestHeadersThroughProxy(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Link", "</style.css>; rel=preload")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Del("Link")
		delete(r.Header, "X-Request-Id")
		for name, value := range map[string]string{
			"Connection": "X-Hop", "X-Hop": "1", "Keep-Alive": "timeout=5", "Proxy-Authenticate": "Basic", "Via": "1.0 task", "Date": "", "X-End": "1",
			"Alt-Svc": `h3=":8443"`,
		} {
			w.Header().Set(name, value)
		}
		text := fmt.Sprint(r.Host, r.RequestURI, r.Header)
		w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		_, _ = io.WriteString(w, text)
	})
	in.setTasks(task)
	for _, method := range []string{http.MethodGet, http.MethodDelete} {
		var hints []string
		trace := &httptrace.ClientTrace{Got1xxResponse: func(status int, header textproto.MIMEHeader) error {
			hints = append(hints, fmt.Sprint(status, header))
			return nil
		}}
		r, _ := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace), method, in.plain.URL+"/a%2Fb?c", nil)
		r.Host = "shop.test"
		for name, value := range map[string]string{
			"Te": "trailers, deflate", "X_Real_Ip": "192.0.2.1", "X.Real.Ip": "192.0.2.1",
			"Connection": "X-Hop, keep-alive", "X-Hop": "1", "Keep-Alive": "timeout=5", "Proxy-Authorization": "Basic", "Proxy-Connection": "close",
			"Via": "1.0 other", "X-End": "1", "Accept-Encoding": "identity", "User-Agent": "",
		} {
			r.Header.Set(name, value)
		}
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		const request = "shop.test/a%2Fb?cmap[Accept-Encoding:[identity] Te:[trailers] Via:[1.0 other 1.1 Warren] X-End:[1] " +
			"X-Forwarded-For:[127.0.0.1] X-Forwarded-Host:[shop.test] X-Forwarded-Proto:[http] X-Real-Ip:[127.0.0.1]]"
		if err != nil || string(text) != request {
			t.Errorf("%s: the task received %s, %v", method, text, err)
		}
		response.Header.Del("Content-Length")
		const want = "[103 map[Link:[</style.css>; rel=preload]]] " +
			"map[Content-Type:[text/plain; charset=utf-8] Date:[] Via:[1.0 task 1.1 Warren] X-End:[1]]"
		if got := fmt.Sprint(hints, response.Header); got != want {
			t.Errorf("%s: the client received %s", method, got)
		}
	}
}

// Go's server panics if it must send such a status.
func TestInvalidStatusOfTask(t *testing.T) {
	in := newIngress(t)
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		task, _ := rawTask(t, "HTTP/1.1 099 Odd\r\nContent-Type: text/html\r\nTransfer-Encoding: chunked\r\n\r\n")
		in.setTasks(task)
		if status, _ := in.do(t, method, "shop.test", "/", nil); status != http.StatusBadGateway {
			t.Errorf("%s: status %d", method, status)
		}
	}
}

func TestEarlyDataIsMarked(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header["Early-Data"]) })
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, task)}, Routes: []*warrenv1.Route{{Host: "shop.test"}},
	}}})
	for complete, want := range map[bool]string{true: "[]", false: "[1]"} {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.test/", nil)
		r.TLS.HandshakeComplete = complete
		if in.ServeHTTP(w, r); w.Body.String() != want {
			t.Errorf("complete handshake: %t: the task received %s", complete, w.Body)
		}
	}
}

func TestResponseInChunks(t *testing.T) {
	in := newIngress(t)
	for _, c := range []struct {
		name, answer, text, trailer string
	}{
		{"one chunk", "2\r\nok\r\n0\r\n\r\n", "ok", ""},
		{"trailer that is not announced", "2\r\nok\r\n0\r\nX-Sum: 7\r\n\r\n", "ok", "7"},
		{"empty", "0\r\n\r\n", "", ""},
	} {
		for _, contentType := range []string{"text/html", "image/png"} { // only text can be compressed
			t.Run(c.name+", "+contentType, func(t *testing.T) {
				task, _ := rawTask(t, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Type: "+contentType+"\r\n\r\n"+c.answer)
				in.setTasks(task)
				response := in.open(t)
				defer response.Body.Close()
				if text, err := io.ReadAll(response.Body); err != nil || string(text) != c.text || response.Trailer.Get("X-Sum") != c.trailer {
					t.Errorf("%q, %v, trailers %v", text, err, response.Trailer)
				}
			})
		}
	}
}

func TestNoInformationalResponseOverHTTP10(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusEarlyHints) })
	in.setTasks(task)
	for _, method := range []string{http.MethodGet, http.MethodPost} { // with directTransport, and with http.Transport
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", in.plain.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "%s / HTTP/1.0\r\nHost: shop.test\r\n\r\n", method)
		if response, err := io.ReadAll(conn); err != nil || !strings.HasPrefix(string(response), "HTTP/1.0 200 OK\r\n") {
			t.Errorf("%s: %q, %v", method, response, err)
		}
	}
}

func TestRequestTrailersReachTask(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, string(body), r.Trailer)
	})
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, task)},
		Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_BOTH}},
	}}})
	// Over HTTP/2, a request can have both a length and trailers.
	for url, length := range map[string]int64{in.plain.URL: -1, in.secure.URL: 5} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, url, strings.NewReader("order"))
		r.Host, r.ContentLength, r.Trailer = "shop.test", length, http.Header{"X-Sum": {"7"}}
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if text, err := io.ReadAll(response.Body); err != nil || string(text) != "ordermap[X-Sum:[7]]" {
			t.Errorf("%s: the task received %q, %v", response.Proto, text, err)
		}
	}
}

// The task decides whether the client sends the body.
func TestExpectContinue(t *testing.T) {
	client, task := newIngress(t).connectBoth(t, "PUT / HTTP/1.1\r\nHost: shop.test\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
	if got := readHeader(t, task); !strings.Contains(got, "Expect: 100-continue") {
		t.Errorf("the task received\n%s", got)
	}
	fmt.Fprint(task, "HTTP/1.1 100 Continue\r\n\r\n")
	if got := readHeader(t, client); !strings.HasPrefix(got, "HTTP/1.1 100 ") {
		t.Errorf("the client received\n%s", got)
	}
	fmt.Fprint(client, "\r\n\r\n")
	readHeader(t, task) // the body
	fmt.Fprint(task, "HTTP/1.1 204 No Content\r\n\r\n")
	got := readHeader(t, client)
	if strings.HasPrefix(got, "HTTP/1.1 100 ") { // one is from Go's server, and one from the task
		got = readHeader(t, client)
	}
	if !strings.HasPrefix(got, "HTTP/1.1 204 ") {
		t.Errorf("the client received\n%s", got)
	}
}

// These responses are sent without a delay although they have a length.
func TestIncrementalResponseIsNotBuffered(t *testing.T) {
	for _, header := range []string{"Incremental: ?1", "Incremental: ?1;a=b", "Content-Type: text/event-stream"} {
		t.Run(header, func(t *testing.T) {
			client, task := newIngress(t).connectBoth(t, "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n")
			readHeader(t, task)
			fmt.Fprint(task, "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n"+header+"\r\n\r\n")
			readHeader(t, client)
			fmt.Fprint(task, "first\r\n\r\n")
			readHeader(t, client)
		})
	}
}

// gRPC reports most errors in a response that consists of a single frame with headers.
// It must arrive even if the client has not sent its first message yet.
func TestGRPCResponseWithoutMessages(t *testing.T) {
	in := newIngress(t)
	task := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "12")
		if r.URL.Path == "/announced" {
			w.Header().Set("Trailer", "Grpc-Message") // and never sent
			_ = http.NewResponseController(w).Flush()
		}
	}))
	task.Config.Protocols = new(http.Protocols)
	task.Config.Protocols.SetUnencryptedHTTP2(true)
	task.Start()
	defer task.Close()
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "api", Routes: []*warrenv1.Route{{Host: "api.test"}},
		Groups: []*warrenv1.WebTaskGroup{webGroup(1, webTask(t, "task", task.URL))},
	}}})
	for path, length := range map[string]int64{"/": 0, "/announced": -1} {
		body, client := io.Pipe()
		defer client.Close()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, in.secure.URL+path, body)
		r.Host, r.Header = "api.test", http.Header{"Content-Type": {"application/grpc"}}
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if _, err := io.ReadAll(response.Body); err != nil || response.ContentLength != length || response.Header.Get("Grpc-Status") != "12" {
			t.Errorf("%s: length %d, %v, %v", path, response.ContentLength, response.Header, err)
		}
	}
}
