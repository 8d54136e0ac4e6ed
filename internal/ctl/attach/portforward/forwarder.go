package portforward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// patience is how long a new connection waits while no manager can be reached. An election takes
	// about one second.
	patience   = 10 * time.Second
	firstPause = 50 * time.Millisecond
	lastPause  = time.Second
	// Reads from a connection begin with a small buffer, which grows while the connection is fast.
	firstBuffer, largestBuffer = 4 << 10, 256 << 10
	// packetBytes is more than the largest UDP packet. waitingPackets limits the packets of one flow
	// that wait to be sent; further ones are dropped, as on a full link.
	packetBytes, waitingPackets = 64 << 10, 256
)

// Streams opens a stream for a connection. warrenv1connect.ExecServiceClient implements it.
type Streams interface {
	ForwardPort(ctx context.Context) (warrenv1connect.ExecServiceForwardPortClientStream, error)
}

type stream = warrenv1connect.ExecServiceForwardPortClientStream

// Forwarder forwards connections to a task, or to the running tasks of a service.
type Forwarder struct {
	Exec Streams
	Task string
	// Report prints a problem for the user.
	Report func(format string, args ...any)

	listeners []listener
	running   sync.WaitGroup

	mu      sync.Mutex
	problem string // the last reported problem; empty after a connection without one
}

// listener is an open local port. It has either a socket for connections or one for packets.
type listener struct {
	port    Port
	tcp     net.Listener
	packets net.PacketConn
}

func (l listener) addr() net.Addr {
	if l.packets != nil {
		return l.packets.LocalAddr()
	}
	return l.tcp.Addr()
}

func (l listener) close() {
	if l.packets != nil {
		l.packets.Close()
	} else {
		l.tcp.Close()
	}
}

// Listen opens the local ports, and returns a text about each. If one cannot be opened, Listen opens
// none. The caller must call Close.
func (f *Forwarder) Listen(ctx context.Context, ports []Port) ([]string, error) {
	var texts []string
	for _, p := range ports {
		var missing error
		opened := 0
		for _, address := range p.Addresses {
			l, err := listen(ctx, p, address)
			if p.optional && (errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT)) {
				missing = err
				continue
			}
			if err != nil {
				f.Close()
				return nil, err
			}
			opened++
			f.listeners = append(f.listeners, l)
			texts = append(texts, p.describe(l.addr()))
			if at, err := netip.ParseAddrPort(l.addr().String()); err == nil {
				p.Local = at.Port() // the same free port on the next address
			}
		}
		if opened == 0 {
			f.Close()
			return nil, missing
		}
	}
	return texts, nil
}

func listen(ctx context.Context, p Port, address netip.Addr) (l listener, err error) {
	l.port = p
	at := netip.AddrPortFrom(address, p.Local).String()
	if p.network() == "udp" {
		l.packets, err = new(net.ListenConfig).ListenPacket(ctx, "udp", at)
	} else {
		l.tcp, err = new(net.ListenConfig).Listen(ctx, "tcp", at)
	}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		err = fmt.Errorf("another program listens on %s: choose another local port, such as :%d for a free one", at, p.Remote)
	case errors.Is(err, syscall.EACCES):
		err = fmt.Errorf("you may not listen on %s: choose a local port above 1023, or write :%d to use any free port", at, p.Remote)
	case err != nil:
		err = fmt.Errorf("cannot listen on %s: %w", at, err)
	}
	return l, err
}

// Close closes the local ports.
func (f *Forwarder) Close() {
	for _, l := range f.listeners {
		l.close()
	}
}

// Serve forwards connections until ctx ends. Then it ends all connections.
func (f *Forwarder) Serve(ctx context.Context) {
	for _, l := range f.listeners {
		f.running.Go(func() {
			if l.packets != nil {
				f.servePackets(ctx, l)
			} else {
				f.serveConnections(ctx, l)
			}
		})
	}
	<-ctx.Done()
	f.Close()
	f.running.Wait()
}

// report prints a problem, but not again and again for each connection.
func (f *Forwarder) report(problem string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if problem != "" && problem != f.problem {
		f.Report("%s", problem)
	}
	f.problem = problem
}

