package dockerapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"runtime"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/inprocess"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// The versions of Docker's API that clients can use. The package github.com/moby/moby/client, which
// most programs use, speaks the same versions.
const (
	minMinor = 40
	maxMinor = 57
	// MaxVersion is the newest version, which clients without a version use.
	MaxVersion = "1.57"
	minVersion = "1.40"
)

// Limits for the size of a request's body. The decoded body can need a hundred times as much memory.
const (
	// maxBodyBytes is enough for secrets and configs, which have at most 1 MB. In base64, this is a third
	// more.
	maxBodyBytes = 2 << 20
	// maxReaderBytes applies to callers who may only read. Warren's API refuses their requests that have a
	// content, but only after this package has translated them.
	maxReaderBytes = 16 << 10
)

// Options configures a Handler. All fields are required.
type Options struct {
	// API answers the calls of Warren's API. It finds the caller in the request's context.
	API http.Handler
	// Task returns the caller as whom a task calls, whose request an agent has passed on, and the
	// task's access: read, read-all or write.
	Task func(agent caller.Caller, task string) (who caller.Caller, access warrenv1.DockerSocket, err error)
	// Refused writes a request to the audit log that this package has refused without a call of API.
	Refused func(ctx context.Context, request string, err error)
	// Roots returns the certificates of the CAs that all nodes trust, in DER. The first CA issues
	// certificates.
	Roots func() [][]byte
	// Writable returns an error as long as a manager may lead that ignores what this API needs for changes.
	Writable func() error
	// Version is the version of Warren.
	Version string
	Logger  *slog.Logger
}

// Handler answers the requests of Docker's API.
type Handler struct {
	calls     api
	roots     func() [][]byte
	writable  func() error
	refused   func(ctx context.Context, request string, err error)
	rules     access.Rules
	version   string
	logger    *slog.Logger
	mux       *http.ServeMux
	execs     execs
	terminals terminals
}

// api contains the clients of Warren's API.
type api struct {
	cluster  warrenv1connect.ClusterServiceClient
	services warrenv1connect.ServiceServiceClient
	tasks    warrenv1connect.TaskServiceClient
	nodes    warrenv1connect.NodeServiceClient
	networks warrenv1connect.NetworkServiceClient
	secrets  warrenv1connect.SecretServiceClient
	volumes  warrenv1connect.VolumeServiceClient
	events   warrenv1connect.EventServiceClient
	logs     warrenv1connect.LogServiceClient
	exec     warrenv1connect.ExecServiceClient
	system   warrenv1connect.SystemServiceClient
	stacks   warrenv1connect.StackServiceClient
	images   warrenv1connect.ImageServiceClient
}

// New returns a Handler.
func New(o Options) *Handler {
	c := rpc.NewClient(&http.Client{Transport: inprocess.Transport{Handler: o.API, Logger: o.Logger}}, "http://manager", rpc.Uncompressed)
	h := &Handler{
		roots: o.Roots, writable: o.Writable, version: o.Version, logger: o.Logger, mux: http.NewServeMux(),
		refused: o.Refused, rules: access.NewRules(),
		calls: api{
			cluster: warrenv1connect.NewClusterServiceClient(c), services: warrenv1connect.NewServiceServiceClient(c),
			tasks: warrenv1connect.NewTaskServiceClient(c), nodes: warrenv1connect.NewNodeServiceClient(c),
			networks: warrenv1connect.NewNetworkServiceClient(c), secrets: warrenv1connect.NewSecretServiceClient(c),
			volumes: warrenv1connect.NewVolumeServiceClient(c), events: warrenv1connect.NewEventServiceClient(c),
			logs: warrenv1connect.NewLogServiceClient(c), exec: warrenv1connect.NewExecServiceClient(c),
			system: warrenv1connect.NewSystemServiceClient(c), stacks: warrenv1connect.NewStackServiceClient(c),
			images: warrenv1connect.NewImageServiceClient(c),
		},
	}
	h.routes()
	return h
}

// versioned matches the version at the start of a path.
var versioned = regexp.MustCompile(`^/v1\.([0-9]{1,4})(/.*)$`)

