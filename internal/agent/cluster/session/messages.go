package session

import (
	"encoding/binary"
	"io"
	"net/http"
)

// headBytes is the size of the head of each message in a stream: a byte with flags, and the size of
// the message in four bytes.
const headBytes = 5

// wholeMessages is a transport that sends each message of a stream in one HTTP/2 frame. Otherwise,
// each message would need two frames, because the connect library writes the head of a message
// separately. Each frame costs a system call, and the manager handles each frame separately.
type wholeMessages struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t wholeMessages) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil && r.GetBody == nil { // the request is a stream
		r = r.WithContext(r.Context()) // a RoundTripper must not change its request
		r.Body = &messageReader{ReadCloser: r.Body}
	}
	return t.RoundTripper.RoundTrip(r)
}

// messageReader reads the five bytes before each gRPC message together with the message, and not in a
// read of their own.
type messageReader struct {
	io.ReadCloser
	left int // how many bytes of the current message have not been read
}

// Read implements io.Reader.
func (m *messageReader) Read(b []byte) (int, error) {
	n, err := m.ReadCloser.Read(b)
	if m.left != 0 || n != headBytes || err != nil {
		m.left -= n
		return n, err
	}
	m.left = int(binary.BigEndian.Uint32(b[1:]))
	if m.left == 0 || len(b) == n {
		return n, nil
	}
	more, err := m.ReadCloser.Read(b[n:])
	m.left -= more
	return n + more, err
}
