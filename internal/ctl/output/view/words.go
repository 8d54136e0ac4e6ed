package view

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// shortID is the length of ids in tables, enough to be unique among a million.
const shortID = 12

// ShortID returns the first characters of an id, which tables show and every command accepts.
func ShortID(id string) string { return id[:min(len(id), shortID)] }

// Ago returns the time since t, such as "3 minutes ago"; empty if t is nil.
func Ago(t *timestamppb.Timestamp, now time.Time) string {
	if t == nil {
		return ""
	}
	// The clock of a manager may be ahead of the clock of this machine.
	return lowerFirst(units.HumanDuration(max(0, now.Sub(t.AsTime())))) + " ago"
}

// Lasting returns a duration in words: "4 minutes".
func Lasting(d time.Duration) string { return lowerFirst(units.HumanDuration(d)) }

// lowerFirst changes the first letter of a go-units phrase ("About a minute") to lower case, for
// the middle of a sentence.
func lowerFirst(s string) string {
	return strings.ToLower(s[:1]) + s[1:]
}

// State returns the state of a task as a word.
func State(s warrenv1.TaskState) string { return texts.Enum(s) }

// Desired returns the desired state of a task as a word.
func Desired(d warrenv1.DesiredState) string { return texts.Enum(d) }

// NodeState returns the state of a node as a word.
func NodeState(s warrenv1.NodeState) string { return texts.Enum(s) }

// Availability returns the availability of a node as a word.
func Availability(a warrenv1.NodeAvailability) string {
	if a == warrenv1.NodeAvailability_NODE_AVAILABILITY_UNSPECIFIED {
		a = warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE
	}
	return texts.Enum(a)
}

// Object returns the kind of an object as a word.
func Object(o warrenv1.EventObject) string { return texts.Enum(o) }

func capital(s string) string {
	if s == "" {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// Ended reports whether a state is final.
func Ended(s warrenv1.TaskState) bool { return s >= warrenv1.TaskState_TASK_STATE_COMPLETE }

// StateColour returns the colour of a task's state.
func StateColour(s warrenv1.TaskState) output.Colour {
	switch s {
	case warrenv1.TaskState_TASK_STATE_RUNNING:
		return output.Good
	case warrenv1.TaskState_TASK_STATE_FAILED, warrenv1.TaskState_TASK_STATE_REJECTED, warrenv1.TaskState_TASK_STATE_LOST:
		return output.Bad
	case warrenv1.TaskState_TASK_STATE_COMPLETE, warrenv1.TaskState_TASK_STATE_SHUTDOWN:
		return output.Faint
	default:
		return output.Warning
	}
}

// TaskName returns the name of a task: web.3, or web.n2 for a task of a global service.
func TaskName(t *warrenv1.Task, hostname string) string {
	switch {
	case t.GetSlot() != 0:
		return t.GetServiceName() + "." + strconv.FormatUint(uint64(t.GetSlot()), 10)
	case hostname != "":
		return t.GetServiceName() + "." + hostname
	default:
		return t.GetServiceName() + "." + ShortID(t.GetNodeId())
	}
}

// Problem describes in one line why a task does not run or why it ended, with the last line of its
// output. It is empty if there is no problem.
func Problem(s *warrenv1.TaskStatus) string {
	problem := s.GetError()
	if problem == "" && s.GetState() == warrenv1.TaskState_TASK_STATE_PENDING {
		problem = s.GetMessage()
	}
	if h := s.GetHealth(); problem == "" && unhealthy(s) {
		return lastLine(h.GetOutput())
	}
	if problem == "" && s.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING && !s.GetServing() {
		// The message explains why the task receives no connections: the program does not listen
		// yet, or the service waits for a node that is down.
		return s.GetMessage()
	}
	if problem == "" {
		return ""
	}
	if last := lastLine(s.GetExit().GetLastOutput()); last != "" && !strings.Contains(problem, last) {
		problem += ": " + last
	}
	return problem
}

// unhealthy reports whether a task runs and is unhealthy.
func unhealthy(s *warrenv1.TaskStatus) bool {
	return s.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING && s.GetHealth().GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY
}

func lastLine(text string) string {
	text = strings.TrimRight(text, "\r\n ")
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}

// CPUs converts billionths of a CPU to a number of CPUs: 1.5.
func CPUs(nano int64) string {
	return strconv.FormatFloat(float64(nano)/1e9, 'f', -1, 64)
}

// Memory returns an amount of memory in powers of 1,024: 512MiB.
func Memory(bytes int64) string { return units.BytesSize(float64(bytes)) }

func duration(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return d.AsDuration().String()
}

// Mode returns the mode of a service, as the value of --mode.
func Mode(s *warrenv1.ServiceSpec) string {
	switch {
	case s.GetGlobal() != nil:
		return "global"
	case s.GetReplicatedJob() != nil:
		return "replicated-job"
	case s.GetGlobalJob() != nil:
		return "global-job"
	}
	return "replicated"
}

// Modes are the possible results of Mode.
var Modes = []string{"replicated", "global", "replicated-job", "global-job"}

func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// Waits returns a line that explains why a task does not run yet.
func Waits(s *warrenv1.TaskStatus) string {
	if p := Problem(s); p != "" {
		return p
	}
	return s.GetMessage()
}
