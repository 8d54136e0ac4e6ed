package ingresslink

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Group is the group that may use the socket, in addition to root.
const Group = "warren-ingress"

const (
	maxMessageBytes = 4 << 20
	headerTimeout   = 10 * time.Second
	// shutdownTimeout is how long the agent waits, when it stops, until warren-ingress has received
	// the end of its session. The limit is necessary because an HTTP/2 server keeps its connections
	// open for another second.
	shutdownTimeout = 100 * time.Millisecond

	// These limits are the same as in the proto file.
	maxNameRunes    = 1024
	maxContentBytes = 512000
)

// secretPrefix is the start of the names of files that contain a secret of a route. Only the
// managers write them.
const secretPrefix = "secret/"

var _ warrenv1connect.IngressServiceHandler = (*Hub)(nil)

// Serve serves IngressService on a unix socket until ctx ends. It closes the listener. It must be
// called only once. The mode of the socket limits who can call.
func (h *Hub) Serve(ctx context.Context, l net.Listener) error {
	mux := http.NewServeMux()
	srv :=
		// Messages stay on this machine, so compression would only cost time.
		connect.NewServer()

	warrenv1connect.RegisterIngressServiceHandler(srv, h)
	connecthttp.Mount(mux, srv, connecthttp.WithReadMaxBytes(maxMessageBytes), connecthttp.WithCompressors())
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	server := &http.Server{
		Protocols: protocols, ReadHeaderTimeout: headerTimeout,
		ErrorLog: slog.NewLogLogger(h.Logger.Handler(), slog.LevelDebug),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			h.serving.RLock()
			defer h.serving.RUnlock()
			mux.ServeHTTP(w, r)
		}),
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		close(h.stopping)
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		if server.Shutdown(bounded) != nil {
			server.Close()
		}
		err = <-ended
	}
	h.serving.Lock() // wait until all calls have ended
	defer h.serving.Unlock()
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve warren-ingress on %s: %w", l.Addr(), err)
	}
	return nil
}

// WriteSharedFile implements IngressServiceHandler.
func (h *Hub) WriteSharedFile(ctx context.Context, req *warrenv1.WriteSharedFileRequest) (*warrenv1.WriteSharedFileResponse, error) {
	file := req
	var refused string
	switch {
	case file.GetName() == "" || utf8.RuneCountInString(file.GetName()) > maxNameRunes:
		refused = fmt.Sprintf("name: must have 1 to %d characters", maxNameRunes)
	case strings.HasPrefix(file.GetName(), secretPrefix):
		refused = fmt.Sprintf("name: %s is a secret of a route; change it with `warrenctl secret`", file.GetName())
	case len(file.GetContent()) > maxContentBytes:
		refused = fmt.Sprintf("content: must have at most %d bytes", maxContentBytes)
	}
	if refused != "" {
		return nil, connect.NewError(connect.CodeInvalidArgument, refused)
	}
	err := h.Write(ctx, &warrenv1.PutSharedFileRequest{Name: file.GetName(), Content: file.GetContent(), Delete: file.GetDelete()})
	if err != nil {
		// Without the headers of the manager's response, which a connect.Error also contains.
		text := err.Error()
		if remote := new(connect.Error); errors.As(err, &remote) {
			text = remote.Message()
		}
		return nil, connect.NewError(connect.CodeOf(err), text)
	}
	return &warrenv1.WriteSharedFileResponse{}, nil
}
