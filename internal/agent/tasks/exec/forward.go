package exec

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/overlay/listening"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	connectTimeout = 10 * time.Second
	// If a UDP flow is silent for the duration idleTimeout, the agent ends the flow, because UDP
	// has no message that ends a flow. idleTimeout is longer than the pauses between the packets of
	// common protocols.
	idleTimeout = time.Minute
	// Reads from a connection begin with a small buffer, which grows while the connection is fast. So
	// a thousand idle connections need little memory.
	firstBuffer, largestBuffer = 4 << 10, 256 << 10
	// packetBytes is more than the largest UDP packet.
	packetBytes = 64 << 10
)

// Forward connects a user to a port of a task. The user reaches the port like a program in the same
// container, so the program may listen only on a loopback address.
func (s *Server) Forward(ctx context.Context, p *warrenv1.ForwardPurpose, stream Stream) error {
	program, err := s.program(p.GetTaskId())
	if err != nil {
		return err
	}
	defer program.close()
	ended, release := program.untilEnd(ctx)
	defer release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	port, udp := p.GetStart().GetPort(), p.GetStart().GetProtocol() == warrenv1.Protocol_PROTOCOL_UDP
	conn, err := s.connect(ctx, program, udp, uint16(port)) //nolint:gosec // the API allows only valid ports
	if err != nil {
		return err
	}
	f := forwarding{conn: conn, stream: stream, complete: new(atomic.Bool)}
	defer f.close()
	defer context.AfterFunc(ctx, f.close)()
	if err := f.send(&warrenv1.PortData{}); err != nil {
		return err
	}
	toUser := f.bytesToUser
	if udp {
		f.idle = time.AfterFunc(idleTimeout, cancel)
		defer f.idle.Stop()
		defer context.AfterFunc(ended, cancel)()
		toUser = f.packetsToUser
	}
	toTask := make(chan error, 1)
	go func() {
		err := f.fromUser(ctx)
		if err != nil {
			f.close()
		}
		toTask <- err
	}()
	if err = toUser(); err == nil {
		// The program has closed its side, and may still read what the user sends.
		select {
		case err := <-toTask:
			return err
		case <-ended.Done():
		}
	}
	cancel()
	if failed := <-toTask; errors.Is(err, net.ErrClosed) {
		err = failed
	}
	switch {
	case errors.Is(err, context.Canceled):
		return nil
	case errors.Is(err, unix.ECONNREFUSED):
		return refused(program, udp, port)
	}
	return err
}

// connect opens a connection inside the network namespace of the program.
func (s *Server) connect(ctx context.Context, p *program, udp bool, port uint16) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	namespace := ""
	if p.task.OwnNetwork {
		namespace = p.path("ns/net")
	}
	own, err := netip.ParseAddr(p.task.Status.GetAddress())
	onOverlay := err == nil
	ipv4 := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	if udp {
		// Connecting a UDP socket succeeds even if nobody listens. So look up whether a program
		// listens on the task's own address.
		at := ipv4
		if onOverlay {
			closed, err := listening.Missing(listening.Target{Namespace: namespace, Address: own}, []listening.Port{{Protocol: listening.UDP, Number: port}})
			if err == nil && len(closed) == 0 {
				at = own
			}
		}
		return s.Dial(ctx, "udp", namespace, netip.AddrPortFrom(at, port))
	}
	addresses := []netip.Addr{ipv4, netip.IPv6Loopback()}
	if onOverlay {
		addresses = append(addresses, own)
	}
	for _, at := range addresses {
		conn, err := s.Dial(ctx, "tcp", namespace, netip.AddrPortFrom(at, port))
		// EADDRNOTAVAIL means that the namespace has no IPv6. EAFNOSUPPORT means that the whole
		// node has no IPv6.
		if err == nil || !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.EAFNOSUPPORT) {
			return conn, err
		}
	}
	return nil, refused(p, false, uint32(port))
}

func refused(p *program, udp bool, port uint32) error {
	protocol := "tcp"
	if udp {
		protocol = "udp"
	}
	return fmt.Errorf("no program of task %s listens on port %d/%s", p.task.Name, port, protocol)
}

// forwarding passes data between a connection and a stream.
type forwarding struct {
	conn   net.Conn
	stream Stream
	idle   *time.Timer // ends a silent UDP flow; nil for TCP
	// complete is set when the user's program has closed its side.
	complete *atomic.Bool
}

// close closes the connection. If the connection to the user is lost before the user's program has
// closed its side, the task's program receives a reset. Without the reset, the task's program would
// mistake half of its input for the complete input.
func (f forwarding) close() {
	if tcp, is := f.conn.(*net.TCPConn); is && !f.complete.Load() {
		_ = tcp.SetLinger(0)
	}
	f.conn.Close()
}

func (f forwarding) send(m *warrenv1.PortData) error {
	return f.stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Port{Port: m}})
}

// bytesToUser sends the output of the task's program to the user, until this program closes its
// side.
func (f forwarding) bytesToUser() error {
	buffer := make([]byte, firstBuffer)
	for {
		n, err := f.conn.Read(buffer)
		if n > 0 {
			if err := f.send(&warrenv1.PortData{Data: buffer[:n]}); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return f.send(&warrenv1.PortData{End: true})
		}
		if err != nil {
			return err
		}
		if n == len(buffer) && n < largestBuffer {
			buffer = make([]byte, 4*n)
		}
	}
}

func (f forwarding) packetsToUser() error {
	buffer := make([]byte, packetBytes)
	for {
		n, err := f.conn.Read(buffer)
		if err != nil {
			return err
		}
		f.idle.Reset(idleTimeout)
		if err := f.send(&warrenv1.PortData{Data: buffer[:n]}); err != nil {
			return err
		}
	}
}

// fromUser passes the user's data to the task's program, until the user's program closes its side.
func (f forwarding) fromUser(ctx context.Context) error {
	for {
		m, err := f.stream.Receive(ctx)
		if err != nil {
			return err
		}
		if len(m.GetData()) > 0 || f.idle != nil && !m.GetDone() {
			if _, err := f.conn.Write(m.GetData()); err != nil {
				return err
			}
		}
		if f.idle != nil {
			f.idle.Reset(idleTimeout)
		}
		if m.GetDone() {
			f.complete.Store(true)
			if half, ok := f.conn.(*net.TCPConn); ok {
				return half.CloseWrite()
			}
			return f.conn.Close()
		}
	}
}
