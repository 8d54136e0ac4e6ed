package relay

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/flowcontrol"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// sessions implements Sessions. The test acts as the agent.
type sessions struct {
	sent  chan *warrenv1.AttendResponse
	ended chan struct{}
	err   error
}

func newSessions() *sessions {
	return &sessions{sent: make(chan *warrenv1.AttendResponse, 16), ended: make(chan struct{})}
}

func (s *sessions) Await(context.Context, string) {}

func (s *sessions) Send(_ string, m *warrenv1.AttendResponse) (<-chan struct{}, error) {
	if s.err != nil {
		return nil, s.err
	}
	s.sent <- m
	return s.ended, nil
}

// handler serves only Relay.
type handler struct {
	warrenv1connect.UnimplementedSessionServiceHandler
	x *Exchange
}

func (h handler) Relay(ctx context.Context, s warrenv1connect.SessionServiceRelayServerStream) error {
	return h.x.Relay(ctx, s)
}

// nodeHeader is the header with the id of the calling agent's node. Without this header, the node
// is n1.
const nodeHeader = "Node"

// serve runs x on a real HTTP/2 server. Its connections are in memory, so that tests can use
// virtual time.
func serve(t *testing.T, x *Exchange) warrenv1connect.SessionServiceClient {
	t.Helper()
	mux := http.NewServeMux()
	srv := connect.NewServer()
	warrenv1connect.RegisterSessionServiceHandler(srv, handler{x: x})
	connecthttp.Mount(mux, srv)
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	known := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := caller.Caller{Role: warrenv1.Role_ROLE_AGENT, Name: cmp.Or(r.Header.Get(nodeHeader), "n1")}
		mux.ServeHTTP(w, r.WithContext(caller.With(r.Context(), who)))
	})
	server := &http.Server{Handler: known, Protocols: &protocols}
	listener := bufconn.Listen(64 << 10)
	transport := &http.Transport{
		Protocols:   &protocols,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
	}
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		_ = server.Close()
		running.Wait()
	})
	return warrenv1connect.NewSessionServiceClient(rpc.NewClient(&http.Client{Transport: transport}, "http://"+listener.Addr().String()))
}

type agentStream = warrenv1connect.SessionServiceRelayClientStream

// openStream returns a stream that is open at both ends.
func openStream(t *testing.T) (*sessions, *Stream, agentStream, warrenv1connect.SessionServiceClient) {
	t.Helper()
	s := newSessions()
	x := New(s)
	client := serve(t, x)
	opened := make(chan *Stream)
	go func() {
		stream, err := x.Open(t.Context(), "n1", logsOf("t1"))
		if err != nil {
			t.Error(err)
		}
		opened <- stream
	}()
	asked := (<-s.sent).GetOpenStream()
	if asked.GetLogs().GetTaskId() != "t1" || len(asked.GetStreamId()) < 26 {
		t.Fatalf("got request %v, want the logs of t1 and an id of at least 26 characters", asked)
	}
	agent, err := client.Relay(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := agent.Send(&warrenv1.RelayRequest{StreamId: asked.GetStreamId()}); err != nil {
		t.Fatal(err)
	}
	stream := <-opened
	t.Cleanup(stream.Close)
	return s, stream, agent, client
}

func logsOf(task string) *warrenv1.OpenStream {
	return &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Logs{Logs: &warrenv1.LogsPurpose{TaskId: task}}}
}

func lines(texts ...string) *warrenv1.RelayRequest {
	batch := &warrenv1.LogBatch{}
	for _, text := range texts {
		batch.Lines = append(batch.Lines, &warrenv1.LogLine{Line: []byte(text)})
	}
	return &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Logs{Logs: batch}}
}

func TestRelayStreamReceivesMessages(t *testing.T) {
	_, stream, agent, _ := openStream(t)
	for _, text := range []string{"one", "two"} {
		if err := agent.Send(lines(text)); err != nil {
			t.Fatal(err)
		}
		m, err := stream.Receive(t.Context())
		if err != nil || string(m.GetLogs().GetLines()[0].GetLine()) != text {
			t.Fatalf("got %v, %v", m, err)
		}
	}
	if err := agent.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Receive(t.Context()); !errors.Is(err, io.EOF) {
		t.Errorf("got %v at the end of the stream, want io.EOF", err)
	}
	if _, err := agent.Receive(); !errors.Is(err, io.EOF) {
		t.Errorf("the agent's call ended with %v, want io.EOF", err)
	}
}

