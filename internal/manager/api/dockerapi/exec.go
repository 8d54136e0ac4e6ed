package dockerapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// execLife is how long a program that a client has created, but not started, is remembered, and how
// long the result of an ended one.
const execLife = 5 * time.Minute

// maxExecBytes limits the memory for the remembered programs of one caller. It is enough for more than
// 10,000 usual ones.
const maxExecBytes = 16 << 20

// execs remembers the programs that clients run in containers. Docker's clients create a program with
// one request, and start it with another one.
type execs struct {
	mu  sync.Mutex
	all map[string]*execution
}

// execution is a program that a client runs in a container.
type execution struct {
	id, container string
	owner         string // only this caller may start it
	start         *warrenv1.ExecStart
	request       container.ExecCreateRequest
	sizes         chan *warrenv1.TerminalSize // new sizes of the client's terminal
	bytes         int                         // about how much memory this needs

	mu      sync.Mutex
	started bool
	running bool
	code    *int
}

func (e *execs) add(x *execution) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	x.bytes = 1<<10 + 16*(len(x.start.GetCommand())+len(x.start.GetEnv())) + proto.Size(x.start)
	held := x.bytes
	for _, other := range e.all {
		if other.owner == x.owner {
			held += other.bytes
		}
	}
	if held > maxExecBytes {
		return problem(http.StatusServiceUnavailable, "%s has run too many programs in the last %d minutes: try again later", x.owner, execLife/time.Minute)
	}
	if e.all == nil {
		e.all = map[string]*execution{}
	}
	e.all[x.id] = x
	e.forgetLater(x)
	return nil
}

func (e *execs) forgetLater(x *execution) {
	time.AfterFunc(execLife, func() {
		x.mu.Lock()
		running := x.running
		x.mu.Unlock()
		if !running { // otherwise this function is called again at its end
			e.mu.Lock()
			delete(e.all, x.id)
			e.mu.Unlock()
		}
	})
}

func (e *execs) get(r *http.Request) (*execution, error) {
	id := r.PathValue("id")
	e.mu.Lock()
	defer e.mu.Unlock()
	x := e.all[id]
	if x == nil || x.owner != caller.From(r.Context()).String() {
		return nil, problem(http.StatusNotFound, "No such exec instance: %s", id)
	}
	return x, nil
}

func (h *Handler) createExec(r *http.Request) (any, error) {
	var given container.ExecCreateRequest
	if err := readJSON(r, &given); err != nil {
		return nil, err
	}
	if err := h.needs(r, warrenv1connect.ExecServiceExecTaskProcedure); err != nil {
		return nil, err
	}
	if len(given.Cmd) == 0 {
		return nil, problem(http.StatusBadRequest, "No exec command specified")
	}
	if given.Privileged {
		return nil, problem(http.StatusBadRequest, "a program in a task has the rights of the task: --privileged is not possible")
	}
	given.DetachKeys = "" // the client handles them
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	task := res.GetEntry().GetTask()
	if containerState(task) != container.StateRunning {
		return nil, problem(http.StatusConflict, "Container %s is not running", r.PathValue("id"))
	}
	x := &execution{
		id: hex.EncodeToString(random()), container: containerID(task.GetMeta().GetId()), owner: caller.From(r.Context()).String(), request: given,
		start: &warrenv1.ExecStart{Task: task.GetMeta().GetId(), Command: given.Cmd, User: given.User, Workdir: given.WorkingDir, Env: given.Env, Stdin: given.AttachStdin},
		sizes: make(chan *warrenv1.TerminalSize, 8),
	}
	if given.Tty {
		x.start.Terminal = terminalSize(given.ConsoleSize)
	}
	return created{common.IDResponse{ID: x.id}}, h.execs.add(x)
}

func random() []byte {
	bits := make([]byte, 32)
	rand.Read(bits) // never fails: crypto/rand ends the program instead
	return bits
}

func terminalSize(size *[2]uint) *warrenv1.TerminalSize {
	if size == nil {
		return &warrenv1.TerminalSize{Rows: 24, Columns: 80}
	}
	return &warrenv1.TerminalSize{Rows: uint32(min(size[0], 65535)), Columns: uint32(min(size[1], 65535))}
}