// open opens a stream to a port. If no manager can be reached, it tries again for a while. The stream
// ends with ctx.
func (f *Forwarder) open(ctx context.Context, p Port) (stream, error) {
	began := time.Now()
	for wait := firstPause; ; wait = min(2*wait, lastPause) {
		s, err := f.Exec.ForwardPort(ctx)
		if err != nil {
			return stream{}, err
		}
		err = s.Send(&warrenv1.ForwardPortRequest{Start: &warrenv1.ForwardStart{Task: f.Task, Port: uint32(p.Remote), Protocol: p.Protocol}})
		if err == nil || errors.Is(err, io.EOF) { // EOF: the answer has the reason
			_, err = s.Receive()
		}
		if err == nil {
			f.report("")
			return s, nil
		}
		_ = s.Close()
		if !client.Transient(err) || time.Since(began) > patience {
			return stream{}, err
		}
		if !times.Wait(ctx, wait) {
			return stream{}, ctx.Err()
		}
	}
}

// failed reports why a connection could not be opened or has ended early.
func (f *Forwarder) failed(ctx context.Context, p Port, err error) {
	if ctx.Err() != nil || err == nil {
		return
	}
	text := err.Error()
	if told := new(connect.Error); errors.As(err, &told) {
		text = told.Message()
	}
	if client.Transient(err) {
		f.report(fmt.Sprintf("Lost the connection to the manager or the task (%s). New connections are forwarded again when possible.", text))
		return
	}
	f.report(fmt.Sprintf("Port %d: %s", p.Remote, text))
}

func (f *Forwarder) serveConnections(ctx context.Context, l listener) {
	for {
		conn, err := l.tcp.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // too many files are open
			f.report(err.Error())
			if !times.Wait(ctx, lastPause) {
				return
			}
			continue
		}
		f.running.Go(func() { f.connection(ctx, l.port, conn) })
	}
}

// connection forwards one TCP connection. Each side can close its half. If the connection ends in
// another way, the local program notices that it was broken.
func (f *Forwarder) connection(ctx context.Context, p Port, local net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer local.Close()
	defer context.AfterFunc(ctx, func() { local.Close() })()
	half, _ := local.(*net.TCPConn)
	s, err := f.open(ctx, p)
	if err != nil {
		f.failed(ctx, p, err)
		_ = half.SetLinger(0)
		return
	}
	f.running.Go(func() {
		if fromLocal(s, local) != nil {
			cancel()
		}
	})
	ended := false
	for {
		m, err := s.Receive()
		if err != nil {
			if !ended {
				_ = half.SetLinger(0) // sends a reset
			}
			if !errors.Is(err, io.EOF) {
				f.failed(ctx, p, err)
			}
			return
		}
		if _, err := local.Write(m.GetData()); err != nil {
			return // the local program has closed the connection
		}
		if m.GetEnd() {
			ended = true
			_ = half.CloseWrite()
		}
	}
}

// fromLocal sends what the local program sends, until it closes its side.
func fromLocal(s stream, local io.Reader) error {
	buffer := make([]byte, firstBuffer)
	for {
		n, err := local.Read(buffer)
		if n > 0 {
			if err := s.Send(&warrenv1.ForwardPortRequest{Data: buffer[:n]}); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return s.Send(&warrenv1.ForwardPortRequest{End: true})
		}
		if err != nil {
			return err
		}
		if n == len(buffer) && n < largestBuffer {
			buffer = make([]byte, 4*n)
		}
	}
}

// servePackets forwards the packets of each local client on a stream of its own. The agent ends the
// stream of a silent client.
func (f *Forwarder) servePackets(ctx context.Context, l listener) {
	var mu sync.Mutex
	flows := map[string]chan []byte{} // by the client's address
	buffer := make([]byte, packetBytes)
	for {
		n, from, err := l.packets.ReadFrom(buffer)
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			continue // an error about an earlier packet to a client that is gone
		}
		mu.Lock()
		flow := flows[from.String()]
		if flow == nil {
			flow = make(chan []byte, waitingPackets)
			flows[from.String()] = flow
			f.running.Go(func() {
				f.flow(ctx, l, from, flow)
				mu.Lock()
				defer mu.Unlock()
				delete(flows, from.String())
			})
		}
		mu.Unlock()
		select {
		case flow <- append([]byte(nil), buffer[:n]...):
		default:
		}
	}
}

// flow forwards the packets of one client, and the answers.
func (f *Forwarder) flow(ctx context.Context, l listener, to net.Addr, packets <-chan []byte) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := f.open(ctx, l.port)
	if err != nil {
		f.failed(ctx, l.port, err)
		return
	}
	f.running.Go(func() {
		for {
			select {
			case packet := <-packets:
				if s.Send(&warrenv1.ForwardPortRequest{Data: packet}) != nil {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	})
	for {
		m, err := s.Receive()
		if err != nil {
			if !errors.Is(err, io.EOF) {
				f.failed(ctx, l.port, err)
			}
			return
		}
		_, _ = l.packets.WriteTo(m.GetData(), to) // the client may be gone
	}
}