func TestRelayStreamReturnsAgentError(t *testing.T) {
	_, stream, agent, _ := openStream(t)
	if err := agent.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Error{Error: "no such task"}}); err != nil {
		t.Fatal(err)
	}
	var refusal *AgentError
	if _, err := stream.Receive(t.Context()); !errors.As(err, &refusal) || refusal.Reason != "no such task" {
		t.Errorf("got %v, want the agent's error", err)
	}
}

func TestRelayStreamCloseNotifiesAgent(t *testing.T) {
	s, stream, agent, _ := openStream(t)
	stream.Close()
	stream.Close()
	if got := (<-s.sent).GetCloseStream().GetStreamId(); got != stream.id {
		t.Errorf("the agent was asked to close %q", got)
	}
	if _, err := agent.Receive(); connect.CodeOf(err) != connect.CodeCanceled {
		t.Errorf("the agent's call ended with %v, want code canceled", err)
	}
	<-stream.ended // the goroutine that reads from the agent has ended
	if len(s.sent) != 0 {
		t.Error("the agent was notified twice")
	}
}

func TestRelayStreamIDUsedOnce(t *testing.T) {
	_, stream, _, client := openStream(t)
	for _, id := range []string{stream.id, "guess", ""} {
		again, err := client.Relay(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := again.Send(&warrenv1.RelayRequest{StreamId: id}); err != nil && !errors.Is(err, io.EOF) {
			t.Fatal(err) // io.EOF means that the answer came before the whole message was sent
		}
		if _, err := again.Receive(); connect.CodeOf(err) != connect.CodeNotFound {
			t.Errorf("stream id %q: got %v, want code not found", id, err)
		}
	}
}

func TestRelayStreamOfOtherNodeRefused(t *testing.T) {
	s := newSessions()
	x := New(s)
	client := serve(t, x)
	opened := make(chan error)
	go func() {
		stream, err := x.Open(t.Context(), "n1", logsOf("t1"))
		if err == nil {
			stream.Close()
		}
		opened <- err
	}()
	id := (<-s.sent).GetOpenStream().GetStreamId()
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set(nodeHeader, "n2")
	other, err := client.Relay(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Send(&warrenv1.RelayRequest{StreamId: id}); err != nil {
		t.Fatal(err)
	}
	if _, err := other.Receive(); connect.CodeOf(err) != connect.CodeNotFound {
		t.Errorf("n2 got %v, want code not found", err)
	}
	own, err := client.Relay(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := own.Send(&warrenv1.RelayRequest{StreamId: id}); err != nil {
		t.Fatal(err)
	}
	if err := <-opened; err != nil {
		t.Errorf("n1 cannot open its stream after the call of n2: %v", err)
	}
}

func TestRelayStreamStopsAgentIfReaderIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, stream, agent, _ := openStream(t)
		big := lines(string(make([]byte, 16<<10)))
		sent := make(chan int)
		const total = 1024 // 16 MiB
		go func() {
			for range total {
				if agent.Send(big) != nil {
					break
				}
				sent <- 1
			}
			close(sent)
		}()
		// If the agent sends nothing for a while, the only possible reason is that the reader does not
		// read.
		var before int
		for stopped := false; !stopped && before < total; {
			select {
			case <-sent:
				before++
			case <-time.After(300 * time.Millisecond):
				stopped = true
			}
		}
		if before >= total/4 {
			t.Fatalf("the agent sent %d KiB although nobody reads", before*16)
		}
		go func() {
			for range sent {
			}
		}()
		for range total {
			if _, err := stream.Receive(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestOpenRelayStreamTimesOutWithoutAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSessions()
		x := New(s)
		began := time.Now()
		if _, err := x.Open(t.Context(), "n1", logsOf("t1")); !errors.Is(err, ErrNoAnswer) || time.Since(began) != dialTimeout {
			t.Errorf("got %v after %v, want ErrNoAnswer after the timeout", err, time.Since(began))
		}
		id := (<-s.sent).GetOpenStream().GetStreamId()
		if (<-s.sent).GetCloseStream().GetStreamId() != id {
			t.Error("the agent was not asked to close the stream")
		}
		if x.claim(id, "n1") != nil {
			t.Error("the stream is still pending")
		}
	})
}

func TestOpenRelayStreamFailsWhenAgentDisconnects(t *testing.T) {
	s := newSessions()
	close(s.ended)
	x := New(s)
	if _, err := x.Open(t.Context(), "n1", logsOf("t1")); !errors.Is(err, ErrLeft) {
		t.Errorf("got %v, want ErrLeft", err)
	}
	s.err = errors.New("no session")
	if _, err := x.Open(t.Context(), "n1", logsOf("t1")); !errors.Is(err, s.err) {
		t.Errorf("got %v, want the error of Send", err)
	}
	if len(x.pending) != 0 {
		t.Errorf("got %d pending streams, want none", len(x.pending))
	}
}

func TestRelayCallsEndWhenContextCanceled(t *testing.T) {
	s, stream, _, _ := openStream(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := stream.Receive(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Receive: got %v, want context.Canceled", err)
	}
	x := New(s)
	if _, err := x.Open(ctx, "n1", logsOf("t1")); !errors.Is(err, context.Canceled) {
		t.Errorf("Open: got %v, want context.Canceled", err)
	}
}

func TestRelayStreamSendsToAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, stream, agent, _ := openStream(t)
		big := make([]byte, 256<<10)
		_, _ = rand.Read(big) // cannot be compressed
		const total = 64      // 16 MiB
		sent := make(chan error, 1)
		go func() {
			for range total {
				if err := stream.Send(t.Context(), &warrenv1.RelayResponse{Data: big}); err != nil {
					sent <- err
					return
				}
			}
			sent <- stream.Send(t.Context(), &warrenv1.RelayResponse{Done: true})
		}()
		select {
		case err := <-sent:
			t.Fatalf("the manager sent 16 MiB although the agent does not read: %v", err)
		case <-time.After(300 * time.Millisecond):
		}
		received := 0
		for {
			m, err := agent.Receive()
			if err != nil {
				t.Fatal(err)
			}
			if m.GetDone() {
				break
			}
			received += len(m.GetData())
		}
		if err := <-sent; err != nil || received != total*len(big) {
			t.Errorf("the agent received %d bytes, %v", received, err)
		}
	})
}

