package imagepush

import (
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
)

// server is a registry that also has the parameter `expect`, as the managers do.
type server struct {
	registry http.Handler
	at       *url.URL

	mu       sync.Mutex
	uploads  map[string]*partial // by the digest that was expected
	received int64               // bytes of all uploads
	// breaks is the number of requests whose connection breaks after `cut` bytes of a blob.
	breaks int
	cut    int64
	broken func() // called before the connection breaks
}

type partial struct {
	id   string
	size int64
}

func newServer(t *testing.T) *server {
	t.Helper()
	s := &server{registry: registry.New(registry.Logger(log.New(io.Discard, "", 0))), uploads: map[string]*partial{}, broken: func() {}}
	listener := httptest.NewServer(s)
	t.Cleanup(listener.Close)
	s.at, _ = url.Parse(listener.URL)
	return s
}

// ServeHTTP implements http.Handler.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	expected := r.URL.Query().Get("expect")
	known, cut := s.uploads[expected], int64(0)
	if r.Method == http.MethodPatch && s.breaks > 0 && r.ContentLength > s.cut {
		s.breaks--
		cut = s.cut
	}
	s.mu.Unlock()
	switch {
	case r.Method == http.MethodPost && known != nil && known.size > 0:
		w.Header().Set("Location", r.URL.Path+known.id)
		w.Header().Set("Range", fmt.Sprintf("0-%d", known.size-1))
		w.WriteHeader(http.StatusAccepted)
	case r.Method == http.MethodPost && expected != "":
		answer := s.pass(w, r)
		s.mu.Lock()
		s.uploads[expected] = &partial{id: path.Base(answer.Header().Get("Location"))}
		s.mu.Unlock()
	case r.Method == http.MethodPatch:
		body := &counted{Reader: r.Body}
		if cut > 0 {
			body.Reader = io.LimitReader(r.Body, cut)
		}
		r.Body = io.NopCloser(body)
		if cut > 0 {
			s.registry.ServeHTTP(httptest.NewRecorder(), r)
		} else {
			s.pass(w, r)
		}
		s.mu.Lock()
		s.received += body.n
		for upload := range maps.Values(s.uploads) {
			if strings.HasSuffix(r.URL.Path, "/"+upload.id) {
				upload.size += body.n
			}
		}
		s.mu.Unlock()
		if cut > 0 {
			s.broken()
			panic(http.ErrAbortHandler)
		}
	default:
		s.pass(w, r)
	}
}

// pass lets the registry answer a request.
func (s *server) pass(w http.ResponseWriter, r *http.Request) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	s.registry.ServeHTTP(answer, r)
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes())
	return answer
}

// arrived returns how many bytes of all uploads have arrived.
func (s *server) arrived() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received
}

type counted struct {
	io.Reader
	n int64
}

// Read implements io.Reader.
func (c *counted) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.n += int64(n)
	return n, err
}
