package dockersocket

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/trust/caller"
)

// connectTime limits how long a manager may take to accept a connection.
const connectTime = 5 * time.Second

// prefix is the start of the sockets' names in the Keeper. The id of the container follows.
const prefix = "docker."

// suffix is the end of the names of the sockets' files. The id of the container precedes it.
const suffix = ".sock"

// Keeper keeps sockets open while the agent restarts. fdstore.Store implements it.
type Keeper interface {
	Keep(name string, file *os.File) error
	Take(name string) *os.File
	Drop(name string) error
	Inherited() []string
}

// Options configures Sockets. All fields are required.
type Options struct {
	// Dir is the folder of the sockets. Only root can enter it.
	Dir    string
	Keeper Keeper
	// Managers returns the addresses of the managers, HOST:PORT.
	Managers func() []string
	// TLS returns the configuration of connections to managers, with the node's certificate.
	TLS    func() *tls.Config
	Logger *slog.Logger
}

// Sockets are the sockets of all containers on this node. It is safe for concurrent use.
type Sockets struct {
	Options
	transport *http.Transport

	mu        sync.Mutex
	servers   map[string]*http.Server // by the id of the container
	preferred string                  // see Prefer
}

// Open returns the sockets. It continues to serve those that an earlier agent has passed to the Keeper, and
// replaces those that the Keeper has not kept. Call it before anything else drops the files of the Keeper
// that nobody has taken.
func Open(o Options) (*Sockets, error) {
	s := &Sockets{Options: o, servers: map[string]*http.Server{}}
	s.transport = &http.Transport{DialTLSContext: s.dial, IdleConnTimeout: time.Minute}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the folder for the sockets of Docker's API: %w", err)
	}
	for _, name := range o.Keeper.Inherited() {
		container, ok := strings.CutPrefix(name, prefix)
		if !ok {
			continue
		}
		file := o.Keeper.Take(name)
		if file == nil {
			continue
		}
		listener, err := net.FileListener(file)
		file.Close()
		if err != nil {
			err = errors.Join(err, o.Keeper.Drop(name))
			o.Logger.Warn("cannot use the socket for Docker's API that systemd has kept for a container", "container", container, "error", err)
			continue
		}
		s.serve(container, listener)
	}
	files, err := os.ReadDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("find the sockets of Docker's API: %w", err)
	}
	for _, file := range files {
		container, ok := strings.CutSuffix(file.Name(), suffix)
		if _, served := s.servers[container]; !ok || served {
			continue
		}
		if err := s.replace(container); err != nil {
			o.Logger.Warn("a container has lost its socket for Docker's API until it restarts", "container", container, "error", err)
		}
	}
	return s, nil
}

func (s *Sockets) path(container string) string { return filepath.Join(s.Dir, container+suffix) }

// replace gives a container a new socket, because nobody listens on the old one any more. The container
// has mounted the old file, so a new file at the same path would not reach it. But a mount on top of the
// old file does, because the container's mount receives the mounts of this folder (see ocispec).
func (s *Sockets) replace(container string) error {
	path := s.path(container)
	if err := uncover(path); err != nil {
		return err
	}
	next := filepath.Join(s.Dir, container+".next")
	if err := os.Remove(next); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	listener, err := s.listen(container, next)
	if err != nil {
		return err
	}
	err = unix.Mount(next, path, "", unix.MS_BIND, "")
	if err := errors.Join(err, os.Remove(next)); err != nil { // the mount keeps the socket
		listener.Close()
		return errors.Join(err, s.Keeper.Drop(prefix+container))
	}
	s.serve(container, listener)
	return nil
}

// uncover removes the mounts on top of a container's socket.
func uncover(path string) error {
	for {
		switch err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); {
		case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOENT), errors.Is(err, unix.EPERM): // there is none
			return nil
		case err != nil:
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
}

// Listen opens the socket of a container, whose id is TASKID-ATTEMPT, and returns its path. Every user in
// the container can use it.
func (s *Sockets) Listen(container string) (path string, err error) {
	s.Close(container)
	path = s.path(container)
	listener, err := s.listen(container, path)
	if err != nil {
		return "", err
	}
	s.serve(container, listener)
	return path, nil
}