// The agent's program sends its input back, as cat does, and the user begins to read only when
// nothing more can be sent. Without the limit, both sides would then wait for each other: see
// package flowcontrol.
func TestRelayStreamLargeInBothDirections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, stream, agent, _ := openStream(t)
		const window = 1 << 20
		allowed := flowcontrol.NewReceiver(window)
		if err := agent.Send(&warrenv1.RelayRequest{ReceiveLimit: allowed.Limit(), Data: &warrenv1.RelayRequest_Port{Port: &warrenv1.PortData{}}}); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Receive(t.Context()); err != nil { // now the limit applies
			t.Fatal(err)
		}
		go func() {
			for {
				m, err := agent.Receive()
				if err != nil {
					return
				}
				back := &warrenv1.RelayRequest{ReceiveLimit: allowed.Use(headBytes + proto.Size(m)), Data: &warrenv1.RelayRequest_Port{Port: &warrenv1.PortData{Data: m.GetData()}}}
				if agent.Send(back) != nil {
					return
				}
			}
		}()
		const total, size = 10 * 32, 32 << 10 // 10 MiB
		data := make([]byte, size)
		_, _ = rand.Read(data) // cannot be compressed
		sent := make(chan struct{}, total)
		go func() {
			for range total {
				if stream.Send(t.Context(), &warrenv1.RelayResponse{Data: data}) != nil {
					return
				}
				sent <- struct{}{}
			}
		}()
		for blocked := false; !blocked; {
			select {
			case <-sent:
			case <-time.After(300 * time.Millisecond):
				blocked = true
			}
		}
		for i := range total {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			m, err := stream.Receive(ctx)
			cancel()
			if err != nil || !bytes.Equal(m.GetPort().GetData(), data) {
				t.Fatalf("message %d of %d: %d bytes, %v", i, total, len(m.GetPort().GetData()), err)
			}
		}
	})
}

func TestRelayStreamSendFailsWithAgentError(t *testing.T) {
	_, stream, agent, _ := openStream(t)
	if err := agent.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Error{Error: "the disk is full"}}); err != nil {
		t.Fatal(err)
	}
	var err error
	for err == nil { // until the error has arrived
		err = stream.Send(t.Context(), &warrenv1.RelayResponse{Data: make([]byte, 1<<10)})
	}
	var refusal *AgentError
	if !errors.As(err, &refusal) || refusal.Reason != "the disk is full" {
		t.Errorf("got %v, want the agent's error", err)
	}
}

func TestRelayStreamErrorHidesTransportDetails(t *testing.T) {
	for name, c := range map[string]struct{ received, want error }{
		"end of the stream":    {io.EOF, io.EOF},
		"the agent was killed": {connect.NewError(connect.CodeCanceled, "body closed by handler"), ErrLost},
		"incomplete message":   {rpc.NewError(connect.CodeInternal, io.ErrUnexpectedEOF), ErrLost},
	} {
		s := &Stream{ended: make(chan struct{})}
		s.forward(&warrenv1.RelayRequest{}, func() (*warrenv1.RelayRequest, error) { return nil, c.received })
		if _, err := s.Receive(t.Context()); err == nil || err.Error() != c.want.Error() {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
