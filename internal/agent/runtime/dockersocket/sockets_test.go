package dockersocket

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/trust/caller"
)

// kept holds open files as systemd does.
type kept map[string]*os.File

func (k kept) Keep(name string, file *os.File) error {
	raw, err := file.SyscallConn() // unlike Fd, this keeps the socket in its non-blocking mode
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) {
		if own, err := unix.Dup(int(fd)); err == nil {
			k[name] = os.NewFile(uintptr(own), name)
		}
	})
}

func (k kept) Take(name string) *os.File { return k[name] }

func (k kept) Drop(name string) error {
	delete(k, name)
	return nil
}

func (k kept) Inherited() []string {
	var names []string
	for name := range k {
		names = append(names, name)
	}
	return names
}

// client returns a client that sends all requests to a unix socket.
func client(path string) *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}}
}

func get(t *testing.T, path, url string) (int, string) {
	t.Helper()
	res, err := client(path).Get("http://docker" + url)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(text)
}

// openSockets opens the sockets in a folder, as each start of the agent does.
func openSockets(t *testing.T, dir string, files kept, manager *httptest.Server, managers func() []string) *Sockets {
	t.Helper()
	s, err := Open(Options{
		Dir: dir, Keeper: files, Managers: managers,
		TLS:    func() *tls.Config { return manager.Client().Transport.(*http.Transport).TLSClientConfig.Clone() },
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Stop() })
	return s
}

func TestContainerReachesManagerAsItsTask(t *testing.T) {
	manager := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "tcp" {
			fmt.Fprint(w, r.Header.Get(caller.TaskHeader), " ", r.URL)
			return
		}
		// As for `docker exec`: the connection carries the program's input and output.
		conn, both, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
		input, err := io.ReadAll(both) // until the client has closed its half
		fmt.Fprint(conn, "got ", string(input), err)
	}))
	defer manager.Close()
	closed := httptest.NewServer(nil)
	closed.Close()
	managers := []string{closed.Listener.Addr().String(), manager.Listener.Addr().String()}
	files := kept{}
	dir := filepath.Join(t.TempDir(), "docker")
	open := func() *Sockets { return openSockets(t, dir, files, manager, func() []string { return managers }) }
	s := open()
	path, err := s.Listen("abc-2")
	if err != nil {
		t.Fatal(err)
	}
	if status, text := get(t, path, "/v1.41/services?filters=%7B%7D"); status != http.StatusOK || text != "abc /v1.41/services?filters=%7B%7D" {
		t.Errorf("got %d %q", status, text)
	}

	conn, err := new(net.Dialer).DialContext(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "POST /exec/1/start HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	reader := bufio.NewReader(conn)
	res, err := http.ReadResponse(reader, nil)
	if err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("got %v, %v", res, err)
	}
	res.Body.Close()
	fmt.Fprint(conn, "hello")
	if err := conn.(*net.UnixConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if output, err := io.ReadAll(reader); string(output) != "got hello<nil>" {
		t.Errorf("got %q, %v", output, err)
	}

	// The next agent serves the same socket.
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	s = open()
	if status, text := get(t, path, "/_ping"); status != http.StatusOK || text != "abc /v1.57/_ping" {
		t.Errorf("after a restart: %d %q", status, text)
	}

	// Another manager accepts connections, but is locked.
	locked := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }))
	defer locked.Close()
	managers[0] = locked.Listener.Addr().String()
	s.transport.CloseIdleConnections()
	s.Prefer(managers[1])
	if status, _ := get(t, path, "/info"); status != http.StatusOK {
		t.Errorf("with a locked manager: %d", status)
	}

	managers = []string{closed.Listener.Addr().String()}
	s.transport.CloseIdleConnections()
	if status, text := get(t, path, "/info"); status != http.StatusServiceUnavailable || !strings.Contains(text, "no manager answers") {
		t.Errorf("without a manager: %d %q", status, text)
	}

	s.Close("abc-2")
	if _, err := os.Stat(path); !os.IsNotExist(err) || len(files) != 0 {
		t.Errorf("after the end of the container: %v, and %d files are kept", err, len(files))
	}
}

