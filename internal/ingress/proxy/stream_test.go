package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// echo upgrades the connection and returns each line that it receives.
func echo(w http.ResponseWriter, r *http.Request) {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		http.Error(w, "no upgrade", http.StatusBadRequest)
		return
	}
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	for {
		line, err := rw.ReadString('\n')
		if err != nil {
			return
		}
		_, _ = io.WriteString(conn, line)
	}
}

// WebSockets must stay open when their route and their task are replaced.
func TestWebSocketStaysOpenWhenRouteChanges(t *testing.T) {
	in := newIngress(t)
	_, old := startTask(t, "old", echo)
	_, next := startTask(t, "next", name("next"))
	in.setTasks(old)

	conn, err := net.Dial("tcp", in.plain.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /socket HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: x\r\n\r\n")
	reader := bufio.NewReader(conn)
	response, err := http.ReadResponse(reader, nil)
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatal(response, err)
	}
	defer response.Body.Close()
	say := func(line string) {
		t.Helper()
		fmt.Fprintln(conn, line)
		if got, err := reader.ReadString('\n'); err != nil || got != line+"\n" {
			t.Errorf("%q, %v after %s", got, err, line)
		}
	}
	say("before")
	known := in.task("old")
	in.setTasks(next)
	say("task withdrawn")
	in.Apply(&warrenv1.IngressUpdate{RemovedServices: []string{"shop"}})
	say("route removed")
	if running := known.running.Load(); running != 1 {
		t.Errorf("the task has %d running requests, want 1", running)
	}
	in.Close()
	if _, err := io.ReadAll(reader); err != nil {
		t.Errorf("after Close: %v", err)
	}
	if observed := <-in.observed; observed.Status != http.StatusSwitchingProtocols || !observed.Stream {
		t.Errorf("observed %+v", observed)
	}
}

func TestProxyRemovesRequestForHTTP2Upgrade(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header["Upgrade"]) })
	in.setTasks(task)
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, in.plain.URL, nil)
	r.Host = "shop.test"
	r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"h2c"}}
	response, err := in.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if text, err := io.ReadAll(response.Body); err != nil || string(text) != "[]" {
		t.Errorf("the task received Upgrade: %s, %v", text, err)
	}
}

// httptest has no WebSockets over HTTP/2, so this test calls the proxy like Go's HTTP/2 server.
func TestWebSocketOverHTTP2(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", echo)
	in.setTasks(task)
	fromClient, client := io.Pipe()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodConnect, "/socket", fromClient)
	r.Proto, r.ProtoMajor, r.ProtoMinor, r.Host, r.URL.Path = "HTTP/2.0", 2, 0, "shop.test", "/socket"
	r.Header[":protocol"] = []string{"websocket"}
	toClient, w := io.Pipe()
	go func() {
		writer := pipeWriter{httptest.NewRecorder(), w}
		in.ServeHTTP(writer, r)
		w.Close()
	}()
	go fmt.Fprintln(client, "hello")
	if line, err := bufio.NewReader(toClient).ReadString('\n'); err != nil || line != "hello\n" {
		t.Errorf("%q, %v", line, err)
	}
	client.Close()
	if observed := <-in.observed; observed.Status != http.StatusOK || !observed.Stream {
		t.Errorf("observed %+v", observed)
	}
	if status, _ := in.do(t, http.MethodConnect, "shop.test", "/", nil); status != http.StatusMethodNotAllowed {
		t.Errorf("status %d for CONNECT", status)
	}
}

type pipeWriter struct {
	*httptest.ResponseRecorder
	body io.Writer
}

func (w pipeWriter) Write(p []byte) (int, error) { return w.body.Write(p) }

// A task that has sent only a header, or only the first message, must not keep the client waiting.
func TestProxyForwardsStreamAtOnce(t *testing.T) {
	in := newIngress(t)
	next := make(chan struct{})
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.URL.Query().Get("type"))
		if r.URL.Query().Has("length") {
			w.Header().Set("Content-Length", "5000000")
		}
		_ = http.NewResponseController(w).Flush()
		<-next // the client must receive the header before
		fmt.Fprint(w, "data: 1")
		_ = http.NewResponseController(w).Flush()
		<-next
		fmt.Fprint(w, "data: 2")
	})
	in.setTasks(task)
	for _, query := range []string{
		"type=text/event-stream", "type=application/x-ndjson", "type=application/json", "type=text/plain", "type=video/mp4&length",
	} {
		t.Run(query, func(t *testing.T) {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, in.plain.URL+"/?"+query, nil) // accepts gzip
			r.Host = "shop.test"
			response, err := in.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			next <- struct{}{}
			first := make([]byte, 7)
			if _, err := io.ReadFull(response.Body, first); err != nil || string(first) != "data: 1" {
				t.Errorf("%q, %v", first, err)
			}
			next <- struct{}{}
			if rest, err := io.ReadAll(response.Body); (err != nil) != strings.HasSuffix(query, "length") || string(rest) != "data: 2" {
				t.Errorf("%q, %v", rest, err)
			}
			if observed := <-in.observed; observed.Stream != (query == "type=text/event-stream") {
				t.Errorf("observed %+v", observed)
			}
		})
	}
}

