//go:build linux

package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
)

// registryServer is an image registry that runs in this process. It listens on the lab's network.
type registryServer struct {
	server    *http.Server
	transport *http.Transport
	served    chan error
	lock      atomic.Pointer[url.Userinfo] // the user that has access; nil gives everyone access
	// released is closed when downloads may continue. It is nil while they are not held.
	released atomic.Pointer[chan struct{}]
}

// registryAddress is the address at which machines with IPv4 reach the registry. registryName is
// the host name of the registry, which works on all machines.
const (
	registryAddress = "10.77.0.1:" + registryPort
	registryName    = "registry"
)

// startRegistry starts a registry that stores the layers of its images in the folder `dir`.
func startRegistry(ctx context.Context, network, dir string) (*registryServer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("start the lab's registry: %w", err)
	}
	quiet := log.New(io.Discard, "", 0)
	r := &registryServer{
		server: &http.Server{ErrorLog: quiet, ReadHeaderTimeout: 10 * time.Second},
		transport: &http.Transport{
			DialContext: func(ctx context.Context, protocol, address string) (net.Conn, error) {
				return dialIn(ctx, network, protocol, address)
			},
		},
		served: make(chan error, 1),
	}
	r.server.Handler = r.guard(r.hold(registry.New(registry.Logger(quiet), registry.WithBlobHandler(blobDir(dir)))))
	listener, err := listenIn(ctx, network, registryPort)
	if err != nil {
		return nil, fmt.Errorf("start the lab's registry: %w", err)
	}
	go func() { r.served <- r.server.Serve(listener) }()
	return r, nil
}

// guard answers requests with status 401 if the registry requires a user name and a password, and
// the request does not contain them.
func (r *registryServer) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if lock := r.lock.Load(); lock != nil {
			user, password, _ := request.BasicAuth()
			if url.UserPassword(user, password).String() != lock.String() {
				w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
				http.Error(w, "the registry requires a user name and a password", http.StatusUnauthorized)
				return
			}
		}
		next.ServeHTTP(w, request)
	})
}

// HoldDownloads makes requests for large blobs wait, or lets them continue. Manifests and the
// configurations of images are not delayed.
func (l *Lab) HoldDownloads(hold bool) {
	var next *chan struct{}
	if hold {
		next = new(make(chan struct{}))
	}
	if before := l.registry.released.Swap(next); before != nil {
		close(*before)
	}
}

func (r *registryServer) hold(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if released := r.released.Load(); released != nil {
			w = heldWriter{w, request.Context(), *released}
		}
		next.ServeHTTP(w, request)
	})
}

// heldWriter delays large parts of an answer.
type heldWriter struct {
	http.ResponseWriter
	ctx      context.Context
	released <-chan struct{}
}

func (w heldWriter) Write(data []byte) (int, error) {
	if len(data) >= 16<<10 {
		select {
		case <-w.released:
		case <-w.ctx.Done():
		}
	}
	return w.ResponseWriter.Write(data)
}

func (r *registryServer) stop() error {
	r.transport.CloseIdleConnections()
	err := r.server.Close()
	if served := <-r.served; !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	return err
}

// listenIn listens on a TCP port inside a network namespace.
func listenIn(ctx context.Context, network, port string) (listener net.Listener, err error) {
	err = inNetwork(network, func() (err error) {
		listener, err = new(net.ListenConfig).Listen(ctx, "tcp", ":"+port)
		return err
	})
	return listener, err
}

// dialIn opens a connection from inside a network namespace. The address must contain an IP
// address. Go would look up a host name on other threads, which are in other network namespaces.
func dialIn(ctx context.Context, network, protocol, address string) (net.Conn, error) {
	target, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, fmt.Errorf("connect from a network namespace of the lab: %w", err)
	}
	var conn net.Conn
	err = inNetwork(network, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, protocol, target.String())
		return err
	})
	return conn, err
}