// A manager of the first releases ignores the header with the task, and sees the node's agent.
func TestContainerCannotCallManagerAsItsNode(t *testing.T) {
	var called []string
	manager := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { called = append(called, r.URL.Path) }))
	defer manager.Close()
	s := openSockets(t, t.TempDir(), kept{}, manager, func() []string { return []string{manager.Listener.Addr().String()} })
	path, err := s.Listen("abc-1")
	if err != nil {
		t.Fatal(err)
	}
	const renew, refused = "/warren.v1.MembershipService/Renew", "/v1.57/warren.v1.MembershipService/Renew"
	for _, c := range []struct{ target, want string }{
		{"/v1.41/images/shop%2Fweb/json", "/v1.41/images/shop/web/json"},
		{renew, refused},
		{"/%77arren.v1.MembershipService/Renew", refused},
		{"//warren.v1.MembershipService//Renew", refused},
		{"/v1.41/.." + renew, refused},
		{"/v1.41/%2e%2e" + renew, refused},
		{"/v1.41%2F..%2Fwarren.v1.MembershipService%2FRenew", refused},
		{"http://manager" + renew, refused},
		{"http:http://manager" + renew, "/v1.57/"},
	} {
		called = nil
		conn, err := new(net.Dialer).DialContext(t.Context(), "unix", path)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: docker\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", c.target)
		answer, err := io.ReadAll(conn)
		conn.Close()
		if err != nil || len(called) != 1 || called[0] != c.want {
			t.Errorf("%s: the manager was called with %q: %q, %v", c.target, called, answer, err)
		}
	}
}

func TestSocketOfKilledAgentDoesNotStopContainer(t *testing.T) {
	s, err := Open(Options{Dir: t.TempDir(), Keeper: kept{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()
	if err := os.WriteFile(s.path("abc-1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Listen("abc-1"); err != nil {
		t.Error(err)
	}
}

// systemd closes the sockets that it keeps when the agent is stopped. A mount in the container shows the
// file of the old socket.
func TestContainerGetsNewSocketAfterAgentWasStopped(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can mount files")
	}
	mount := func(source, target, kind string, flags uintptr) {
		t.Helper()
		if err := unix.Mount(source, target, kind, flags, ""); err != nil {
			t.Fatal(err)
		}
	}
	run, inside := t.TempDir(), filepath.Join(t.TempDir(), "docker.sock")
	mount("tmpfs", run, "tmpfs", 0)
	t.Cleanup(func() { _ = unix.Unmount(run, unix.MNT_DETACH) })
	mount("", run, "", unix.MS_SHARED) // as systemd does for /run

	manager := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get(caller.TaskHeader)) }))
	defer manager.Close()
	files := kept{}
	open := func() *Sockets {
		return openSockets(t, run, files, manager, func() []string { return []string{manager.Listener.Addr().String()} })
	}
	s := open()
	path, err := s.Listen("abc-1")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(inside, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	mount(path, inside, "", unix.MS_BIND)
	t.Cleanup(func() { _ = unix.Unmount(inside, unix.MNT_DETACH) })
	mount("", inside, "", unix.MS_SLAVE|unix.MS_REC) // the option rslave of the container's mount
	for range 2 {
		_ = s.Stop()
		for name, file := range files {
			file.Close()
			delete(files, name)
		}
		s = open()
		if status, text := get(t, inside, "/_ping"); status != http.StatusOK || text != "abc" {
			t.Errorf("got %d %q", status, text)
		}
	}
	s.Close("abc-1")
	if left, err := os.ReadDir(run); err != nil || len(left) > 0 {
		t.Errorf("after the end of the container: %v, %v", left, err)
	}
}
