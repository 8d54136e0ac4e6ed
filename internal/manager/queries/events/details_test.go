package events

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestEndedAttempts(t *testing.T) {
	at := func(second uint32) *timestamppb.Timestamp { return timestamppb.New(time.Unix(int64(second), 0)) }
	// Attempt N starts at second 10N, and crashes one second later with the exit code N.
	status := func(state warrenv1.TaskState, attempt uint32) *warrenv1.TaskStatus {
		s := &warrenv1.TaskStatus{State: state, Attempt: attempt, StartedAt: at(10 * attempt)}
		for n := uint32(1); n < attempt; n++ {
			s.Exit = &warrenv1.TaskExit{Code: n, At: at(10*n + 1)}
			s.Incidents = append(s.Incidents, &warrenv1.Incident{
				Kind: warrenv1.IncidentKind_INCIDENT_KIND_EXIT, Attempt: n, StartedAt: at(10 * n), At: at(10*n + 1),
				Reason: &warrenv1.Reason{Details: &warrenv1.Reason_Exit{Exit: &warrenv1.ExitReason{Code: n}}},
			})
		}
		return s
	}
	const starting, running = warrenv1.TaskState_TASK_STATE_STARTING, warrenv1.TaskState_TASK_STATE_RUNNING
	stopped := status(warrenv1.TaskState_TASK_STATE_SHUTDOWN, 2)
	stopped.Exit = &warrenv1.TaskExit{Code: 143, At: at(25)}
	failedStep := &warrenv1.TaskStatus{
		Attempt: 1, Exit: &warrenv1.TaskExit{Code: 1, At: at(5)},
		Incidents: []*warrenv1.Incident{{Kind: warrenv1.IncidentKind_INCIDENT_KIND_EXIT, Attempt: 1, At: at(5)}},
	}
	for name, c := range map[string]struct {
		was, now *warrenv1.TaskStatus
		want     []string // the exit code, and the start if it was not reported
	}{
		"crash":                {status(running, 2), status(starting, 3), []string{"2 0"}},
		"restart":              {status(starting, 3), status(running, 3), nil},
		"start and crash":      {status(starting, 2), status(starting, 3), []string{"2 20"}},
		"several crashes":      {status(running, 2), status(running, 5), []string{"2 0", "3 30", "4 40"}},
		"stopped":              {status(warrenv1.TaskState_TASK_STATE_STOPPING, 2), stopped, []string{"143 0"}},
		"stopped before start": {status(starting, 2), status(warrenv1.TaskState_TASK_STATE_SHUTDOWN, 2), nil},
		"failed step":          {status(starting, 1), failedStep, nil},
	} {
		var got []string
		for _, e := range endedAttempts(c.was, c.now) {
			got = append(got, fmt.Sprint(e.GetCode(), e.GetStartedAt().GetSeconds()))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestLogReturnsDetailsOnlyOnRequest(t *testing.T) {
	log := NewLog()
	plain, detailed := log.Reader(time.Time{}), log.Reader(time.Time{})
	detailed.Details = true
	log.Append(&warrenv1.Event{Details: &warrenv1.EventDetails{Image: "app:1"}})
	if got, _ := detailed.Take(1); got[0].GetDetails().GetImage() != "app:1" {
		t.Errorf("got %v, want the details", got)
	}
	if got, _ := plain.Take(1); got[0].GetDetails() != nil || log.Remembered()[0].GetDetails() != nil {
		t.Errorf("got %v and %v, want no details", got, log.Remembered())
	}
}