// A client sends the ETag of a compressed page back when it saves the page.
func TestProxyRestoresETagInIfMatch(t *testing.T) {
	in := newIngress(t)
	own := `"7"`
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && r.Header.Get("If-Match") != own {
			w.WriteHeader(http.StatusPreconditionFailed)
			return
		}
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("ETag", own)
		if own != `"7"` {
			w.Header().Set("Content-Encoding", "gzip") // Jetty changes the ETag if it compresses the response itself
		}
		fmt.Fprint(w, strings.Repeat("hello ", 200))
	})
	in.setTasks(task)
	for _, encoding := range []string{"gzip", "zstd", "identity", "jetty"} {
		etag := ""
		if encoding == "jetty" {
			own = `"7--gzip"`
		}
		for _, method := range []string{http.MethodGet, http.MethodPut} {
			r, _ := http.NewRequestWithContext(t.Context(), method, in.plain.URL, nil)
			r.Host = "shop.test"
			r.Header.Set("Accept-Encoding", encoding)
			if method == http.MethodPut {
				r.Header.Set("If-Match", etag)
			}
			response, err := in.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != http.StatusOK {
				t.Errorf("%s with If-Match: %s: status %d", method, etag, response.StatusCode)
			}
			etag = response.Header.Get("ETag")
		}
	}
}

func TestProxyCompressesPages(t *testing.T) {
	in := newIngress(t)
	page := strings.Repeat("hello ", 200)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.URL.Query().Get("type"))
		if r.URL.Query().Has("flush") {
			w.Header().Set("Trailer", "X-Sum")
			_ = http.NewResponseController(w).Flush()
		}
		fmt.Fprint(w, page)
		w.Header().Set("X-Sum", "1")
	})
	in.setTasks(task)
	for query, compressed := range map[string]bool{"type=text/html": true, "type=application/json&flush": true, "type=image/png": false, "type=image/png&flush": false} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, in.plain.URL+"/?"+query, nil)
		r.Host = "shop.test"
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err != nil || string(text) != page || response.Uncompressed != compressed {
			t.Errorf("%s: compressed: %t, %.20q (%d bytes), %v", query, response.Uncompressed, text, len(text), err)
		}
		if trailer := response.Trailer.Get("X-Sum"); strings.HasSuffix(query, "flush") && trailer != "1" {
			t.Errorf("%s: trailer %q", query, trailer)
		}
	}
}

// A task that closes idle connections can do this in the moment in which the next request arrives. The
// proxy must not send a POST on a connection that could end like this, because it cannot repeat it.
func TestRequestsSurviveClosedIdleConnections(t *testing.T) {
	t.Parallel()
	in := newIngress(t)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const keepAlive = freshTime + 50*time.Millisecond
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				reader := bufio.NewReader(conn)
				r, err := http.ReadRequest(reader)
				if err != nil {
					return
				}
				_, _ = io.Copy(io.Discard, r.Body)
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
				_, _ = http.ReadRequest(reader) // comes after keepAlive, and gets no answer
			}()
		}
	}()
	in.setTasks(webTask(t, "task", "http://"+l.Addr().String()))
	for _, method := range []string{http.MethodPost, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodGet, http.MethodGet} {
		var body io.Reader
		if method != http.MethodGet {
			body = strings.NewReader("order")
		}
		if status, _ := in.do(t, method, "shop.test", "/", body); status != http.StatusOK {
			t.Errorf("%s: status %d", method, status)
		}
		time.Sleep(keepAlive) // only time makes a connection idle
	}
}

// A client must notice that a response is incomplete.
func TestClientDetectsIncompleteResponse(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "first part")
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	in.setTasks(task)
	response := in.open(t)
	defer response.Body.Close()
	if text, err := io.ReadAll(response.Body); err == nil || string(text) != "first part" {
		t.Errorf("%q, %v", text, err)
	}
	if observed := <-in.observed; observed.Status != http.StatusOK || observed.Problem == "" || observed.Retries != 0 || observed.Stream {
		t.Errorf("observed %+v", observed)
	}
	if running := in.task("task").running.Load(); running != 0 {
		t.Errorf("the task has %d running requests", running)
	}
}

