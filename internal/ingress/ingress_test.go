package ingress

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/quic-go/quic-go/http3"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// processEnv is an environment variable. If it is set, the test program runs as a warren-ingress
// process, which connects to the agent's socket at this path.
const processEnv = "WARREN_TEST_INGRESS_AGENT"

func TestMain(m *testing.M) {
	if code, launched := Launch(); launched {
		os.Exit(code)
	}
	socket := os.Getenv(processEnv)
	if socket == "" {
		os.Exit(m.Run())
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP)
	fmt.Println("pid", os.Getpid())
	err := Run(ctx, Config{
		AgentSocket: socket, HTTPAddr: "127.0.0.1:0", HTTPSAddr: "127.0.0.1:0", DrainTimeout: time.Minute, Reload: reload,
		Notify: func(string) {}, Logger: slog.New(slog.NewTextHandler(os.Stdout, nil)),
	}, func() { fmt.Println("ready", os.Getpid()) })
	stop()
	fmt.Println("ended", os.Getpid(), err)
	if err != nil {
		os.Exit(1)
	}
}

// agent is a mock of the agent and the managers: it sends routes, and sends each shared file that a
// process writes to all processes.
type agent struct {
	warrenv1connect.UnimplementedIngressServiceHandler
	socket string
	lines  chan string // of access logs
	issued chan string // the hosts of new certificates

	mu       sync.Mutex
	services []*warrenv1.WebService
	files    map[string]*warrenv1.SharedFile
	sessions map[chan *warrenv1.IngressUpdate]bool
}

