package forward

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
)

// responseBody is the body of a response from the leader. If the connection to the leader fails
// between two messages, the body ends as if the leader had answered "unavailable", so that callers
// can distinguish the loss of the leader from a faulty response. If the connection fails within a
// message, the caller receives the connection's error.
type responseBody struct {
	io.ReadCloser
	response *http.Response
	request  io.Closer       // the body of the caller's request; nil if the whole request was sent
	call     context.Context // ends when the caller disconnects
	frames   frames
	end      *bytes.Reader // a valid end of the body, which replaces the missing part; nil until the connection fails
}

func newResponseBody(a *attempt, res *http.Response) *responseBody {
	b := &responseBody{ReadCloser: res.Body, response: res, call: a.call}
	if a.procedure.upload && a.body.source != nil {
		b.request = a.body.source
	}
	return b
}

// Close implements io.Closer. It closes the caller's request first. Otherwise, Close could wait
// forever if the leader ends a stream first: Go's HTTP/2 client waits in Close for the end of the
// request, and the caller may keep the request open until the response has ended.
func (b *responseBody) Close() error {
	if b.request != nil {
		_ = b.request.Close() // the response has ended, so nobody needs the rest of the request
	}
	return b.ReadCloser.Close()
}

// Read implements io.Reader.
func (b *responseBody) Read(p []byte) (int, error) {
	if b.end != nil {
		return b.end.Read(p)
	}
	n, err := b.ReadCloser.Read(p)
	b.frames.advance(p[:n])
	if err == nil || errors.Is(err, io.EOF) || b.call.Err() != nil || !b.frames.complete() {
		return n, err
	}
	if b.frames.ended { // the connection failed after the leader's own end of the stream
		return n, io.EOF
	}
	b.end = bytes.NewReader(b.unavailable())
	if n > 0 {
		return n, nil
	}
	return b.end.Read(p)
}

const leaderLost = "the manager that led the cluster has stopped or lost the leadership: try again"

// unavailable returns the bytes that end the response with the code "unavailable" in its protocol.
// For gRPC it sets the trailers, which contain the code.
func (b *responseBody) unavailable() []byte {
	const code = connect.CodeUnavailable
	text := leaderLost
	if r := b.response.Request; r != nil && errors.Is(context.Cause(r.Context()), errClosing) {
		text = errClosing.Message() // the leader still works
	}
	kind := b.response.Header.Get("Content-Type")
	switch {
	case strings.HasPrefix(kind, "application/connect+"):
		// Encoding strings cannot fail.
		message, _ := json.Marshal(map[string]any{"error": map[string]string{"code": code.String(), "message": text}})
		return frame(frameConnectEnd, message)
	case strings.HasPrefix(kind, "application/grpc-web"):
		return frame(frameWebTrailers, fmt.Appendf(nil, "grpc-status: %d\r\ngrpc-message: %s\r\n", code, text))
	}
	if b.response.Trailer == nil {
		b.response.Trailer = http.Header{}
	}
	b.response.Trailer.Set("Grpc-Status", strconv.Itoa(int(code)))
	b.response.Trailer.Set("Grpc-Message", text)
	return nil
}

// A message begins with one byte of flags, followed by its length in four bytes. These flags mark
// the last message.
const (
	frameHeadBytes   = 5
	frameConnectEnd  = 0x02
	frameWebTrailers = 0x80
)

func frame(flags byte, message []byte) []byte {
	head := binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(message)))
	return append(head, message...)
}

// frames tracks where messages begin and end in a stream of bytes.
type frames struct {
	head []byte // the part of the current message's head that was received
	left int    // the number of bytes that the current message still lacks
	// ended is set if the current message is the last one. In gRPC, the stream ends with trailers
	// instead.
	ended bool
}

func (f *frames) advance(b []byte) {
	for len(b) > 0 {
		if f.left > 0 {
			n := min(f.left, len(b))
			f.left, b = f.left-n, b[n:]
			continue
		}
		n := min(frameHeadBytes-len(f.head), len(b))
		f.head, b = append(f.head, b[:n]...), b[n:]
		if len(f.head) == frameHeadBytes {
			f.left = int(binary.BigEndian.Uint32(f.head[1:]))
			f.ended = f.head[0]&(frameConnectEnd|frameWebTrailers) != 0
			f.head = f.head[:0]
		}
	}
}

// complete reports whether the last message was received completely.
func (f *frames) complete() bool { return len(f.head) == 0 && f.left == 0 }
