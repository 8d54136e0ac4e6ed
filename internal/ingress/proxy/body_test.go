package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

// Other requests end if the client pauses for a minute, and their responses are compressed.
func TestStreamRequests(t *testing.T) {
	for name, c := range map[string]struct {
		version     int // of HTTP
		contentType string
		length      int64
		want        bool
	}{
		"gRPC":                      {2, "application/grpc+proto", -1, true},
		"Connect":                   {2, "application/connect+json", -1, true},
		"Connect over HTTP/3":       {3, "application/connect+proto", -1, true},
		"own protocol":              {2, "application/octet-stream", -1, true},
		"upload":                    {2, "application/octet-stream", 1 << 20, false},
		"upload in chunks":          {1, "application/octet-stream", -1, false},
		"page":                      {2, "", 0, false},
		"page over HTTP/3":          {3, "", -1, false}, // the length is not known yet
		"single request of Connect": {2, "application/json", 10, false},
	} {
		r := &http.Request{ProtoMajor: c.version, ContentLength: c.length, Header: http.Header{"Content-Type": {c.contentType}}}
		if got := isStreamRequest(r); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// A client that does not send its whole request must not look like a failure of the service.
func TestFailedUploadNamesClientAsCause(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
	in.setTasks(task)
	for _, c := range []struct {
		name    string
		err     error
		gone    bool
		status  int
		problem string
	}{
		{name: "paused", err: os.ErrDeadlineExceeded, gone: true, status: http.StatusRequestTimeout, problem: errPaused.Error()},
		{name: "disconnected", err: io.ErrUnexpectedEOF, gone: true, status: 499},
		{name: "invalid", err: errors.New("malformed chunked encoding"), status: http.StatusBadRequest},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			body := func(p []byte) (int, error) {
				if c.gone {
					cancel() // as Go's server does when it cannot read from the connection
				}
				return 0, c.err
			}
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", io.MultiReader(strings.NewReader("start"), readerFunc(body)))
			r.Host = "shop.test"
			w := httptest.NewRecorder()
			func() {
				defer func() {
					if aborted := recover(); (aborted != nil) != (c.status == statusClosed) {
						t.Errorf("the response was aborted with %v", aborted)
					}
				}()
				in.ServeHTTP(w, r)
			}()
			if observed := <-in.observed; observed.Status != c.status || observed.Problem != c.problem || observed.Retries != 0 {
				t.Errorf("status %d, problem %q, %d retries, want %d and %q", observed.Status, observed.Problem, observed.Retries, c.status, c.problem)
			}
		})
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