// listen opens a socket, and passes it to the Keeper.
func (s *Sockets) listen(container, path string) (net.Listener, error) {
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("open the container's socket for Docker's API: %w", err)
	}
	listener.SetUnlinkOnClose(false) // the next agent serves the same socket
	if err := os.Chmod(path, 0o666); err != nil {
		listener.Close()
		return nil, fmt.Errorf("open the container's socket for Docker's API: %w", err)
	}
	if file, err := listener.File(); err == nil {
		if err := s.Keeper.Keep(prefix+container, file); err != nil {
			s.Logger.Warn("systemd cannot keep a container's socket for Docker's API: the container gets a new one when the agent restarts", "container", container, "error", err)
		}
		file.Close()
	}
	return listener, nil
}

// Close closes and removes the socket of a container. It does nothing if there is none. An agent that was
// killed can have left the file of a socket that nobody serves.
func (s *Sockets) Close(container string) {
	s.mu.Lock()
	server := s.servers[container]
	delete(s.servers, container)
	s.mu.Unlock()
	var dropped error
	if server != nil {
		_ = server.Close() // only the listener can fail to close, and it is gone then
		dropped = s.Keeper.Drop(prefix + container)
	}
	uncovered := uncover(s.path(container))
	removed := os.Remove(s.path(container))
	if errors.Is(removed, os.ErrNotExist) {
		removed = nil
	}
	if err := errors.Join(dropped, uncovered, removed); err != nil {
		s.Logger.Warn("cannot remove a container's socket for Docker's API", "container", container, "error", err)
	}
}

// Stop ends all connections. The Keeper still holds the sockets for the next agent.
func (s *Sockets) Stop() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for container, server := range s.servers {
		_ = server.Close() // see Close
		delete(s.servers, container)
	}
	s.transport.CloseIdleConnections()
	return nil
}

// versioned matches paths that start with a version of Docker's API.
var versioned = regexp.MustCompile(`^/v1\.[0-9]+/`)

// target returns the URL of a container's request on a manager. Its path always starts with a version of
// Docker's API: all managers with this API know version 1.57, and managers without it answer that nothing
// is there. These ignore caller.TaskHeader. So on any other path, the container would have the rights of
// the node.
func target(in *url.URL) *url.URL {
	clean := path.Clean("/" + in.Path)
	if !versioned.MatchString(clean) {
		clean = "/v1.57" + clean
	}
	return &url.URL{Scheme: "https", Host: "manager", Path: clean, RawQuery: in.RawQuery}
}

// serve passes the requests of a container to a manager.
func (s *Sockets) serve(container string, listener net.Listener) {
	task, _, _ := strings.Cut(container, "-")
	quiet := slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug)
	server := &http.Server{ReadHeaderTimeout: time.Minute, ErrorLog: quiet, Handler: &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL, r.Out.Host = target(r.Out.URL), "manager"
			r.Out.Header.Set(caller.TaskHeader, task)
		},
		Transport: s.transport, FlushInterval: -1, ErrorLog: quiet,
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusServiceUnavailable)
			_ = json.NewEncoder(w).Encode(map[string]string{"message": "Warren: " + err.Error()}) // the client has gone
		},
	}}
	s.mu.Lock()
	s.servers[container] = server
	s.mu.Unlock()
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			s.Logger.Warn("a container has lost its socket for Docker's API", "container", container, "error", err)
		}
	}()
}

// Prefer sets the manager that dial tries first. Use the one that the agent has a session with: a locked
// manager accepts connections, too, but answers no request. An empty address changes nothing.
func (s *Sockets) Prefer(manager string) {
	if manager == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.preferred = manager
}

// dial connects to the first manager that answers.
func (s *Sockets) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	config := s.TLS()
	config.NextProtos = []string{"http/1.1"} // programs take over the connection for exec and attach
	dialer := &tls.Dialer{NetDialer: &net.Dialer{Timeout: connectTime}, Config: config}
	failed := errors.New("this node knows no manager")
	managers := s.Managers()
	s.mu.Lock()
	if i := slices.Index(managers, s.preferred); i > 0 {
		managers = slices.Insert(slices.Delete(slices.Clone(managers), i, i+1), 0, s.preferred)
	}
	s.mu.Unlock()
	for _, manager := range managers {
		conn, err := dialer.DialContext(ctx, network, manager)
		if err == nil {
			return conn, nil
		}
		failed = fmt.Errorf("no manager answers: %w", err)
	}
	return nil, failed
}
