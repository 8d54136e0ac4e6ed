package view

import (
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// HealthState returns a state of health as a word; "none" for a task without a health check.
func HealthState(s warrenv1.HealthState) string {
	if s == warrenv1.HealthState_HEALTH_STATE_UNSPECIFIED {
		return "none"
	}
	return texts.Enum(s)
}

// Health describes the health of a task, such as "unhealthy: 3 failed probes". It is empty for a
// task without a health check.
func Health(h *warrenv1.TaskHealth) string {
	state := HealthState(h.GetState())
	failed := ""
	if n := h.GetFailures(); n > 0 {
		failed = ": " + count(int(n), "failed probe", "failed probes")
	}
	switch h.GetState() {
	case warrenv1.HealthState_HEALTH_STATE_UNSPECIFIED:
		return ""
	case warrenv1.HealthState_HEALTH_STATE_STARTING:
		return "health: starting" + strings.Replace(failed, ": ", ", ", 1)
	case warrenv1.HealthState_HEALTH_STATE_HEALTHY:
		return state + strings.Replace(failed, ": ", ", ", 1)
	default:
		return state + failed
	}
}

// healthColour returns the colour of a task's state and health.
func healthColour(s *warrenv1.TaskStatus) output.Colour {
	if s.GetState() != warrenv1.TaskState_TASK_STATE_RUNNING {
		return StateColour(s.GetState())
	}
	switch s.GetHealth().GetState() {
	case warrenv1.HealthState_HEALTH_STATE_UNHEALTHY:
		return output.Bad
	case warrenv1.HealthState_HEALTH_STATE_STARTING:
		return output.Warning
	default:
		return output.Good
	}
}

// taskHealth adds the health and the incidents of a task to the page.
func (p *page) taskHealth(s *warrenv1.TaskStatus, now time.Time) {
	h := s.GetHealth()
	p.under("Health", func() {
		if h.GetState() == warrenv1.HealthState_HEALTH_STATE_UNSPECIFIED {
			return
		}
		p.say("State", HealthState(h.GetState()))
		p.say("Since", when(h.GetSince(), now))
		p.amount("Failed probes", int64(h.GetFailures()))
		if out := strings.TrimRight(h.GetOutput(), "\r\n"); out != "" {
			p.list("Last output", strings.Split(out, "\n"))
		}
	})
	var incidents []string
	for _, i := range s.GetIncidents() {
		said := when(i.GetAt(), now)
		if n := i.GetAttempt(); n > 0 {
			said += ", attempt " + strconv.FormatUint(uint64(n), 10)
		}
		said += ": " + texts.Enum(i.GetKind())
		if m := output.OneLine(reason.OfIncident(i).GetText()); m != "" {
			said += ": " + m
		}
		incidents = append(incidents, said)
	}
	p.list("Incidents", incidents)
}
