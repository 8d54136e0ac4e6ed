package dockerapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"

	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// terminals are the clients' terminals that are attached to containers. Each one receives its new sizes
// through a channel.
type terminals struct {
	mu  sync.Mutex
	all map[chan *warrenv1.TerminalSize]attachment
}

// attachment says which caller is attached to the container of which task.
type attachment struct{ caller, task string }

func attachmentOf(r *http.Request, task string) attachment {
	return attachment{caller.From(r.Context()).String(), task}
}

func (t *terminals) add(a attachment) chan *warrenv1.TerminalSize {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil {
		t.all = map[chan *warrenv1.TerminalSize]attachment{}
	}
	sizes := make(chan *warrenv1.TerminalSize, 8)
	t.all[sizes] = a
	return sizes
}

func (t *terminals) remove(sizes chan *warrenv1.TerminalSize) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, sizes)
}

// resize sends a new size to the terminals that one caller has attached to a task. If there is none, it
// does nothing. So only callers whom Warren's API has allowed to attach can resize a terminal.
func (t *terminals) resize(a attachment, size *warrenv1.TerminalSize) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for sizes, attached := range t.all {
		if attached != a {
			continue
		}
		select {
		case sizes <- size:
		default: // the program has ended, or does not read
		}
	}
}

func (h *Handler) resizeContainer(r *http.Request) (any, error) {
	if err := h.needs(r, warrenv1connect.ExecServiceAttachTaskProcedure); err != nil {
		return nil, err
	}
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	size, err := sizeOf(r)
	if err != nil {
		return nil, err
	}
	h.terminals.resize(attachmentOf(r, res.GetEntry().GetTask().GetMeta().GetId()), size)
	return nil, nil
}

// attach connects to the program of a running task.
func (h *Handler) attach(ctx context.Context, task string, stdin bool) (programStream, *warrenv1.ProgramOutput, error) {
	stream, err := h.calls.exec.AttachTask(ctx)
	if err != nil {
		return nil, nil, err
	}
	start := &warrenv1.AttachTaskRequest{Start: &warrenv1.AttachStart{Task: task, Stdin: stdin}}
	if err := stream.Send(start); err != nil && !errors.Is(err, io.EOF) { // io.EOF: receive returns the reason
		return nil, nil, err
	}
	first, err := attachStream{stream}.receive()
	return attachStream{stream}, first, err
}

func (h *Handler) attachContainer(w http.ResponseWriter, r *http.Request) {
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		fail(w, err)
		return
	}
	task, spec := res.GetEntry().GetTask().GetMeta().GetId(), res.GetSpec().GetContainer()
	stdin := flag(r, "stdin") && spec.GetStdin()
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	stream, first, err := h.attach(ctx, task, stdin)
	if err != nil {
		fail(w, err)
		return
	}
	sizes := h.terminals.add(attachmentOf(r, task)) // the client sends the size as soon as it has the answer
	defer h.terminals.remove(sizes)
	conn, buffered, err := hijack(w, r, spec.GetTty())
	if err != nil {
		fail(w, err)
		return
	}
	defer conn.Close()
	go sendInput(ctx, buffered, stdin, sizes, stream)
	sendOutput(first, stream, conn, spec.GetTty())
}

// signal returns a function that sends a signal to the program of a container. The name of the signal is
// a parameter of the request. If the client does not choose one, it is the stop signal of the task.
func (h *Handler) signal(wait bool) answer {
	return func(r *http.Request) (any, error) {
		res, err := h.containerTask(r.Context(), r.PathValue("id"))
		if err != nil {
			return nil, err
		}
		task := res.GetEntry().GetTask()
		if containerState(task) != container.StateRunning {
			return nil, problem(http.StatusConflict, "Container %s is not running", r.PathValue("id"))
		}
		name := cmp.Or(r.URL.Query().Get("signal"), res.GetSpec().GetContainer().GetStopSignal(), "SIGTERM")
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		stream, first, err := h.attach(ctx, task.GetMeta().GetId(), false)
		if err != nil {
			return nil, err
		}
		if err := stream.send(&warrenv1.ProgramInput{Signal: strings.ToUpper(name)}); err != nil {
			return nil, err
		}
		if wait {
			sendOutput(first, stream, io.Discard, true)
		}
		return noContent{}, nil
	}
}

