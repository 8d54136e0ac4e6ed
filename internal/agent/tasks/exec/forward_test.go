package exec

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// forward connects to a port of the task. The function wait returns the result of the stream.
func forward(t *testing.T, s *Server, port uint32, protocol warrenv1.Protocol) (stream *userStream, wait func() error) {
	t.Helper()
	stream = newUserStream()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	ended := make(chan error, 1)
	go func() {
		ended <- s.Forward(ctx, &warrenv1.ForwardPurpose{TaskId: "t1", Start: &warrenv1.ForwardStart{Port: port, Protocol: protocol}}, stream)
	}()
	return stream, func() error { return <-ended }
}

func TestPortForwardHalfClosedConnection(t *testing.T) {
	s, _ := startProgram(t, newRoot(t, t.TempDir()))
	stream, wait := forward(t, s, 7000, warrenv1.Protocol_PROTOCOL_TCP)
	if first := <-stream.sent; len(first.GetPort().GetData()) > 0 || first.GetPort().GetEnd() {
		t.Errorf("the first message is %v", first)
	}
	for range 10 {
		stream.received <- &warrenv1.RelayResponse{Data: bytes.Repeat([]byte("x"), 1<<20)}
	}
	stream.received <- &warrenv1.RelayResponse{Done: true}
	if err := wait(); err != nil {
		t.Fatal(err)
	}
	if got := string(stream.data()); got != "10485760 bytes" {
		t.Errorf("the program answers %q", got)
	}
}

func TestPortForwardUDPPackets(t *testing.T) {
	s, program := startProgram(t, newRoot(t, t.TempDir()))
	stream, wait := forward(t, s, 7001, warrenv1.Protocol_PROTOCOL_UDP)
	<-stream.sent
	for _, packet := range []string{"one", "", strings.Repeat("x", 60_000)} {
		stream.received <- &warrenv1.RelayResponse{Data: []byte(packet)}
		if got := (<-stream.sent).GetPort(); string(got.GetData()) != packet || got == nil {
			t.Errorf("got a packet of %d bytes, want %d", len(got.GetData()), len(packet))
		}
	}
	program.Process.Kill()
	if err := wait(); err != nil {
		t.Errorf("after the end of the program: %v", err)
	}
}

func TestPortForwardToClosedPort(t *testing.T) {
	s, _ := startProgram(t, newRoot(t, t.TempDir()))
	for protocol, want := range map[warrenv1.Protocol]string{
		warrenv1.Protocol_PROTOCOL_TCP: "no program of task web.1 listens on port 9/tcp",
		warrenv1.Protocol_PROTOCOL_UDP: "no program of task web.1 listens on port 9/udp",
	} {
		stream, wait := forward(t, s, 9, protocol)
		stream.received <- &warrenv1.RelayResponse{Data: []byte("x")}
		if err := wait(); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPortForwardEndsWhenProgramEnds(t *testing.T) {
	s, program := startProgram(t, newRoot(t, t.TempDir()))
	stream, wait := forward(t, s, 7000, warrenv1.Protocol_PROTOCOL_TCP)
	<-stream.sent
	program.Process.Kill()
	_ = wait() // returns, although the user's side is still open
}

// A program that reads to the end of a connection must not regard half of its input as complete.
func TestPortForwardResetsConnectionIfUserIsLost(t *testing.T) {
	s, _ := startProgram(t, newRoot(t, t.TempDir()))
	task := s.Tasks()[0]
	task.OwnNetwork = false // the test listens in place of the program
	s.Tasks = func() []supervisor.TaskInfo { return []supervisor.TaskInfo{task} }
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	start := &warrenv1.ForwardStart{Port: uint32(netip.MustParseAddrPort(l.Addr().String()).Port()), Protocol: warrenv1.Protocol_PROTOCOL_TCP}
	stream, ended := newUserStream(), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { ended <- s.Forward(ctx, &warrenv1.ForwardPurpose{TaskId: "t1", Start: start}, stream) }()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream.received <- &warrenv1.RelayResponse{Data: []byte("half")}
	if _, err := io.ReadFull(conn, make([]byte, 4)); err != nil {
		t.Fatal(err)
	}
	cancel()
	<-ended
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the program received %v, want a reset", err)
	}
}
