package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"github.com/cuemby/warren/internal/manager/transport/throttle"
)

func TestOnlyHandshakesOfManagersSkipTheQueue(t *testing.T) {
	for protocol, want := range map[string]error{"h2": errBusy, "raft": nil} {
		synctest.Test(t, func(t *testing.T) {
			s := New(Options{Protocols: map[string]func(*tls.Conn){"raft": func(*tls.Conn) {}}})
			s.handshakes = throttle.NewestFirst(0)
			if _, err := s.awaitTurn(&tls.ClientHelloInfo{SupportedProtos: []string{protocol}}); !errors.Is(err, want) {
				t.Errorf("%s: got error %v, want %v", protocol, err, want)
			}
		})
	}
}

func TestNoHandshakeWithClientThatHasLeft(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	s, hello := New(Options{}), &tls.ClientHelloInfo{Conn: server}
	if _, err := client.Write([]byte("unread")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.awaitTurn(hello); err != nil {
		t.Errorf("a client that waits got the error %v", err)
	}
	client.Close()
	if _, err := io.ReadAll(server); err != nil {
		t.Fatal(err)
	}
	if _, err := s.awaitTurn(hello); !errors.Is(err, errBusy) {
		t.Errorf("a client that has left got the error %v", err)
	}
}
