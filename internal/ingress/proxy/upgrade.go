package proxy

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"
)

var errOtherProtocol = errors.New("the task switched to another protocol, which the client had not requested")

// IsUpgrade reports whether r asks for a connection with another protocol, such as a WebSocket. An
// upgrade to HTTP/2 does not count: after it, the client could send the task requests that the rules
// of the route do not allow.
func IsUpgrade(r *http.Request) bool {
	return r.Method == http.MethodConnect ||
		r.Header.Get("Upgrade") != "" && !httpguts.HeaderValuesContainsToken(r.Header["Upgrade"], "h2c")
}

// isWebSocketConnect reports whether r opens a WebSocket over HTTP/2 (RFC 8441) or HTTP/3 (RFC 9220).
func isWebSocketConnect(r *http.Request) bool {
	return r.Method == http.MethodConnect &&
		(r.ProtoMajor == 2 && r.Header.Get(":protocol") == "websocket" || r.ProtoMajor == 3 && r.Proto == "websocket")
}

// requestUpgrade lets the request for the task ask for the protocol that the client has asked for, if
// any. Tasks receive all WebSockets over HTTP/1.1, because few programs support another version.
func requestUpgrade(next, client *http.Request) {
	h := next.Header
	switch {
	case isWebSocketConnect(client):
		var key [16]byte
		rand.Read(key[:]) // never fails: crypto/rand ends the program instead
		next.Method = http.MethodGet
		delete(h, ":protocol")
		h.Set("Sec-Websocket-Key", base64.StdEncoding.EncodeToString(key[:]))
		h.Set("Upgrade", "websocket")
	case IsUpgrade(client) && httpguts.HeaderValuesContainsToken(client.Header["Connection"], "Upgrade"):
		h.Set("Upgrade", strings.ToLower(client.Header.Get("Upgrade")))
	default:
		return
	}
	h.Set("Connection", "Upgrade")
	spellWebSocketHeaders(h)
}

// spellWebSocketHeaders changes Go's spelling Sec-Websocket to the one of RFC 6455, because some
// programs compare these names exactly.
func spellWebSocketHeaders(h http.Header) {
	for name, values := range h {
		if rest, ok := strings.CutPrefix(name, "Sec-Websocket-"); ok {
			delete(h, name)
			h["Sec-WebSocket-"+rest] = values
		}
	}
}

// switchProtocols passes on the status 101 of a task, and then connects the client with the task until
// the connection ends. `protocol` is the one that the task was asked for.
func (x *exchange) switchProtocols(r *http.Request, protocol string, response *http.Response) error {
	task, writable := response.Body.(io.ReadWriteCloser)
	if !writable || protocol == "" || !strings.EqualFold(response.Header.Get("Upgrade"), protocol) {
		return errOtherProtocol
	}
	x.compression.allowed = false
	h := x.header()
	copyEndToEnd(h, response.Header)
	var client io.ReadWriteCloser
	var early []byte // what the client has sent directly after its request
	if r.Method == http.MethodConnect {
		h.Del("Sec-Websocket-Accept") // it answers the key that requestUpgrade has created
		x.writeHeader(http.StatusOK, -1)
		if err := x.flush(); err != nil {
			return fmt.Errorf("open the WebSocket: %w", err)
		}
		client = &connectStream{exchange: x, Closer: r.Body}
	} else {
		h.Set("Connection", "Upgrade")
		h.Set("Upgrade", response.Header.Get("Upgrade"))
		spellWebSocketHeaders(h)
		x.writeHeader(http.StatusSwitchingProtocols, -1)
		conn, buffered, err := http.NewResponseController(x.writer).Hijack() // sends the header
		if err != nil {
			return fmt.Errorf("upgrade the connection: %w", err)
		}
		client = conn
		early, _ = buffered.Peek(buffered.Reader.Buffered())
	}
	x.proxy.tunnel(r.Context(), client, task, early, protocol == "websocket")
	return nil
}

// tunnel copies data in both directions, and closes both connections at the end. If one side only stops
// sending, the other direction stays open.
func (p *Proxy) tunnel(ctx context.Context, client, task io.ReadWriteCloser, early []byte, webSocket bool) {
	var copying sync.WaitGroup
	defer copying.Wait()
	defer task.Close()
	defer client.Close()
	ended := make(chan error, 2)
	copying.Go(func() { ended <- copyDirection(task, client, early) })
	copying.Go(func() { ended <- copyDirection(client, task, nil) })
	for range 2 {
		select {
		case err := <-ended:
			if err != nil {
				return
			}
		case <-ctx.Done():
			return
		case <-p.closed.Done():
			if webSocket {
				sendGoingAway(client, task)
			}
			return
		}
	}
}

// copyDirection sends `first` and then all data of `from`. It returns nil only if it could tell the
// receiver that the data has ended, without closing the other direction.
func copyDirection(to io.Writer, from io.Reader, first []byte) error {
	if len(first) > 0 {
		if _, err := to.Write(first); err != nil {
			return err
		}
	}
	if _, err := io.Copy(to, from); err != nil {
		return err
	}
	if half, ok := to.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return io.EOF
}

// sendGoingAway sends both sides of a WebSocket a close frame with the status 1001, so that clients
// know that they can connect again (RFC 6455, sections 5.5.1 and 7.4.1). Frames for a server are masked.
func sendGoingAway(client, task io.Writer) {
	const closeFrame, masked, length, high, low = 0x88, 0x80, 2, 1001 >> 8, 1001 & 0xff
	var key [4]byte
	rand.Read(key[:])
	_, _ = client.Write([]byte{closeFrame, length, high, low})
	_, _ = task.Write([]byte{closeFrame, masked | length, key[0], key[1], key[2], key[3], high ^ key[0], low ^ key[1]})
}

// connectStream is the client's side of a WebSocket over HTTP/2 or HTTP/3: the body of the request and
// the body of the response.
type connectStream struct {
	io.Closer // of the request's body
	exchange  *exchange
	writing   sync.Mutex
}

// Read implements io.Reader.
func (s *connectStream) Read(p []byte) (int, error) { return s.exchange.body.Read(p) }

// Write implements io.Writer. It is safe for concurrent use, like the method of a connection.
func (s *connectStream) Write(p []byte) (int, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	n, err := s.exchange.Write(p)
	if err == nil {
		err = s.exchange.flush()
	}
	return n, err
}
