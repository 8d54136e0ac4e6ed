package logforward

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/logdriver"
)

const (
	connectTimeout = 10 * time.Second
	// writeTimeout is how long a receiver may read nothing.
	writeTimeout = 30 * time.Second
	// finishTimeout limits the wait until a receiver has confirmed what it got, or has closed its side of a
	// connection. The agent cannot stop earlier.
	finishTimeout = time.Second
)

// afterGrace calls f finishTimeout after ctx has ended, so that the receiver can confirm what it got. Else
// it would get this output again from the next agent.
func afterGrace(ctx context.Context, f func()) (stop func() bool) {
	return context.AfterFunc(ctx, func() { time.AfterFunc(finishTimeout, f) })
}

// errClosed is the reason why a connection ended if the receiver has closed it.
var errClosed = errors.New("the receiver has closed the connection")

// stream is a connection whose protocol has no confirmations.
type stream struct {
	net.Conn
	raw     *counted
	ended   chan error // receives the reason why the receiver's side has ended, once
	watched bool       // onClose was called
}

// counted is a connection that counts the written bytes.
type counted struct {
	net.Conn
	written atomic.Int64
}

// Write implements net.Conn.
func (c *counted) Write(data []byte) (int, error) {
	n, err := c.Conn.Write(data)
	c.written.Add(int64(n))
	return n, err
}

// dial connects with a receiver. Nothing more is written when ctx ends. `secure` is nil without TLS.
func dial(ctx context.Context, to logdriver.Address, secure *tls.Config) (*stream, error) {
	dialer := net.Dialer{Timeout: connectTimeout}
	network := to.Scheme
	switch network {
	case "tls", "tcp+tls":
		network = "tcp"
	}
	conn, err := dialer.DialContext(ctx, network, to.Host)
	if err != nil {
		return nil, err
	}
	raw := &counted{Conn: conn}
	s := &stream{Conn: raw, raw: raw, ended: make(chan error, 1)}
	if secure != nil {
		secure = secure.Clone()
		if secure.ServerName == "" {
			secure.ServerName, _, _ = net.SplitHostPort(to.Host)
		}
		client := tls.Client(raw, secure)
		limited, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		if err := client.HandshakeContext(limited); err != nil {
			conn.Close()
			return nil, fmt.Errorf("connect with %s over TLS: %w", to, withoutAnswer(err))
		}
		s.Conn = client
	}
	context.AfterFunc(ctx, func() { conn.SetWriteDeadline(time.Unix(1, 0)) }) //nolint:errcheck // it may be closed already
	return s, nil
}

// send writes data to the connection.
func (s *stream) send(ctx context.Context, data []byte) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := s.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	_, err := s.Write(data)
	return err
}

// onClose calls f when the receiver closes the connection, or when it has failed. Receivers send
// nothing, so the content is ignored. Only the first call has an effect, and none if s is nil.
func (s *stream) onClose(f func(error)) {
	if s == nil || s.watched {
		return
	}
	s.watched = true
	go func() {
		_, err := io.Copy(io.Discard, s.Conn)
		s.ended <- err
		if err == nil {
			err = errClosed
		}
		f(err)
	}()
}

// finish ends the connection after everything was written. It returns an error if the receiver may not
// have read everything. It waits until the receiver closes its side, which shows that it has read to the
// end.
func (s *stream) finish() error {
	half, ok := s.Conn.(interface{ CloseWrite() error })
	if !ok {
		half = s.raw.Conn.(interface{ CloseWrite() error })
	}
	if err := s.SetWriteDeadline(time.Now().Add(finishTimeout)); err != nil {
		return err
	}
	if err := half.CloseWrite(); err != nil {
		return err
	}
	timer := time.NewTimer(finishTimeout)
	defer timer.Stop()
	select {
	case err := <-s.ended:
		return err
	case <-timer.C:
		if s.received() < s.written() {
			return errors.New("the receiver reads nothing")
		}
		return nil // it keeps its side open
	}
}

// written returns how many bytes were written to the connection.
func (s *stream) written() int64 { return s.raw.written.Load() }

// received returns how many of these bytes have arrived on the receiver's machine.
func (s *stream) received() int64 {
	written := s.written()
	conn, err := s.raw.Conn.(syscall.Conn).SyscallConn()
	if err != nil {
		return 0
	}
	waiting := -1
	if err := conn.Control(func(fd uintptr) {
		if n, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ); err == nil {
			waiting = n
		}
	}); err != nil || waiting < 0 {
		return 0
	}
	return written - int64(waiting)
}

// security returns the settings of TLS from the options with these names.
func security(r record, ca, certificate, key string, skipVerify bool) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: skipVerify} //nolint:gosec // users choose it
	if r.Options.Has(ca) {
		text, err := r.file(ca)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s: the file contains no certificate", ca)
		}
	}
	if !r.Options.Has(certificate) && !r.Options.Has(key) {
		return config, nil
	}
	mine, err := r.file(certificate)
	if err != nil {
		return nil, err
	}
	private, err := r.file(key)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(mine, private)
	if err != nil {
		return nil, fmt.Errorf("%s, %s: %w", certificate, key, err)
	}
	config.Certificates = []tls.Certificate{pair}
	return config, nil
}

// plain is a sender that writes each message in a text format, without confirmations: into a stream, or
// into packets.
type plain struct {
	conn *stream
	// packets is set if each message is a packet of its own, or several ones.
	packets bool
	// encode returns the packets of a message, or its text in the stream. It returns nothing for messages
	// that the receiver does not accept.
	encode func(message) ([][]byte, error)
}

func (p *plain) send(ctx context.Context, messages []message) error {
	var text []byte
	for _, m := range messages {
		packets, err := p.encode(m)
		if err != nil {
			return err
		}
		for _, packet := range packets {
			if !p.packets {
				text = append(text, packet...)
				continue
			}
			if err := p.conn.send(ctx, packet); err != nil {
				return err
			}
		}
	}
	if p.packets {
		return nil
	}
	return p.conn.send(ctx, text)
}

func (p *plain) stream() *stream {
	if p.packets {
		return nil
	}
	return p.conn
}

func (p *plain) close() { p.conn.Close() }
