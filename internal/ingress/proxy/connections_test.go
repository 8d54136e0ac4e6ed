package proxy

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// If a node loses its power, it does not close its connections. When the managers withdraw the
// node's task, the requests on these connections must continue on another task.
func TestRequestOfLostNodeContinuesOnOtherTask(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it attaches a filter to a socket")
	}
	t.Parallel()
	in := newIngress(t)
	accepted := make(chan *net.TCPConn, 1)
	lost := httptest.NewUnstartedServer(name("lost"))
	lost.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		if state == http.StateNew {
			accepted <- conn.(*net.TCPConn)
		}
	}
	lost.Start()
	defer lost.Close()
	in.setTasks(webTask(t, "lost", lost.URL))
	if status, _ := in.get(t, "shop.test", "/"); status != http.StatusOK {
		t.Fatal(status)
	}

	// From here on, the kernel drops all packets to the task before TCP acknowledges them.
	raw, err := (<-accepted).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}}
	var attached error
	if err := raw.Control(func(fd uintptr) {
		attached = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll)
	}); err != nil || attached != nil {
		t.Fatal(err, attached)
	}
	answer := make(chan string)
	go func() {
		_, text := in.get(t, "shop.test", "/")
		answer <- text
	}()
	conns := &in.task("lost").conns
	for !conns.anyLost() { // only time makes the kernel send data again
		time.Sleep(10 * time.Millisecond)
	}
	_, other := startTask(t, "other", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "other") })
	in.setTasks(other)
	if text := <-answer; text != "other" {
		t.Errorf("answer %q", text)
	}
}

func (c *connections) anyLost() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for one := range c.open {
		if one.isLost() {
			return true
		}
	}
	return false
}

// A task may refuse a request and close the connection, while the proxy still sends the body. The
// client must receive the answer.
func TestAnswerArrivesAlthoughTaskClosesConnection(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		_, _ = io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nContent-Length: 4\r\nConnection: close\r\n\r\nbig\n")
		conn.Close()
	})
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, task)},
		Routes: []*warrenv1.Route{{Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_BOTH}},
	}}})
	// Go's server still receives the rest of a body of this size. If it closed the connection before, Go's
	// client could lose the answer, like the transport of the proxy.
	const size = 200 << 10
	for i := range 200 {
		url := []string{in.plain.URL, in.secure.URL}[i%2] // HTTP/1.1 and HTTP/2
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(strings.Repeat("x", size)))
		if err != nil {
			t.Fatal(err)
		}
		r.Host = "shop.test"
		response, err := in.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode != http.StatusRequestEntityTooLarge || string(text) != "big\n" || err != nil {
			t.Fatalf("%s %s: %q, %v", response.Proto, response.Status, text, err)
		}
	}
}
