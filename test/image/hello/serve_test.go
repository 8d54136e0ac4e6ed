package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

func listen(t *testing.T) net.Listener {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return listener
}

// startServing starts a server, which serves until stop is called. The channel `done` then receives
// the server's error, or nil.
func startServing(t *testing.T, listener net.Listener, host string) (stop func(), done <-chan error) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- serveOn(ctx, listener, answerer{host: host, version: "1"}) }()
	t.Cleanup(stop)
	return stop, ended
}

func awaitEnd(t *testing.T, done <-chan error) {
	t.Helper()
	select {
	case err := <-done:
		if err != nil {
			t.Errorf("serving ended with %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("serving did not end")
	}
}

func TestHelloServerAnswersWithClientAddress(t *testing.T) {
	t.Parallel()
	listener := listen(t)
	startServing(t, listener, "web.1")
	var output bytes.Buffer
	if err := get(t.Context(), &output, []string{"http://" + listener.Addr().String(), "2"}); err != nil {
		t.Fatal(err)
	}
	if want := strings.Repeat("hello from web.1, version 1, from=127.0.0.1\n", 2); output.String() != want {
		t.Errorf("the answers are %q, want %q", output.String(), want)
	}
}

func TestGetEachCommandPrintsAnswerAndClientAddress(t *testing.T) {
	t.Parallel()
	listener := listen(t)
	startServing(t, listener, "web.1")
	var output bytes.Buffer
	if err := getEach(t.Context(), &output, []string{"http://" + listener.Addr().String()}); err != nil {
		t.Fatal(err)
	}
	if want := "127.0.0.1: hello from web.1, version 1, from=127.0.0.1\n"; output.String() != want {
		t.Errorf("the answers are %q, want %q", output.String(), want)
	}
}

func TestHelloServerStopsWithoutLostRequests(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"kept connections":         {"http", "/quiet"},
		"a connection per request": {"http", "/quiet", "--keepalive=false"},
		"HTTP/2":                   {"http", "/quiet", "--http2"},
		"bodies":                   {"http", "/transfer?size=100000", "--post", "100000"},
		"WebSockets":               {"ws", "/echo"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first, second, front := listen(t), listen(t), listen(t)
			stop, done := startServing(t, first, "first")
			startServing(t, second, "second")
			rotation := startRotation(front, first.Addr())
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() {
				defer cancel()
				rotation.awaitAnswers()
				rotation.turnTo(second.Addr())
				stop()
				awaitEnd(t, done)
				rotation.awaitAnswers()
			}()
			var output bytes.Buffer
			url := args[0] + "://" + front.Addr().String() + args[1]
			if err := load(ctx, &output, append([]string{url, "--for", "2m", "--connections", "4"}, args[2:]...)); err != nil {
				t.Error(err)
			}
			if !strings.Contains(output.String(), "failed=0") || !strings.Contains(output.String(), "tasks=2") {
				t.Errorf("load says\n%s", output.String())
			}
			<-ctx.Done()
			front.Close()
			rotation.wait()
		})
	}
}

// rotation simulates the virtual address of a service: it forwards each new connection to the
// current server.
type rotation struct {
	mu     sync.Mutex
	server net.Addr
	group  sync.WaitGroup
	// reads receives a value, if somebody waits for one, whenever a server has sent data.
	reads chan struct{}
}

func startRotation(front net.Listener, server net.Addr) *rotation {
	r := &rotation{server: server, reads: make(chan struct{})}
	r.group.Go(func() {
		for {
			client, err := front.Accept()
			if err != nil {
				return
			}
			r.mu.Lock()
			conn, err := net.Dial(r.server.Network(), r.server.String())
			r.mu.Unlock()
			if err != nil {
				client.Close()
				continue
			}
			r.group.Go(func() { r.splice(client, conn) })
		}
	})
	return r
}

// turnTo makes another server the current server, to which rotation forwards new connections. When
// turnTo returns, rotation no longer opens connections to the old server.
func (r *rotation) turnTo(server net.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.server = server
}

func (r *rotation) wait() { r.group.Wait() }

// awaitAnswers waits, for at most a minute, until the servers have sent data 200 times. This is much
// more than the handshakes and one unfinished answer on each connection need.
func (r *rotation) awaitAnswers() {
	limit := time.After(time.Minute)
	for range 200 {
		select {
		case <-r.reads:
		case <-limit:
			return
		}
	}
}

// Write implements io.Writer for the data that servers send.
func (r *rotation) Write(data []byte) (int, error) {
	select {
	case r.reads <- struct{}{}:
	default:
	}
	return len(data), nil
}

func (r *rotation) splice(client, server net.Conn) {
	var both sync.WaitGroup
	for to, from := range map[net.Conn]io.Reader{client: io.TeeReader(server, r), server: client} {
		both.Go(func() {
			io.Copy(to, from)
			to.(*net.TCPConn).CloseWrite()
		})
	}
	both.Wait()
	client.Close()
	server.Close()
}

func TestHelloServerStopsDespiteIdleClient(t *testing.T) {
	t.Parallel()
	listener := listen(t)
	stop, done := startServing(t, listener, "web.1")
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://web/", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := request.Write(conn); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	stop()
	awaitEnd(t, done)
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Errorf("the connection ended with %v", err)
	}
}
