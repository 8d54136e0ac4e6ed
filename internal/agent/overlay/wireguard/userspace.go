package wireguard

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// process gives access to a userspace device. It has a connection to the process that runs the
// device. If that process ends, the device ends too.
//
// A connection begins with one line of Warren's protocol and the answer to it (serve.go). After
// that, the connection uses WireGuard's configuration protocol: one request at a time, followed by
// its answer. An empty line ends each request and each answer.
type process struct {
	socket, namespace, name string

	conn     net.Conn
	answers  chan string
	gone     chan struct{} // closed when the connection has ended
	closeAll func() error

	mu sync.Mutex // held during a request
}

func openProcess(ctx context.Context, socket, name string, mtu int) (*process, error) {
	here, err := namespace()
	if err != nil {
		return nil, err
	}
	conn, r, err := call(ctx, socket, openLine(here, name, mtu))
	if err != nil {
		return nil, err
	}
	p := &process{
		socket: socket, namespace: here, name: name,
		conn: conn, answers: make(chan string, 1), gone: make(chan struct{}),
	}
	p.closeAll = sync.OnceValue(func() error {
		err := conn.Close()
		<-p.gone
		return err
	})
	go func() {
		defer close(p.gone)
		p.receive(r)
	}()
	return p, nil
}

// call connects to the process of a userspace device, sends the first line of the connection, and
// checks the answer.
func call(ctx context.Context, socket, line string) (_ net.Conn, _ *bufio.Reader, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("connect to the WireGuard process at %s: %w", socket, err)
		}
	}()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if notListening(err) {
		return nil, nil, fmt.Errorf("%w: start warren-wireguard.socket, or \"warren-agent wireguard --socket %s\"", err, socket)
	}
	if err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	r := bufio.NewReader(conn)
	answer, err := "", conn.SetDeadline(deadline(ctx))
	if err == nil {
		_, err = conn.Write([]byte(line))
	}
	if err == nil {
		answer, err = r.ReadString('\n')
	}
	if !stop() {
		err = ctx.Err()
	}
	if err == nil {
		err = readAnswer(answer)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return conn, r, nil
}

// notListening reports whether an error means that no process listens on a socket.
func notListening(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ECONNREFUSED)
}

// deadline returns the deadline of ctx, or the zero time, which means none.
func deadline(ctx context.Context) time.Time {
	at, _ := ctx.Deadline()
	return at
}

// receive reads the process's answers and sends them to p.answers, until the connection ends.
func (p *process) receive(r *bufio.Reader) {
	var answer strings.Builder
	for {
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		if line != "\n" {
			answer.WriteString(line)
			continue
		}
		select {
		case p.answers <- answer.String():
			answer.Reset()
		default: // an answer for which there was no request
			p.conn.Close()
			return
		}
	}
}

// request sends a request to the process and returns the answer. If ctx ends before the answer
// arrives, request closes the connection. Otherwise the late answer would be taken for the answer
// to the next request.
func (p *process) request(ctx context.Context, text string) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return "", err
	}
	stop := context.AfterFunc(ctx, func() { p.conn.Close() })
	defer stop()
	_, err := p.conn.Write([]byte(text))
	if err == nil {
		select {
		case answer := <-p.answers:
			return checkErrno(answer)
		case <-p.gone:
		}
	}
	// The connection cannot be used again, because perhaps only a part of the request was sent.
	p.conn.Close()
	if ended := ctx.Err(); ended != nil {
		return "", fmt.Errorf("wait for an answer of the WireGuard process: %w", ended)
	}
	return "", errors.Join(errors.New("the WireGuard process has ended"), err)
}

// checkErrno reads the error number in the last line of an answer. It returns the error, or the
// answer without this line if the number is 0.
func checkErrno(answer string) (string, error) {
	at := strings.LastIndex(answer, "errno=")
	if at < 0 {
		return "", errors.New("incomplete answer of the WireGuard process")
	}
	number, err := strconv.Atoi(strings.TrimSpace(answer[at+len("errno="):]))
	if err != nil {
		return "", fmt.Errorf("incomplete answer of the WireGuard process: %w", err)
	}
	if number != 0 {
		return "", fmt.Errorf("the WireGuard process refused the request: %w", unix.Errno(max(number, -number)))
	}
	return answer[:at], nil
}

func (p *process) lost() <-chan struct{} { return p.gone }

func (p *process) close() error {
	err := p.closeAll()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

func (p *process) read(ctx context.Context) (Config, []PeerStatus, error) {
	answer, err := p.request(ctx, "get=1\n\n")
	if err != nil {
		return Config{}, nil, err
	}
	c, status, err := decode(answer)
	if err != nil {
		return Config{}, nil, fmt.Errorf("invalid answer of the WireGuard process: %w", err)
	}
	return c, status, nil
}

func (p *process) write(ctx context.Context, d delta) error {
	if d.privateKey != nil {
		return p.writeWithKey(ctx, d)
	}
	_, err := p.request(ctx, "set=1\n"+encode(d)+"\n")
	return err
}

// writeWithKey writes changes that include a new private key. In one request, it removes all peers,
// sets the key, and adds the peers again as they were. A new key ends their sessions anyway; only
// their counters and their queued packets are lost.
//
// wireguard-go can deadlock if it has a peer while its key changes. In its package device,
// SetPrivateKey locks the key and then the handshake of each peer, but ConsumeMessageResponse locks
// the handshake of a peer and then the key.
func (p *process) writeWithKey(ctx context.Context, d delta) error {
	have, _, err := p.read(ctx)
	if err != nil {
		return err
	}
	staying := byKey(have.Peers)
	for _, change := range d.peers {
		if change.operation == remove {
			delete(staying, change.key)
		}
	}
	restore := changes(Config{}, Config{Peers: slices.Collect(maps.Values(staying))})
	d.peers = slices.Concat(restore.peers, d.peers)
	_, err = p.request(ctx, "set=1\nreplace_peers=true\n"+encode(d)+"\n")
	return err
}

// setMTU changes the MTU with another "open" request for the same device.
func (p *process) setMTU(ctx context.Context, mtu int) error {
	conn, _, err := call(ctx, p.socket, openLine(p.namespace, p.name, mtu))
	if err != nil {
		return err
	}
	return conn.Close()
}

func (p *process) remove(ctx context.Context) error {
	conn, _, err := call(ctx, p.socket, removeLine(p.namespace, p.name))
	if notListening(err) {
		return nil // without the process, the device does not exist
	}
	if err != nil {
		return err
	}
	return conn.Close()
}