func (h *Handler) inspectExec(r *http.Request) (any, error) {
	x, err := h.execs.get(r)
	if err != nil {
		return nil, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return container.ExecInspectResponse{
		ID: x.id, ContainerID: x.container, Running: x.running, ExitCode: x.code, CanRemove: !x.running,
		OpenStdin: x.request.AttachStdin, OpenStdout: x.request.AttachStdout, OpenStderr: x.request.AttachStderr,
		ProcessConfig: &container.ExecProcessConfig{Tty: x.request.Tty, Entrypoint: x.request.Cmd[0], Arguments: x.request.Cmd[1:], User: x.request.User},
	}, nil
}

func (h *Handler) resizeExec(r *http.Request) (any, error) {
	x, err := h.execs.get(r)
	if err != nil {
		return nil, err
	}
	size, err := sizeOf(r)
	if err != nil {
		return nil, err
	}
	select {
	case x.sizes <- size:
	default: // the program has ended, or does not read
	}
	return nil, nil
}

// sizeOf reads the size of the client's terminal.
func sizeOf(r *http.Request) (*warrenv1.TerminalSize, error) {
	rows, err1 := strconv.ParseUint(r.URL.Query().Get("h"), 10, 16)
	columns, err2 := strconv.ParseUint(r.URL.Query().Get("w"), 10, 16)
	if err := cmp.Or(err1, err2); err != nil {
		return nil, problem(http.StatusBadRequest, "the size is not valid: %v", err)
	}
	return &warrenv1.TerminalSize{Rows: uint32(rows), Columns: uint32(columns)}, nil
}

// startExec starts a program and connects the client with it. As in Docker, the connection then carries
// the program's input and output instead of HTTP.
func (h *Handler) startExec(w http.ResponseWriter, r *http.Request) {
	var given container.ExecStartRequest
	x, err := h.execs.get(r)
	if err == nil {
		err = readJSON(r, &given)
	}
	if err == nil {
		err = x.begin()
	}
	if err != nil {
		fail(w, err)
		return
	}
	if given.ConsoleSize != nil && x.start.GetTerminal() != nil {
		x.start.Terminal = terminalSize(given.ConsoleSize)
	}
	if given.Detach {
		h.startDetached(w, r, x)
		return
	}
	defer h.execs.forgetLater(x)
	defer x.ended(nil)
	// The request's context ends as soon as the client closes its sending side.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	stream, first, err := h.execute(ctx, x)
	if err != nil {
		fail(w, err)
		return
	}
	conn, buffered, err := hijack(w, r, x.request.Tty)
	if err != nil {
		fail(w, err)
		return
	}
	defer conn.Close()
	go sendInput(ctx, buffered, x.start.GetStdin(), x.sizes, stream)
	x.ended(sendOutput(first, stream, conn, x.request.Tty))
}

// startDetached starts a program that continues without the client. Nobody sees its output.
func (h *Handler) startDetached(w http.ResponseWriter, r *http.Request, x *execution) {
	x.start.Stdin = false
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	stream, first, err := h.execute(ctx, x)
	if err != nil {
		cancel()
		x.ended(nil)
		h.execs.forgetLater(x)
		fail(w, err)
		return
	}
	go func() {
		defer cancel()
		x.ended(sendOutput(first, stream, io.Discard, true))
		h.execs.forgetLater(x)
	}()
	w.WriteHeader(http.StatusOK)
}

// execute starts a program, and returns its stream and the first message, which says that the program
// runs or why it does not.
func (h *Handler) execute(ctx context.Context, x *execution) (programStream, *warrenv1.ProgramOutput, error) {
	stream, err := h.calls.exec.ExecTask(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := stream.Send(&warrenv1.ExecTaskRequest{Start: x.start}); err != nil && !errors.Is(err, io.EOF) { // io.EOF: receive returns the reason
		return nil, nil, err
	}
	first, err := execStream{stream}.receive()
	return execStream{stream}, first, err
}

// begin marks the program as started. A program can be started once.
func (x *execution) begin() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.started {
		return problem(http.StatusConflict, "exec command %s has already run", x.id)
	}
	x.started, x.running = true, true
	return nil
}

// ended marks the program as ended, with its exit code if that is known.
func (x *execution) ended(how *warrenv1.ProgramEnded) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.running = false
	if how != nil {
		x.code = new(int(how.GetCode()))
	}
}
