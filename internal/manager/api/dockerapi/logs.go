package dockerapi

import (
	"encoding/binary"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types"
	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func (h *Handler) serviceLogs(w http.ResponseWriter, r *http.Request) {
	service, err := h.service(r.Context(), r.PathValue("id"))
	if err != nil {
		fail(w, err)
		return
	}
	h.streamLogs(w, r, &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Service{Service: service.GetMeta().GetId()}}, service.GetSpec().GetTask().GetContainer().GetTty())
}

func (h *Handler) taskLogs(w http.ResponseWriter, r *http.Request) {
	h.logsOf(w, r, r.PathValue("id"))
}

func (h *Handler) containerLogs(w http.ResponseWriter, r *http.Request) {
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		fail(w, err)
		return
	}
	h.logsOf(w, r, res.GetEntry().GetTask().GetMeta().GetId())
}

func (h *Handler) logsOf(w http.ResponseWriter, r *http.Request, task string) {
	res, err := h.calls.tasks.GetTask(r.Context(), &warrenv1.GetTaskRequest{Ref: task})
	if err == nil && hidesNode(r.Context(), res.GetEntry().GetTask().GetNodeId()) {
		err = h.refuse(r, "task "+task+" "+onOtherNode)
	}
	if err != nil {
		fail(w, err)
		return
	}
	h.streamLogs(w, r, &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Task{Task: res.GetEntry().GetTask().GetMeta().GetId()}}, res.GetSpec().GetContainer().GetTty())
}

// timeFormat is RFC 3339 with all digits, as in Docker's logs.
const timeFormat = "2006-01-02T15:04:05.000000000Z07:00"

// streamLogs sends the output of tasks in Docker's format. If the program has a terminal, the response
// consists of its output. Otherwise a header before each line names the stream and the length.
func (h *Handler) streamLogs(w http.ResponseWriter, r *http.Request, request *warrenv1.StreamLogsRequest, terminal bool) {
	streams := map[warrenv1.OutputStream]bool{
		warrenv1.OutputStream_OUTPUT_STREAM_STDOUT: flag(r, "stdout"), warrenv1.OutputStream_OUTPUT_STREAM_STDERR: flag(r, "stderr"),
	}
	selection, err := logSelection(r)
	if err == nil && !flag(r, "stdout") && !flag(r, "stderr") {
		err = problem(http.StatusBadRequest, "Bad parameters: you must choose at least one stream")
	}
	if err != nil {
		fail(w, err)
		return
	}
	request.Selection = selection
	stream, err := h.calls.logs.StreamLogs(r.Context(), request)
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
	kind := types.MediaTypeRawStream
	if !terminal && minorOf(r.Context()) >= 42 {
		kind = types.MediaTypeMultiplexedStream
	}
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(http.StatusOK)
	tasks := map[string]string{}
	var missing []string // why the logs are incomplete
	for message, err := range messages {
		if err != nil {
			missing = append(missing, messageOf(err))
			break
		}
		lines := message.GetLines()
		if len(lines) > 0 && selection.GetFollow() {
			missing = nil // the node is back
		}
		if notice := message.GetNotice(); notice != "" {
			if line := h.noticeLine(r, request, notice); line != nil {
				lines = append(lines, line)
			} else if !slices.Contains(missing, notice) {
				missing = append(missing, notice)
			}
		}
		var out []byte
		for _, line := range lines {
			details, found := h.detailsOf(r, line, tasks)
			if streams[line.GetStream()] && found {
				out = appendLine(out, r, line, terminal, details)
			}
		}
		if _, err := w.Write(out); err != nil {
			return
		}
		_ = http.NewResponseController(w).Flush()
	}
	if len(missing) > 0 {
		_, _ = w.Write(incompleteLogs(missing, terminal)) // the client has gone
	}
}

// noticeLine returns a notice as a line of standard error, or nil if the notice must wait for the end of
// the stream. Docker's format has only warnings that end the stream, so `docker service logs --follow`
// would never show one. This command asks for details, and accepts only lines of an existing task.
// Programs that collect the logs of containers do not get such lines, because they would store them.
func (h *Handler) noticeLine(r *http.Request, request *warrenv1.StreamLogsRequest, notice string) *warrenv1.LogLine {
	if !request.GetSelection().GetFollow() || !flag(r, "details") || strings.HasPrefix(r.URL.Path, "/containers/") {
		return nil
	}
	task := request.GetTask()
	if task == "" {
		res, _ := h.calls.tasks.ListTasks(r.Context(), &warrenv1.ListTasksRequest{Service: request.GetService()})
		for _, e := range res.GetTasks() {
			if e.GetNodeHostname() != "" && (task == "" || e.GetNodeDown()) {
				task = e.GetTask().GetMeta().GetId()
			}
		}
	}
	if task == "" {
		return nil
	}
	return &warrenv1.LogLine{
		TaskId: task, Time: timestamppb.Now(), Stream: warrenv1.OutputStream_OUTPUT_STREAM_STDERR, Line: []byte("warren: warning: " + notice),
	}
}