// With returns a handler that answers the requests of Docker's API, and passes all others to o.API. On
// this port, only the requests with which clients ask for the version may lack one in their paths.
func With(o Options) http.Handler {
	h := New(o)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		agent := caller.From(r.Context())
		if task := r.Header.Get(caller.TaskHeader); task != "" && agent.Role == warrenv1.Role_ROLE_AGENT {
			who, socket, err := o.Task(agent, task)
			if err != nil {
				if !onlyReads(r) {
					agent.Task = task
					o.Refused(caller.With(r.Context(), agent), r.Method+" "+r.URL.Path, err)
				}
				if statusOf(err) == http.StatusInternalServerError { // the error has no code
					err = problem(http.StatusForbidden, "%s", err)
				}
				fail(w, err)
				return
			}
			ctx := context.WithValue(caller.With(r.Context(), who), nodeKey{}, agent.Name)
			if socket != warrenv1.DockerSocket_DOCKER_SOCKET_WRITE {
				ctx = context.WithValue(ctx, readOnlyKey{}, true)
			}
			if socket == warrenv1.DockerSocket_DOCKER_SOCKET_READ {
				ctx = context.WithValue(ctx, limitedKey{}, true)
			}
			h.ServeHTTP(w, r.WithContext(ctx))
			return
		}
		if r.URL.Path == "/_ping" || r.URL.Path == "/version" || versioned.MatchString(r.URL.Path) {
			h.ServeHTTP(w, r)
			return
		}
		o.API.ServeHTTP(w, r)
	})
}

// Socket returns the handler of a unix socket that is only for Docker's API. The handler `next` is one
// that With has returned.
func Socket(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !versioned.MatchString(r.URL.Path) {
			r = withPath(r, "/v"+MaxVersion+r.URL.Path)
		}
		next.ServeHTTP(w, r)
	})
}

type (
	readOnlyKey struct{}
	nodeKey     struct{}
)

// nodeOf returns the id of the node on which the caller is a task, or an empty string. Such a caller sees
// the containers of its node, as with Docker.
func nodeOf(ctx context.Context) string {
	id, _ := ctx.Value(nodeKey{}).(string)
	return id
}

// ReadOnlySocket is like Socket, for programs that may only read. They have the rights of a viewer.
func ReadOnlySocket(next http.Handler) http.Handler {
	socket := Socket(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		socket.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), readOnlyKey{}, true)))
	})
}

func withPath(r *http.Request, path string) *http.Request {
	target := *r.URL
	target.Path, target.RawPath = path, ""
	r = r.Clone(r.Context())
	r.URL = &target
	return r
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	who, reads := caller.From(r.Context()), onlyReads(r)
	if who.Role != warrenv1.Role_ROLE_ANONYMOUS {
		header.Set("Server", fmt.Sprintf("Warren/%s (%s)", h.version, runtime.GOOS))
	}
	header.Set("Api-Version", MaxVersion)
	header.Set("Ostype", runtime.GOOS)
	minor := maxMinor
	if found := versioned.FindStringSubmatch(r.URL.Path); found != nil {
		minor, _ = strconv.Atoi(found[1])
		r = withPath(r, found[2])
	}
	if r.Context().Value(readOnlyKey{}) != nil {
		if !reads {
			fail(w, h.refuse(r, "this socket is read-only"))
			return
		}
		if !pki.IsStackUser(who.Role) {
			who.Role = warrenv1.Role_ROLE_VIEWER
			r = r.WithContext(caller.With(r.Context(), who))
		}
	}
	if !reads && who.Role != warrenv1.Role_ROLE_ANONYMOUS { // the reason contains names of machines
		if err := h.writable(); err != nil {
			fail(w, problem(http.StatusServiceUnavailable, "%s", err))
			return
		}
	}
	switch {
	case minor < minMinor && !h.refuses(r): // Podman and buildah load images with version 1.22
		fail(w, problem(http.StatusBadRequest, "client version 1.%d is too old. Minimum supported API version is %s, please upgrade your client to a newer version", minor, minVersion))
	case minor > maxMinor:
		fail(w, problem(http.StatusBadRequest, "client version 1.%d is too new. Maximum supported API version is %s", minor, MaxVersion))
	default:
		h.mux.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), minorKey{}, minor)))
	}
}

type minorKey struct{}

