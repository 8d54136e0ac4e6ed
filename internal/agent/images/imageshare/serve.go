package imageshare

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

var errNotServing = errors.New("this node does not give images to other nodes yet")

// path is where the server has the blobs. The digest follows.
const path = "/blobs/"

// Serve gives blobs to the other nodes of the cluster until ctx ends.
func (s *Share) Serve(ctx context.Context, blobs Blobs, network Network) {
	s.mu.Lock()
	s.blobs = blobs
	s.mu.Unlock()
	logged := ""
	for ctx.Err() == nil {
		addr, changed := network.Addr()
		wait := (<-chan time.Time)(nil)
		if addr.IsValid() {
			err := s.serveAt(ctx, netip.AddrPortFrom(addr, s.Port), network, changed)
			if err != nil && err.Error() != logged {
				logged = err.Error()
				s.Logger.Warn("this node does not give images to other nodes; retrying", "error", err)
			}
			wait = time.After(bindWait)
			if err == nil {
				continue
			}
		}
		select {
		case <-changed:
		case <-wait:
		case <-ctx.Done():
		}
	}
}

// serveAt serves at an address until ctx ends or the address of the node changes.
func (s *Share) serveAt(ctx context.Context, addr netip.AddrPort, network Network, changed <-chan struct{}) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp4", addr.String())
	if err != nil {
		return fmt.Errorf("listen for other nodes: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	server := s.newServer(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- server.Serve(tls.NewListener(listener, s.Credentials.PeerServerConfig(network.HasPeer)))
	}()
	for {
		select {
		case err := <-ended:
			return err
		case <-changed:
			var now netip.Addr
			if now, changed = network.Addr(); now == addr.Addr() {
				continue
			}
		case <-ctx.Done():
		}
		_ = server.Close() // ends all transfers: the other nodes continue with another source
		if err := <-ended; !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}
}

func (s *Share) newServer(ctx context.Context) *http.Server {
	return &http.Server{
		Handler:           http.HandlerFunc(s.serveBlob),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       time.Minute,
		ErrorLog:          log.New(io.Discard, "", 0), // programs in tasks can connect too, and fail
	}
}

// serveBlob answers GET /blobs/DIGEST with the blob, and GET with "Range: bytes=N-" with the blob
// without its first N bytes. If this node is still receiving the blob, the answer lasts until the whole
// blob has arrived.
func (s *Share) serveBlob(w http.ResponseWriter, r *http.Request) {
	digest, is := strings.CutPrefix(r.URL.Path, path)
	if !is || r.Method != http.MethodGet {
		http.NotFound(w, r)
		return
	}
	at, err := firstByte(r.Header.Get("Range"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusRequestedRangeNotSatisfiable)
		return
	}
	s.mu.Lock()
	blobs, f := s.blobs, s.flows[digest]
	s.mu.Unlock()
	status := http.StatusOK
	if at > 0 {
		status = http.StatusPartialContent
	}
	response := http.NewResponseController(w)
	w.Header().Set("Content-Type", "application/octet-stream")
	if f != nil {
		w.WriteHeader(status)
		if err := f.copyTo(r.Context(), w, at, response.Flush); err != nil {
			panic(http.ErrAbortHandler) // the other node must not take this for the end of the blob
		}
		return
	}
	file, size, err := blobs.OpenBlob(r.Context(), digest)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	defer file.Close()
	w.Header().Set("Content-Length", strconv.FormatInt(max(0, size-at), 10))
	w.WriteHeader(status)
	if _, err := io.CopyBuffer(onlyWriter{w}, io.NewSectionReader(file, at, max(0, size-at)), make([]byte, copyBytes)); err != nil {
		panic(http.ErrAbortHandler)
	}
}

// onlyWriter hides the method ReadFrom, which would use a smaller buffer.
type onlyWriter struct{ io.Writer }

// firstByte returns N of a header "Range: bytes=N-". It returns 0 if there is no such header.
func firstByte(header string) (int64, error) {
	if header == "" {
		return 0, nil
	}
	text, is := strings.CutPrefix(header, "bytes=")
	text, open := strings.CutSuffix(text, "-")
	at, err := strconv.ParseInt(text, 10, 64)
	if !is || !open || err != nil || at < 0 {
		return 0, fmt.Errorf("cannot answer a request for the range %q", header)
	}
	return at, nil
}
