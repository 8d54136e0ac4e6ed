package logforward_test

import (
	"io"
	"net"
	"strings"
	"testing"
)

// answering returns the address of a server that answers each request with a text.
func answering(t *testing.T, answer string) string {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = conn.Read(make([]byte, 1))
				_, _ = io.WriteString(conn, answer)
				_, _ = io.Copy(io.Discard, conn)
			}()
		}
	}()
	return listener.Addr().String()
}

// Users who can read the status of a task may have no access to the receiver.
func TestProblemDoesNotQuoteReceiver(t *testing.T) {
	t.Parallel()
	const loki, protocol = "loki-url=http://ADDRESS/push", "protocol of the log driver"
	for name, c := range map[string]struct{ driver, options, answer, want string }{
		"body":    {"loki", loki, "HTTP/1.1 404 Not Found\r\nContent-Length: 7\r\n\r\nhunter2", "404 Not Found"},
		"refusal": {"otlp", "otlp-endpoint=http://ADDRESS", "HTTP/1.1 400 hunter2\r\nConnection: close\r\nContent-Length: 7\r\n\r\nhunter2", "400 Bad Request"},
		"header":  {"loki", loki, "HTTP/1.1 200 OK\r\nhunter2\r\n\r\n", protocol},
		"no HTTP": {"loki", loki, "hunter2\r\n", protocol},
		"proxy":   {"loki", "loki-url=https://ADDRESS loki-proxy-url=http://ADDRESS", "HTTP/1.1 403 hunter2\r\n\r\n", protocol},
		"no TLS":  {"syslog", "syslog-address=tcp+tls://ADDRESS", "hunter2\r\n", "does not use TLS"},
		// A map with the key hunter2 and a byte that is not valid in MessagePack.
		"fluentd": {"fluentd", "fluentd-address=ADDRESS", "\x81\xa7hunter2\xc1", protocol},
		// A map whose value announces a text of 4 GiB.
		"long ack": {"fluentd", "fluentd-address=ADDRESS", "\x81\xa3ack\xdb\xff\xff\xff\xff", protocol},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, nil)
			n.write("one")
			n.forward(c.driver, strings.Fields(strings.ReplaceAll(c.options, "ADDRESS", answering(t, c.answer)))...)
			if got := <-n.problems; strings.Contains(got, "hunter2") || !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