// minorOf returns the second number of the version that the client speaks, such as 41 for 1.41.
func minorOf(ctx context.Context) int {
	minor, _ := ctx.Value(minorKey{}).(int)
	return minor
}

// answer is a function that returns the content of a response.
type answer func(r *http.Request) (any, error)

// created is the content of a response with the status 201. The response with noContent has the status
// 204.
type (
	created   struct{ any }
	noContent struct{}
)

// reply returns the handler that sends the result of a function as JSON. If the result is nil, the
// response is empty.
func reply(f answer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		result, err := f(r)
		if err != nil {
			fail(w, err)
			return
		}
		status := http.StatusOK
		if c, ok := result.(created); ok {
			status, result = http.StatusCreated, c.any
		}
		if _, ok := result.(noContent); ok {
			status, result = http.StatusNoContent, nil
		}
		if result == nil {
			w.WriteHeader(status)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		encoder := json.NewEncoder(w)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(result) // the client has gone
	}
}

// readJSON reads the content of a request.
func readJSON(r *http.Request, into any) error {
	limit := int64(maxReaderBytes)
	if role := caller.From(r.Context()).Role; role == warrenv1.Role_ROLE_ADMIN || role == warrenv1.Role_ROLE_OPERATOR || pki.IsStackUser(role) {
		limit = maxBodyBytes
	}
	var document json.RawMessage
	err := json.NewDecoder(inputlimit.Reader(r.Body, "the request", limit)).Decode(&document)
	if err == nil {
		err = inputlimit.CheckJSON(document, "the request")
	}
	if err == nil {
		err = json.Unmarshal(document, into)
	}
	switch {
	case errors.Is(err, inputlimit.ErrTooLarge):
		return problem(http.StatusRequestEntityTooLarge, "%v", err)
	case errors.Is(err, io.EOF):
		return problem(http.StatusBadRequest, "got EOF while reading request body")
	case err != nil:
		return problem(http.StatusBadRequest, "invalid JSON: %v", err)
	}
	return nil
}

// failure is an error with the status of its response.
type failure struct {
	status int
	text   string
}

// Error implements error.
func (f *failure) Error() string { return f.text }

func problem(status int, format string, args ...any) error {
	return &failure{status, fmt.Sprintf(format, args...)}
}

// statuses contains the status for each code of Warren's API, as in moby's daemon/server/httpstatus.
// The other codes have the status 500.
var statuses = map[connect.Code]int{
	connect.CodeInvalidArgument:    http.StatusBadRequest,
	connect.CodeFailedPrecondition: http.StatusBadRequest,
	connect.CodeOutOfRange:         http.StatusBadRequest,
	connect.CodeNotFound:           http.StatusNotFound,
	connect.CodeAlreadyExists:      http.StatusConflict,
	connect.CodePermissionDenied:   http.StatusForbidden,
	connect.CodeUnauthenticated:    http.StatusUnauthorized,
	connect.CodeUnimplemented:      http.StatusNotImplemented,
	connect.CodeUnavailable:        http.StatusServiceUnavailable,
}

// statusOf returns the status of the response for an error.
func statusOf(err error) int {
	own, called := new(failure), new(connect.Error)
	switch {
	case err == nil:
		return http.StatusOK
	case errors.As(err, &own):
		return own.status
	case errors.As(err, &called):
		return cmp.Or(statuses[called.Code()], http.StatusInternalServerError)
	}
	return http.StatusInternalServerError
}

func forbidden(err error) bool { return statusOf(err) == http.StatusForbidden }

// messageOf returns the text of an error for Docker's clients.
func messageOf(err error) string {
	text := err.Error()
	if called := new(connect.Error); errors.As(err, &called) {
		text = called.Message()
		if called.Code() == connect.CodeAborted { // programs look for these words
			text = "rpc error: code = Unknown desc = update out of sequence: " + text
		}
	}
	return text
}

// fail sends an error in Docker's format.
func fail(w http.ResponseWriter, err error) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(statusOf(err))
	_ = json.NewEncoder(w).Encode(map[string]string{"message": messageOf(err)})
}

// flag reads a parameter as Docker does: everything but these words means yes.
func flag(r *http.Request, name string) bool {
	switch strings.ToLower(strings.TrimSpace(r.URL.Query().Get(name))) {
	case "", "0", "no", "false", "none":
		return false
	}
	return true
}
