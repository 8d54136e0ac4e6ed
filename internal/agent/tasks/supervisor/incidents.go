package supervisor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Limits of the incidents in a status: their number, and the bytes of one message.
const (
	maxIncidents     = 10
	maxIncidentBytes = 512
)

// maxTextBytes limits a status's message and its error. They quote images and registries, whose
// texts may have any length.
const maxTextBytes = 4 << 10

// addIncident adds an incident of the current attempt. The parameter `started` is the time at which
// the attempt's program started, or zero if the program did not start. Managers need this time to
// recognize a quick crash. The task's own age is not enough, because pulling its image can take
// minutes.
func addIncident(s *warrenv1.TaskStatus, kind warrenv1.IncidentKind, started, at time.Time, message string, why *warrenv1.Reason) {
	i := &warrenv1.Incident{At: timestamppb.New(at), Attempt: s.GetAttempt(), Kind: kind, Message: texts.Head(message, maxIncidentBytes), Reason: why}
	if !started.IsZero() {
		i.StartedAt = timestamppb.New(started)
	}
	s.Incidents = append(s.Incidents, i)
	s.Incidents = s.Incidents[max(0, len(s.Incidents)-maxIncidents):]
}

// noteKills adds an incident to a task if the kernel has killed processes of the task, but not its
// program.
func (s *Supervisor) noteKills(e workload.ChildrenKilled) {
	id, _, _ := strings.Cut(e.ID, "-") // TASK-ATTEMPT
	s.mu.Lock()
	t := s.tasks[id]
	s.mu.Unlock()
	if t == nil {
		return
	}
	assignment, _ := t.current()
	why := exitReason(ending{Exit: workload.Exit{OOMKilled: true}}, assignment.GetSpec().GetLimits())
	message := fmt.Sprintf("%s; the kernel killed %d of the task's processes, but not its program", reason.Text(why), e.Count)
	t.log().Warn("processes were killed because of a lack of memory", "container", e.ID, "count", e.Count)
	t.advance(func(s *warrenv1.TaskStatus) {
		if s.GetContainerId() != e.ID {
			return
		}
		// Keep only one such incident for each attempt, so that many killed processes do not
		// displace other incidents.
		s.Incidents = slices.DeleteFunc(s.Incidents, func(i *warrenv1.Incident) bool {
			return i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED && i.GetAttempt() == s.GetAttempt()
		})
		addIncident(s, warrenv1.IncidentKind_INCIDENT_KIND_CHILD_KILLED, s.GetStartedAt().AsTime(), e.At, message, why)
	})
}

// exitMessage returns the message of the incident of a program that ended by itself, with its last
// output.
func exitMessage(exit ending, limits *warrenv1.Resources, output string) string {
	what := exitError(exit, limits)
	if what == "" {
		what = "exit code 0"
	}
	if output == "" {
		return what
	}
	// Keep the last lines: they usually have the cause.
	const gap = ":\n"
	if surplus := len(what) + len(gap) + len(output) - maxIncidentBytes; surplus > 0 && surplus < len(output) {
		output = output[surplus:]
		if _, whole, found := strings.Cut(output, "\n"); found {
			output = whole
		}
	}
	return what + gap + output
}