func startAgent(t *testing.T, services ...*warrenv1.WebService) *agent {
	t.Helper()
	a := &agent{
		socket: filepath.Join(t.TempDir(), "s"), lines: make(chan string, 100), issued: make(chan string, 100), services: services,
		files: map[string]*warrenv1.SharedFile{}, sessions: map[chan *warrenv1.IngressUpdate]bool{},
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", a.socket)
	if err != nil {
		t.Fatal(err)
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	mux := http.NewServeMux()
	srv := connect.NewServer()
	warrenv1connect.RegisterIngressServiceHandler(srv, a)
	connecthttp.Mount(mux, srv)
	server := &http.Server{Handler: mux, Protocols: protocols, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return a
}

func (a *agent) AttendIngress(ctx context.Context, stream warrenv1connect.IngressServiceAttendIngressServerStream) error {
	updates := make(chan *warrenv1.IngressUpdate, 100)
	a.mu.Lock()
	full := &warrenv1.IngressUpdate{Full: true, Services: a.services, Settings: &warrenv1.IngressSettings{ManagesCertificates: true, ClusterId: "c"}}
	for _, f := range a.files {
		full.Files = append(full.Files, f)
	}
	updates <- full
	a.sessions[updates] = true
	a.mu.Unlock()
	defer func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.sessions, updates)
	}()
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for {
			m, err := stream.Receive()
			if err != nil {
				return
			}
			for _, line := range m.GetAccess().GetLines() {
				a.lines <- line.ServiceId + " " + string(line.Line)
			}
			for _, c := range m.GetCertificates().GetCertificates() {
				if c.ExpiresAt != nil {
					a.issued <- c.Host
				}
			}
		}
	}()
	for version := uint64(1); ; version++ {
		select {
		case u := <-updates:
			u.Version = version
			if err := stream.Send(&warrenv1.AttendIngressResponse{Message: &warrenv1.AttendIngressResponse_Update{Update: u}}); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (a *agent) WriteSharedFile(_ context.Context, r *warrenv1.WriteSharedFileRequest) (*warrenv1.WriteSharedFileResponse, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f := &warrenv1.SharedFile{Name: r.Name, Content: r.Content}
	a.files[f.Name] = f
	if r.Delete {
		delete(a.files, f.Name)
	}
	for updates := range a.sessions {
		if r.Delete {
			updates <- &warrenv1.IngressUpdate{RemovedFiles: []string{f.Name}}
			continue
		}
		updates <- &warrenv1.IngressUpdate{Files: []*warrenv1.SharedFile{f}}
	}
	return &warrenv1.WriteSharedFileResponse{}, nil
}

// file returns a shared file, and waits until the process has written it.
func (a *agent) file(t *testing.T, name string) []byte {
	t.Helper()
	for t.Context().Err() == nil {
		a.mu.Lock()
		f := a.files[name]
		a.mu.Unlock()
		if f != nil {
			return f.Content
		}
		time.Sleep(time.Millisecond)
	}
	t.Fatal("no file " + name)
	return nil
}

// process runs warren-ingress as a process, so that it can replace itself.
type process struct {
	output *bufio.Scanner
	http   string
	https  string
	sent   bytes.Buffer
	pid    int // set by startShop
}

func startProcess(t *testing.T, a *agent) *process {
	t.Helper()
	p := &process{}
	listen := func(network string) syscall.Conn {
		if network == "udp" {
			c, err := new(net.ListenConfig).ListenPacket(t.Context(), network, p.https)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
			return c.(*net.UDPConn)
		}
		l, err := new(net.ListenConfig).Listen(t.Context(), network, "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l.(*net.TCPListener)
	}
	httpListener, httpsListener := listen("tcp").(*net.TCPListener), listen("tcp").(*net.TCPListener)
	p.http, p.https = httpListener.Addr().String(), httpsListener.Addr().String()
	sockets := &sockets{http: []*net.TCPListener{httpListener}, https: []*net.TCPListener{httpsListener}, quic: []*net.UDPConn{listen("udp").(*net.UDPConn)}}
	var files []*os.File
	for _, s := range []interface{ File() (*os.File, error) }{sockets.http[0], sockets.https[0], sockets.quic[0]} {
		f, err := s.File()
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		files = append(files, f)
	}
	// A shell knows its process id, which systemd's protocol needs.
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", `LISTEN_PID=$$ exec "$0"`, os.Args[0])
	cmd.Env = append(os.Environ(), processEnv+"="+a.socket, "LISTEN_FDS=3", "LISTEN_FDNAMES=http:https:http3", "GODEBUG=http2xconnect=1")
	cmd.ExtraFiles = files
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = writer, writer
	p.output = bufio.NewScanner(io.TeeReader(reader, io.MultiWriter(&p.sent, t.Output())))
	if err := errors.Join(cmd.Start(), writer.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait()
		reader.Close()
		if t.Failed() {
			t.Log("output of the processes:\n" + p.sent.String())
		}
	})
	return p
}

// await waits for a line of the output that starts with a word, and returns the process id after it.
func (p *process) await(t *testing.T, word string) int {
	t.Helper()
	for p.output.Scan() {
		if rest, is := strings.CutPrefix(p.output.Text(), word+" "); is {
			id, _, _ := strings.Cut(rest, " ")
			pid, err := strconv.Atoi(id)
			if err != nil {
				t.Fatal(err)
			}
			return pid
		}
	}
	t.Fatalf("the processes ended without %q", word)
	return 0
}

func kill(t *testing.T, pid int, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(pid, s); err != nil {
		t.Error(err)
	}
}

// answer is a response whose body was read.
type answer struct {
	Proto, Status string
	StatusCode    int
	Header        http.Header
	Uncompressed  bool
}

func get(t *testing.T, client *http.Client, url string) (answer, string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer{response.Proto, response.Status, response.StatusCode, response.Header, response.Uncompressed}, string(text)
}

// TestIngressProcessServesRouteAndIsReplaced follows a route from the agent to a task over all
// versions of HTTP, with a certificate of the internal CA. Then a new process replaces the first
// one, while a client has a connection and a request runs.
func TestIngressProcessServesRouteAndIsReplaced(t *testing.T) {
	t.Parallel()
	finish := make(chan struct{})
	task := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		for name := range r.Header {
			if strings.Contains(name, "_") {
				t.Errorf("the task has received the header %s", name)
			}
		}
		if r.URL.Path == "/slow" {
			fmt.Fprint(w, "hello ")
			_ = http.NewResponseController(w).Flush()
			<-finish
		}
		fmt.Fprint(w, strings.Repeat("hello ", 200))
	}))
	t.Cleanup(task.Close)
	host, port, err := net.SplitHostPort(task.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		t.Fatal(err)
	}
	a := startAgent(t, &warrenv1.WebService{
		ServiceId: "s1", ServiceName: "shop", Routes: []*warrenv1.Route{{Host: "shop.internal"}},
		Groups: []*warrenv1.WebTaskGroup{{Weight: 1, Tasks: []*warrenv1.WebTask{{TaskId: "t1", Address: host, DefaultPort: uint32(number)}}}},
	})
	p := startProcess(t, a)
	first := p.await(t, "ready")
	<-a.issued

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(a.file(t, "internal/ca.crt")) {
		t.Fatal("the certificate of the internal CA is not readable")
	}
	trust := &tls.Config{RootCAs: roots, ServerName: "shop.internal"}
	client := func(http2 bool) *http.Client {
		transport := &http.Transport{
			TLSClientConfig: trust.Clone(), ForceAttemptHTTP2: http2,
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				to := p.https
				if strings.HasSuffix(address, ":80") {
					to = p.http
				}
				return new(net.Dialer).DialContext(ctx, network, to)
			},
		}
		t.Cleanup(transport.CloseIdleConnections)
		return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	}
	h1, h2 := client(false), client(true)
	if response, _ := get(t, h1, "http://shop.internal/x?y"); response.Header.Get("Location") != "https://shop.internal/x?y" {
		t.Errorf("plain HTTP: got %s, %v, want a redirect", response.Status, response.Header)
	}
	unencrypted := client(false)
	unencrypted.Transport.(*http.Transport).Protocols = new(http.Protocols)
	unencrypted.Transport.(*http.Transport).Protocols.SetUnencryptedHTTP2(true)
	if response, _ := get(t, unencrypted, "http://shop.internal/"); response.Proto != "HTTP/2.0" || response.StatusCode != http.StatusPermanentRedirect {
		t.Errorf("HTTP/2 without encryption: got %s %s, want a redirect", response.Proto, response.Status)
	}
	unencrypted.CloseIdleConnections()
	for want, c := range map[string]*http.Client{"HTTP/1.1": h1, "HTTP/2.0": h2} {
		response, text := get(t, c, "https://shop.internal/")
		if response.Proto != want || !strings.HasPrefix(text, "hello") || !response.Uncompressed || response.Header.Get("Alt-Svc") == "" || response.Header.Get("Server") != "" {
			t.Errorf("%s: got %s %s, %v, %.20q", want, response.Proto, response.Status, response.Header, text)
		}
	}
	// The proxy removes the header, and refuses the host.
	for host, want := range map[string]int{"shop.internal": http.StatusOK, "..": http.StatusBadRequest} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.internal/", nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Host = host
		request.Header.Set("X_Forwarded_For", "192.0.2.1")
		response, err := h1.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("host %q: status %d, want %d", host, response.StatusCode, want)
		}
	}
	h3 := func() {
		t.Helper()
		transport := &http3.Transport{TLSClientConfig: trust.Clone()}
		defer transport.Close()
		if response, text := get(t, &http.Client{Transport: transport}, "https://"+p.https+"/"); response.StatusCode != http.StatusNotFound || text == "" {
			t.Errorf("HTTP/3 without a route: got %s, %.20q", response.Status, text)
		}
	}
	h3()
	if line := <-a.lines; !strings.HasPrefix(line, `s1 {"time":"`) || !strings.Contains(line, `"uri":"/x?y"`) {
		t.Errorf("access log: %s", line)
	}

	slow := client(false)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.internal/slow", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := slow.Do(request) // returns when the response has begun
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	kill(t, first, syscall.SIGHUP)
	second := p.await(t, "ready")
	if second == first {
		t.Fatal("no new process")
	}
	for _, c := range []*http.Client{h1, h2, h1, h2} {
		if response, text := get(t, c, "https://shop.internal/"); response.StatusCode != http.StatusOK || !strings.HasPrefix(text, "hello") {
			t.Errorf("after the replacement: got %s, %.20q", response.Status, text)
		}
	}
	close(finish)
	if text, err := io.ReadAll(response.Body); err != nil || !strings.HasPrefix(string(text), "hello") {
		t.Errorf("a request that ran during the replacement got %.20q, %v", text, err)
	}
	// Nothing told the clients to close connections that they have not used since.
	slow.CloseIdleConnections()
	h1.CloseIdleConnections()
	if ended := p.await(t, "ended"); ended != first {
		t.Errorf("process %d has ended, want %d", ended, first)
	}
	h3()
	kill(t, second, syscall.SIGTERM)
	p.await(t, "ended")
}
