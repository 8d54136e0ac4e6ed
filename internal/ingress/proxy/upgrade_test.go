package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// connectBoth sends raw text through the proxy. It returns the connection of the client, and the
// connection on which the task receives the text.
func (in *ingress) connectBoth(t *testing.T, request string) (client, task *net.TCPConn) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	in.setTasks(webTask(t, l.Addr().String(), "http://"+l.Addr().String()))
	dialed, err := new(net.Dialer).DialContext(t.Context(), "tcp", in.plain.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close() })
	fmt.Fprint(dialed, request)
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { accepted.Close() })
	return dialed.(*net.TCPConn), accepted.(*net.TCPConn)
}

// readHeader returns the header of a request or response as it was sent, and reads nothing else.
func readHeader(t *testing.T, from io.Reader) string {
	t.Helper()
	var header strings.Builder
	for !strings.HasSuffix(header.String(), "\r\n\r\n") {
		if _, err := io.CopyN(&header, from, 1); err != nil {
			t.Fatalf("%v after %q", err, &header)
		}
	}
	return header.String()
}

func upgradeRequest(protocol string) string {
	return "GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: keep-alive, Upgrade\r\nUpgrade: " + protocol + "\r\nsec-websocket-key: a\r\n\r\n"
}

func upgradeResponse(protocol string) string {
	return "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: " + protocol + "\r\nsec-websocket-accept: b\r\nKeep-Alive: 5\r\n\r\n"
}

// Both sides send data directly after their headers, and can close one direction of the connection.
func TestUpgradedConnectionCarriesAllData(t *testing.T) {
	for _, first := range []string{"client", "task"} {
		t.Run(first+" closes first", func(t *testing.T) {
			client, task := newIngress(t).connectBoth(t, upgradeRequest("WebSocket")+"early ")
			if got := readHeader(t, task); !strings.Contains(got, "\nSec-WebSocket-Key: a\r") ||
				!strings.Contains(got, "\nConnection: Upgrade\r") || !strings.Contains(got, "\nUpgrade: websocket\r") {
				t.Errorf("the task received\n%s", got)
			}
			fmt.Fprint(task, upgradeResponse("websocket")+"early ")
			if got := readHeader(t, client); !strings.Contains(got, "\nSec-WebSocket-Accept: b\r") || strings.Contains(got, "Keep-Alive") ||
				!strings.Contains(got, "\nConnection: Upgrade\r") || !strings.Contains(got, "\nUpgrade: websocket\r") {
				t.Errorf("the client received\n%s", got)
			}
			from, to := client, task
			if first == "task" {
				from, to = to, from
			}
			for range 2 {
				fmt.Fprint(from, "late")
				_ = from.CloseWrite()
				if got, err := io.ReadAll(to); err != nil || string(got) != "early late" {
					t.Errorf("%q, %v", got, err)
				}
				from, to = to, from
			}
		})
	}
}

// When the proxy stops, both sides of a WebSocket receive the status 1001, "going away".
func TestClosingProxySendsWebSocketCloseFrames(t *testing.T) {
	for _, protocol := range []string{"websocket", "tcp"} {
		t.Run(protocol, func(t *testing.T) {
			in := newIngress(t)
			client, task := in.connectBoth(t, upgradeRequest(protocol))
			readHeader(t, task)
			fmt.Fprint(task, upgradeResponse(protocol)+"\r\n\r\n")
			readHeader(t, client)
			readHeader(t, client) // the tunnel is open
			in.Close()
			toClient, _ := io.ReadAll(client)
			toTask, _ := io.ReadAll(task)
			if protocol != "websocket" {
				if len(toClient)+len(toTask) > 0 {
					t.Errorf("the client received %x, and the task %x", toClient, toTask)
				}
				return
			}
			if string(toClient) != "\x88\x02\x03\xe9" {
				t.Errorf("the client received %x", toClient)
			}
			if len(toTask) != 8 || string(toTask[:2]) != "\x88\x82" || toTask[2]^toTask[6] != 0x03 || toTask[3]^toTask[7] != 0xe9 {
				t.Errorf("the task received %x, want a masked frame", toTask)
			}
		})
	}
}

func TestUpgradeToOtherProtocolFails(t *testing.T) {
	for name, request := range map[string]string{
		"other protocol":            upgradeRequest("websocket"),
		"no upgrade":                "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n",
		"Upgrade is not hop-by-hop": "GET / HTTP/1.1\r\nHost: shop.test\r\nUpgrade: tcp\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			in := newIngress(t)
			client, task := in.connectBoth(t, request)
			readHeader(t, task)
			fmt.Fprint(task, upgradeResponse("tcp"))
			if got := readHeader(t, client); !strings.HasPrefix(got, "HTTP/1.1 502 ") || strings.Contains(got, "Upgrade") {
				t.Errorf("the client received\n%s", got)
			}
			if _, err := io.ReadAll(task); err != nil {
				t.Errorf("the connection to the task was not closed: %v", err)
			}
			if observed := <-in.observed; !strings.Contains(observed.Problem, "another protocol") {
				t.Errorf("observed %+v", observed)
			}
		})
	}
}

func TestTaskRefusesUpgrade(t *testing.T) {
	client, task := newIngress(t).connectBoth(t, upgradeRequest("websocket"))
	readHeader(t, task)
	fmt.Fprint(task, "HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno")
	response, err := http.ReadResponse(bufio.NewReader(client), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if text, err := io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusForbidden || string(text) != "no" {
		t.Errorf("%s, %q, %v", response.Status, text, err)
	}
}