// incompleteLogs returns the end of a stream from which lines are missing. It has the words of Swarm, and
// belongs to the stream for errors of the daemon, so `docker` fails after it has printed all lines.
func incompleteLogs(reasons []string, terminal bool) []byte {
	text := "Error grabbing logs: rpc error: code = Unknown desc = warning: incomplete log stream. " +
		"some logs could not be retrieved for the following reasons: " + strings.Join(reasons, "; ") + "\n"
	if terminal {
		return []byte(text)
	}
	header := appendHeader(nil, true, len(text))
	header[0] = byte(stdcopy.Systemerr)
	return append(header, text...)
}

func logSelection(r *http.Request) (*warrenv1.LogSelection, error) {
	query := r.URL.Query()
	selection := &warrenv1.LogSelection{Follow: flag(r, "follow")}
	if tail := query.Get("tail"); tail != "" && tail != "all" {
		lines, err := strconv.ParseUint(tail, 10, 32)
		if err == nil { // Docker sends all lines if the number is not valid
			selection.Tail = new(uint32(lines))
		}
	}
	for name, to := range map[string]**timestamppb.Timestamp{"since": &selection.Since, "until": &selection.Until} {
		text := query.Get(name)
		if text == "" || text == "0" {
			continue
		}
		at, err := unixTime(text)
		if err != nil {
			return nil, problem(http.StatusBadRequest, "invalid value for %q: %v", name, err)
		}
		*to = timestamppb.New(at)
	}
	return selection, nil
}

// unixTime reads seconds with a fraction, such as 1136073600.000000001.
func unixTime(text string) (time.Time, error) {
	seconds, fraction, _ := strings.Cut(text, ".")
	s, err := strconv.ParseInt(seconds, 10, 64)
	if err != nil {
		return time.Time{}, err
	}
	n, err := strconv.ParseInt((fraction + "000000000")[:9], 10, 64)
	return time.Unix(s, n), err
}

// detailsOf returns the text by which `docker service logs` learns which task has written a line. The
// result is false if this task was removed: nodes keep its output, but `docker` would fail because it does
// not find the task. It is also false if the task is on a node that is hidden from the caller. The map
// `tasks` remembers the texts.
func (h *Handler) detailsOf(r *http.Request, line *warrenv1.LogLine, tasks map[string]string) (details string, found bool) {
	wanted := flag(r, "details")
	if !wanted && !isLimited(r.Context()) {
		return "", true
	}
	details, known := tasks[line.GetTaskId()]
	if !known {
		res, err := h.calls.tasks.GetTask(r.Context(), &warrenv1.GetTaskRequest{Ref: line.GetTaskId()})
		if t := res.GetEntry().GetTask(); err == nil && !hidesNode(r.Context(), t.GetNodeId()) {
			values := url.Values{}
			values.Set("com.docker.swarm.node.id", t.GetNodeId())
			values.Set("com.docker.swarm.service.id", t.GetServiceId())
			values.Set("com.docker.swarm.task.id", line.GetTaskId())
			details = strings.ReplaceAll(values.Encode(), "&", ",") + " "
		}
		tasks[line.GetTaskId()] = details
	}
	if !wanted {
		return "", details != ""
	}
	return details, details != ""
}

func appendLine(out []byte, r *http.Request, line *warrenv1.LogLine, terminal bool, details string) []byte {
	var text []byte
	if flag(r, "timestamps") {
		text = append(line.GetTime().AsTime().AppendFormat(text, timeFormat), ' ')
	}
	text = append(append(text, details...), line.GetLine()...)
	if !line.GetPartial() {
		text = append(text, '\n')
	}
	if terminal {
		return append(out, text...)
	}
	return append(appendHeader(out, line.GetStream() == warrenv1.OutputStream_OUTPUT_STREAM_STDERR, len(text)), text...)
}

// appendHeader adds the header of a part of a multiplexed stream: the stream in the first byte, 1 for
// standard output and 2 for standard error, and the length in the last four.
func appendHeader(out []byte, stderr bool, length int) []byte {
	stream := byte(1)
	if stderr {
		stream = 2
	}
	return binary.BigEndian.AppendUint32(append(out, stream, 0, 0, 0), uint32(length))
}
