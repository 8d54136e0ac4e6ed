package inputlimit

import (
	"bytes"
	"io"
	"net/http"
)

// Transport limits the answers of a server, for libraries that decode answers of any size. It
// applies Limit and CheckJSON to each body. The error appears when the body is read, so that clients
// do not repeat the request.
type Transport struct {
	Next http.RoundTripper
	// Server names the server in errors, such as "the registry".
	Server string
	// Limit is the largest size of a body in bytes, after HTTP's compression is removed.
	Limit int64
	// Download, which may be nil, reports whether the answer to a request is a file that the caller
	// does not keep in memory. Such answers have no limit.
	Download func(*http.Request) bool
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.Next.RoundTrip(r)
	if err == nil && (t.Download == nil || !t.Download(r)) {
		response.Body = &answer{ReadCloser: response.Body, what: "the answer of " + t.Server, limit: t.Limit}
	}
	return response, err
}

// CloseIdleConnections is called by http.Client.
func (t Transport) CloseIdleConnections() {
	(&http.Client{Transport: t.Next}).CloseIdleConnections()
}

// answer is a body that is read completely and checked before it returns its first byte.
type answer struct {
	io.ReadCloser
	what    string
	limit   int64
	content *bytes.Reader // nil before the first call of Read
	err     error
}

// Read implements io.Reader.
func (a *answer) Read(p []byte) (int, error) {
	if a.content == nil {
		content, err := ReadAll(a.ReadCloser, a.what, a.limit)
		if a.content, a.err = bytes.NewReader(content), err; err == nil {
			a.err = CheckJSON(content, a.what)
		}
	}
	if a.err != nil {
		return 0, a.err
	}
	return a.content.Read(p)
}