// removeContainer answers for programs that remove the containers of a service which they have deleted.
// Warren removes them itself.
func (h *Handler) removeContainer(r *http.Request) (any, error) {
	if err := h.needs(r, warrenv1connect.ServiceServiceDeleteServiceProcedure); err != nil {
		return nil, err
	}
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	if task := res.GetEntry().GetTask(); lifecycle.Wanted(task) && !lifecycle.Ended(task.GetStatus().GetState()) {
		return nil, problem(http.StatusConflict, "the container belongs to the service %s: remove or scale the service", task.GetServiceName())
	}
	return noContent{}, nil
}

// waitForContainer answers when the program of a container has ended.
func (h *Handler) waitForContainer(w http.ResponseWriter, r *http.Request) {
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		fail(w, err)
		return
	}
	task := res.GetEntry().GetTask()
	id := task.GetMeta().GetId()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stream, err := h.calls.events.WatchEvents(ctx, &warrenv1.WatchEventsRequest{Tasks: []string{id}})
	if err != nil {
		fail(w, err)
		return
	}
	defer stream.Close()
	messages, err := accepted(stream)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusOK)
	_ = http.NewResponseController(w).Flush() // the client knows now that it has not missed the end
	answer := container.WaitResponse{}
	for _, err := range messages {
		if err == nil {
			res, err = h.calls.tasks.GetTask(ctx, &warrenv1.GetTaskRequest{Ref: id})
		}
		if statusOf(err) == http.StatusNotFound {
			break // the task was removed
		}
		if err != nil {
			answer.Error = &container.WaitExitError{Message: err.Error()}
			break
		}
		task = res.GetEntry().GetTask()
		if lifecycle.Ended(task.GetStatus().GetState()) && r.URL.Query().Get("condition") != "removed" {
			break
		}
	}
	answer.StatusCode = int64(exitCode(task.GetStatus()))
	_ = json.NewEncoder(w).Encode(answer) // the client has gone
}

// maxProcessList limits the output of ps in bytes. The program is the container's own, and may never end.
const maxProcessList = 1 << 20

// limitedOutput is a text of at most maxProcessList.
type limitedOutput struct{ strings.Builder }

// Write implements io.Writer.
func (o *limitedOutput) Write(data []byte) (int, error) {
	if o.Len()+len(data) > maxProcessList {
		return 0, io.ErrShortWrite
	}
	return o.Builder.Write(data)
}

// listProcesses runs ps in the container. Docker runs it on the node, but Warren's managers cannot. The
// program comes from the container's image and can do anything, so a caller who may only read cannot run it.
func (h *Handler) listProcesses(r *http.Request) (any, error) {
	if r.Context().Value(readOnlyKey{}) != nil {
		return nil, h.refuse(r, "this socket is read-only, and this request runs the program ps in the container")
	}
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	arguments := strings.Fields(cmp.Or(r.URL.Query().Get("ps_args"), "-ef"))
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	x := &execution{start: &warrenv1.ExecStart{Task: res.GetEntry().GetTask().GetMeta().GetId(), Command: append([]string{"ps"}, arguments...)}}
	stream, first, err := h.execute(ctx, x)
	if err != nil {
		return nil, err
	}
	var out limitedOutput
	ended := sendOutput(first, stream, &out, true)
	if ended.GetCode() != 0 {
		return nil, problem(http.StatusInternalServerError, "ps in the container: %s", strings.TrimSpace(out.String()))
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	answer := container.TopResponse{Titles: strings.Fields(lines[0]), Processes: [][]string{}}
	for _, line := range lines[1:] {
		fields := strings.Fields(line)
		if last := len(answer.Titles) - 1; len(fields) > last { // the command contains spaces
			fields = append(fields[:last:last], strings.Join(fields[last:], " "))
		}
		answer.Processes = append(answer.Processes, fields)
	}
	return answer, nil
}
