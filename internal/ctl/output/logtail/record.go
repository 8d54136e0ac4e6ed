package logtail

import (
	"strings"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// record is a line in machine-readable form. Bytes that are not UTF-8 are replaced by U+FFFD,
// because JSON cannot contain them.
type record struct {
	Time    time.Time `json:"time"`
	Service string    `json:"service"`
	Task    string    `json:"task"`
	TaskID  string    `json:"taskId"`
	Node    string    `json:"node,omitempty"`
	Stream  string    `json:"stream"`
	Line    string    `json:"line"`
}

func recordOf(l *warrenv1.LogLine) record {
	// The name of a task starts with the name of its service and a dot. The name of a service
	// contains no dot.
	service, _, _ := strings.Cut(l.GetTaskName(), ".")
	stream := "stdout"
	if l.GetStream() == warrenv1.OutputStream_OUTPUT_STREAM_STDERR {
		stream = "stderr"
	}
	return record{
		Time: l.GetTime().AsTime(), Service: service, Task: l.GetTaskName(), TaskID: l.GetTaskId(), Node: l.GetNodeHostname(),
		Stream: stream, Line: string(l.GetLine()),
	}
}
