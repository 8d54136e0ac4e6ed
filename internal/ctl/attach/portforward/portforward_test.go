package portforward

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cuemby/warren/test/simcluster"
)

func TestParsePorts(t *testing.T) {
	t.Parallel()
	const localhost = "[127.0.0.1 ::1]"
	for text, want := range map[string]string{
		"80":                "80 " + localhost + ":80 tcp",
		"8080:80":           "80 " + localhost + ":8080 tcp",
		":80":               "80 " + localhost + ":0 tcp",
		"0:80/tcp":          "80 " + localhost + ":0 tcp",
		"5353:53/udp":       "53 " + localhost + ":5353 udp",
		"0.0.0.0:8080:80":   "80 [0.0.0.0]:8080 tcp",
		"10.0.0.1:80":       "80 [10.0.0.1]:80 tcp",
		"10.0.0.1::80":      "80 [10.0.0.1]:0 tcp",
		"[::1]:8080:80":     "80 [::1]:8080 tcp",
		"[::1]:80":          "80 [::1]:80 tcp",
		"localhost:8080:80": "80 " + localhost + ":8080 tcp",
		"0":                 "is not a port",
		"":                  "is not a port",
		"80/sctp":           "is not a port",
		"80:http":           "is not a port",
		"web:80":            "is not an IP address",
		"70000:80":          "is not an IP address",
	} {
		ports, err := Parse(nil, []string{text})
		if err != nil {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got error %v, want %s", text, err, want)
			}
			continue
		}
		if got := fmt.Sprintf("%d %v:%d %s", ports[0].Remote, ports[0].Addresses, ports[0].Local, ports[0].network()); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
	if ports, err := Parse([]string{"localhost", "10.0.0.1"}, []string{"80"}); err != nil || len(ports[0].Addresses) != 3 {
		t.Errorf("got %+v, %v, want 3 addresses", ports, err)
	}
}

// problems collects what the forwarder reports.
type problems struct {
	mu   sync.Mutex
	text strings.Builder
}

func (p *problems) report(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(&p.text, format+"\n", args...)
}

func (p *problems) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

// forwardTo forwards a free local port to a port of a simulated task, which has the ports of this
// process. It returns the local address.
func forwardTo(t *testing.T, c *simcluster.Cluster, remote net.Addr) (local string, reported *problems) {
	t.Helper()
	_, port, err := net.SplitHostPort(remote.String())
	if err != nil {
		t.Fatal(err)
	}
	ports, err := Parse([]string{"127.0.0.1"}, []string{":" + port + "/" + remote.Network()})
	if err != nil {
		t.Fatal(err)
	}
	reported = &problems{}
	f := &Forwarder{Exec: c.Client.Exec, Task: "web", Report: reported.report}
	texts, err := f.Listen(t.Context(), ports)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan struct{})
	go func() {
		defer close(served)
		f.Serve(ctx)
	}()
	t.Cleanup(func() { // while connections are open
		began := time.Now()
		cancel()
		<-served
		if took := time.Since(began); took > 20*time.Second {
			t.Errorf("the forwarder has ended after %v", took)
		}
	})
	local, _, _ = strings.Cut(texts[0], " -> ")
	return local, reported
}

func startCluster(t *testing.T) *simcluster.Cluster {
	t.Helper()
	c := simcluster.Start(t, "n1")
	c.Create(t, "web", "nginx", 2)
	if err := c.Await(t.Context(), "web", 2); err != nil {
		t.Fatal(err)
	}
	return c
}

// serveEchoes answers each connection with everything that it has received, after its client has
// closed its side.
func serveEchoes(t *testing.T, greeting string) net.Addr {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				conn.Write([]byte(greeting))
				received, _ := io.ReadAll(conn)
				conn.Write(received)
			}()
		}
	}()
	return l.Addr()
}

// exchange sends data on a new connection, closes its own side, and returns the answer.
func exchange(address string, data []byte) ([]byte, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if _, err := conn.Write(data); err != nil {
		return nil, err
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil { //nolint:forcetypeassert // TCP
		return nil, err
	}
	return io.ReadAll(conn)
}

func TestPortForwardManyConnections(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: the agent enters network namespaces")
	}
	var idle net.Conn // is open until the forwarder has ended
	t.Cleanup(func() { idle.Close() })
	local, reported := forwardTo(t, startCluster(t), serveEchoes(t, ""))
	idle, err := net.Dial("tcp", local)
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for i := range 100 { // more than the agent's limit for other streams
		all.Go(func() {
			data := bytes.Repeat([]byte{byte(i)}, 1000*i)
			if got, err := exchange(local, data); err != nil || !bytes.Equal(got, data) {
				t.Errorf("connection %d: got %d bytes, %v, want %d", i, len(got), err, len(data))
			}
		})
	}
	all.Wait()
	if text := reported.String(); text != "" {
		t.Errorf("the forwarder reports %s", text)
	}
}

func TestPortForwardAfterRestartOfManager(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: the agent enters network namespaces")
	}
	c := startCluster(t)
	local, reported := forwardTo(t, c, serveEchoes(t, "hello "))
	open, err := net.Dial("tcp", local)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	// Without this, the forwarder could connect to the task only after the restart.
	if _, err := io.ReadFull(open, make([]byte, len("hello "))); err != nil {
		t.Fatal(err)
	}
	if err := c.Restart(); err != nil {
		t.Fatal(err)
	}
	if _, err := open.Read(make([]byte, 1)); err == nil {
		t.Error("the open connection has survived")
	}
	if got, err := exchange(local, []byte("after")); string(got) != "hello after" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if text := reported.String(); !strings.Contains(text, "Lost the connection") {
		t.Errorf("the forwarder reports %q", text)
	}
}

func TestPortForwardUDPPacketsOfSeveralClients(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: the agent enters network namespaces")
	}
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() {
		packet := make([]byte, packetBytes)
		for {
			n, from, err := server.ReadFrom(packet)
			if err != nil {
				return
			}
			server.WriteTo(packet[:n], from)
		}
	}()
	local, _ := forwardTo(t, startCluster(t), server.LocalAddr())
	var clients []net.Conn
	for range 3 {
		client, err := net.Dial("udp", local)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		client.SetDeadline(time.Now().Add(time.Minute))
		clients = append(clients, client)
	}
	for round := range 3 {
		for i, client := range clients {
			fmt.Fprintf(client, "%d %d", round, i)
		}
		for i, client := range clients {
			answer := make([]byte, 10)
			if n, err := client.Read(answer); err != nil || string(answer[:n]) != fmt.Sprintf("%d %d", round, i) {
				t.Errorf("client %d: got %q, %v", i, answer[:n], err)
			}
		}
	}
}

func TestPortForwardToClosedPortResetsConnection(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: the agent enters network namespaces")
	}
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	local, reported := forwardTo(t, startCluster(t), closed.Addr())
	for range 2 {
		if got, err := exchange(local, nil); err == nil {
			t.Errorf("got %q and no error", got)
		}
	}
	if text := reported.String(); strings.Count(text, "no program of task web.") != 1 {
		t.Errorf("the forwarder reports %q, want one message", text)
	}
}