// gRPC needs HTTP/2, trailers, and both directions at the same time.
func TestProxyForwardsGRPC(t *testing.T) {
	in := newIngress(t)
	task := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 || r.Header.Get("Te") != "trailers" {
			t.Errorf("the task received %s with Te: %q", r.Proto, r.Header.Get("Te"))
		}
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Trailer", "Grpc-Status")
		lines := bufio.NewReader(r.Body)
		for {
			line, err := lines.ReadString('\n')
			if err != nil {
				break
			}
			_, _ = io.WriteString(w, line)
			_ = http.NewResponseController(w).Flush()
		}
		w.Header().Set("Grpc-Status", "0")
		w.Header().Set(http.TrailerPrefix+"Grpc-Message", "ok")
	}))
	task.Config.Protocols = new(http.Protocols)
	task.Config.Protocols.SetUnencryptedHTTP2(true)
	task.Start()
	defer task.Close()
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "api", Routes: []*warrenv1.Route{{Host: "api.test"}},
		Groups: []*warrenv1.WebTaskGroup{webGroup(1, webTask(t, "task", task.URL))},
	}}})

	body, client := io.Pipe()
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, in.secure.URL+"/Service/Method", body)
	r.Host = "api.test"
	r.Header.Set("Content-Type", "application/grpc+proto")
	r.Header.Set("Te", "trailers")
	go fmt.Fprintln(client, "one")
	response, err := in.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	reader := bufio.NewReader(response.Body)
	for _, next := range []string{"two", ""} {
		if line, err := reader.ReadString('\n'); err != nil || line == "" {
			t.Fatalf("%q, %v", line, err)
		}
		if next != "" {
			fmt.Fprintln(client, next)
		}
	}
	client.Close()
	if rest, err := io.ReadAll(reader); err != nil || len(rest) > 0 {
		t.Errorf("%q, %v at the end", rest, err)
	}
	if response.ProtoMajor != 2 || response.Trailer.Get("Grpc-Status") != "0" || response.Trailer.Get("Grpc-Message") != "ok" {
		t.Errorf("%s with trailers %v", response.Proto, response.Trailer)
	}
}

func TestProxyConnectsToTaskWithHTTPS(t *testing.T) {
	in := newIngress(t)
	task := httptest.NewTLSServer(name("encrypted"))
	defer task.Close()
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, webTask(t, "task", task.URL))},
		Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP, Protocol: warrenv1.TaskProtocol_TASK_PROTOCOL_HTTPS}},
	}}})
	if status, text := in.get(t, "shop.test", "/"); status != http.StatusOK || text != "encrypted" {
		t.Errorf("%d %s", status, text)
	}
}

func TestWithdrawingTaskClosesIdleConnections(t *testing.T) {
	for _, protocol := range []warrenv1.TaskProtocol{warrenv1.TaskProtocol_TASK_PROTOCOL_UNSPECIFIED, warrenv1.TaskProtocol_TASK_PROTOCOL_H2C} {
		t.Run(protocol.String(), func(t *testing.T) {
			in := newIngress(t)
			closed := make(chan struct{}, 10)
			task := httptest.NewUnstartedServer(name("task"))
			task.Config.Protocols = new(http.Protocols)
			task.Config.Protocols.SetHTTP1(protocol != warrenv1.TaskProtocol_TASK_PROTOCOL_H2C)
			task.Config.Protocols.SetUnencryptedHTTP2(protocol == warrenv1.TaskProtocol_TASK_PROTOCOL_H2C)
			task.Config.ConnState = func(_ net.Conn, state http.ConnState) {
				if state == http.StateClosed {
					closed <- struct{}{}
				}
			}
			task.Start()
			defer task.Close()
			web := &warrenv1.WebService{
				ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, webTask(t, "task", task.URL))},
				Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP, Protocol: protocol}},
			}
			in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{web}})
			for range 3 {
				if status, _ := in.get(t, "shop.test", "/"); status != http.StatusOK {
					t.Errorf("status %d", status)
				}
				<-in.observed
			}
			if len(closed) > 0 {
				t.Error("the connection to the task was not kept")
			}
			in.Apply(&warrenv1.IngressUpdate{RemovedServices: []string{"shop"}})
			<-closed
		})
	}
}

func TestTaskRequestIsCanceledWhenClientDisconnects(t *testing.T) {
	in := newIngress(t)
	arrived, gone := make(chan struct{}), make(chan struct{})
	_, task := startTask(t, "task", func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-r.Context().Done()
		close(gone)
	})
	in.setTasks(task)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-arrived
		cancel()
	}()
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, in.plain.URL, nil)
	r.Host = "shop.test"
	if response, err := in.client.Do(r); err == nil {
		response.Body.Close()
		t.Error("the canceled request has an answer")
	}
	<-gone
	if observed := <-in.observed; observed.Status != 499 || observed.Retries != 0 {
		t.Errorf("observed %+v", observed)
	}
}
