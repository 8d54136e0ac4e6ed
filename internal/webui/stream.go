package webui

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const (
	// maxRequest limits the size of a message from the page, as the managers' API does. maxMessage limits
	// a message to the page.
	maxRequest, maxMessage = 4 << 20, 16 << 20
	// These are the flags of messages in Connect's streaming protocol
	// (https://connectrpc.com/docs/protocol#streaming-rpcs).
	flagCompressed, flagEnd = 1, 2
	prefixBytes             = 5 // flags, and the length of the message
)

type readLimitKey struct{}

// WithReadLimit returns a context for a request whose WebSocket accepts only messages of at most this
// many bytes.
func WithReadLimit(ctx context.Context, bytes int64) context.Context {
	return context.WithValue(ctx, readLimitKey{}, bytes)
}

// serveStream connects a WebSocket with a streaming call. Each binary message of the WebSocket is
// one protobuf message of the call. If the request is a stream, the page ends it with an empty text
// message. The managers' end of the stream arrives as a text message, which is a JSON object with the error, if
// there is one.
func (a *api) serveStream(w http.ResponseWriter, r *http.Request) {
	socket, err := websocket.Accept(w, r, nil) // refuses other sites, and answers with the reason
	if err != nil {
		return
	}
	defer func() { _ = socket.CloseNow() }()
	limit, _ := r.Context().Value(readLimitKey{}).(int64)
	socket.SetReadLimit(cmp.Or(limit, maxRequest))
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	end, err := a.relay(ctx, cancel, socket, r.URL.Path)
	if err != nil {
		end = fmt.Appendf(nil, `{"error":%s}`, failure(err))
	}
	if socket.Write(ctx, websocket.MessageText, end) == nil {
		_ = socket.Close(websocket.StatusNormalClosure, "")
	}
}

// relay makes the call, and returns its end in the form of Connect's protocol.
func (a *api) relay(ctx context.Context, cancel func(), socket *websocket.Conn, path string) (end []byte, err error) {
	method, err := find(path)
	if err != nil {
		return nil, err
	}
	// If the request is a single message, the call can be repeated on another manager.
	var body io.Reader
	if method.IsStreamingClient() {
		reader, writer := io.Pipe()
		defer func() { _ = reader.Close() }()
		go forward(ctx, cancel, socket, writer)
		body = reader
	} else {
		message, _, err := next(ctx, socket)
		if err != nil {
			return nil, err
		}
		go watch(ctx, cancel, socket)
		body = bytes.NewReader(message)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, a.base.JoinPath(path).String(), body)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/connect+proto")
	req.Header.Set("Connect-Protocol-Version", "1")
	res, err := a.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the manager answered %s", res.Status)
	}
	for {
		flags, message, err := read(res.Body)
		switch {
		case err != nil:
			return nil, fmt.Errorf("the connection to the manager was lost: %w", err)
		case flags&flagEnd != 0:
			return message, nil
		}
		if err := socket.Write(ctx, websocket.MessageBinary, message); err != nil {
			return nil, err
		}
	}
}

// next reads a message of the page, and returns it with the prefix of Connect's protocol. It reports
// whether the page has sent its last message before.
func next(ctx context.Context, socket *websocket.Conn) (framed []byte, ended bool, err error) {
	kind, message, err := socket.Read(ctx)
	if err != nil || kind == websocket.MessageText {
		return nil, true, err
	}
	framed = make([]byte, prefixBytes, prefixBytes+len(message))
	binary.BigEndian.PutUint32(framed[1:], uint32(len(message))) //nolint:gosec // at most maxRequest
	return append(framed, message...), false, nil
}

// find returns the RPC with this path, such as /warren.v1.LogService/StreamLogs.
func find(path string) (protoreflect.MethodDescriptor, error) {
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(path, "/"), "/", "."))
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if method, ok := found.(protoreflect.MethodDescriptor); err == nil && ok {
		return method, nil
	}
	return nil, fmt.Errorf("there is no RPC %s", path)
}

// forward sends the page's messages to the manager. The call ends if the page closes the WebSocket.
func forward(ctx context.Context, cancel func(), socket *websocket.Conn, to *io.PipeWriter) {
	for {
		message, ended, err := next(ctx, socket)
		switch {
		case err != nil:
			cancel()
			return
		case ended:
			_ = to.Close() // returns no error
			watch(ctx, cancel, socket)
			return
		}
		if _, err := to.Write(message); err != nil {
			return
		}
	}
}

// watch ends the call if the page closes the WebSocket.
func watch(ctx context.Context, cancel func(), socket *websocket.Conn) {
	_, _, _ = socket.Read(ctx) // the page sends nothing more
	cancel()
}

// read reads one message in Connect's streaming protocol.
func read(from io.Reader) (flags byte, message []byte, err error) {
	var prefix [prefixBytes]byte
	if _, err := io.ReadFull(from, prefix[:]); err != nil {
		return 0, nil, err
	}
	size := binary.BigEndian.Uint32(prefix[1:])
	if prefix[0]&flagCompressed != 0 || size > maxMessage {
		return 0, nil, errors.New("the answer has an unknown format")
	}
	message = make([]byte, size)
	_, err = io.ReadFull(from, message)
	return prefix[0], message, err
}

// failure returns an error in the form of Connect's protocol.
func failure(err error) []byte {
	text, _ := json.Marshal(map[string]string{"code": "unavailable", "message": err.Error()}) // strings can be encoded
	return text
}
