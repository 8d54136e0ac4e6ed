package supervisor

import (
	"net/netip"
	"strconv"
	"time"

	"github.com/cuemby/warren/internal/agent/tasks/prober"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	healthStarting  = warrenv1.HealthState_HEALTH_STATE_STARTING
	healthHealthy   = warrenv1.HealthState_HEALTH_STATE_HEALTHY
	healthUnhealthy = warrenv1.HealthState_HEALTH_STATE_UNHEALTHY
)

// compileCheck returns the health check of a task, from its template and its image, or nil if the
// task has no health check.
func compileCheck(template, image *warrenv1.HealthCheck) (*prober.Check, error) {
	check := prober.Merge(template, image)
	if check == nil {
		return nil, nil
	}
	return prober.Compile(check)
}

// checkOf is like compileCheck for a program that already runs. It logs errors and returns nil.
func (t *task) checkOf(a *warrenv1.Assignment, f *workload.Found) *prober.Check {
	check, err := compileCheck(a.GetSpec().GetHealth(), f.Health)
	if err != nil {
		t.log().Error("cannot probe a running task, because its health check is invalid", "attempt", f.Attempt, "error", err)
	}
	return check
}

// lastHealth returns the recorded health of a program that an earlier agent process has started. A
// program that was serving counts as healthy until probes show otherwise.
func lastHealth(s *warrenv1.TaskStatus, c *container) prober.Health {
	switch {
	case s.GetAttempt() == c.attempt && s.GetHealth() != nil:
		return prober.Recall(s.GetHealth())
	case s.GetAttempt() == c.attempt && s.GetServing():
		return prober.Health{State: healthHealthy, Since: time.Now()}
	}
	return prober.Health{State: healthStarting, Since: c.started}
}

// probe starts the health check of an attempt, if it has one. The health check ends when the
// program ends or is being stopped, or when the agent stops.
func (t *task) probe(c *container, before prober.Health) {
	if c.check == nil {
		return
	}
	if before.State == healthUnhealthy && c.check.Restarts {
		c.requestStop()
		return
	}
	c.check.Urgent = c.urgent
	t.probing.Add(1)
	t.Prober.Watch(c.serving, prober.Subject{
		Check:   c.check,
		Target:  func() prober.Target { return t.target(c) },
		Started: c.started,
		Before:  before,
		Tell:    func(h prober.Health) { t.updateHealth(c, h) },
		Unknown: func(why string) { t.log().Debug("the program could not be probed", "attempt", c.attempt, "error", why) },
		Ended:   t.probing.Done,
	})
}

// loopback has the addresses at which programs without their own address are probed.
var loopback = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// target returns the target for the probes of a program. A task on the overlay is probed at its own
// address, which other tasks use, too. An answer on loopback would not prove that other tasks can
// reach the program.
func (t *task) target(c *container) prober.Target {
	at := prober.Target{Container: c.id, Addresses: loopback}
	if c.network != warrenv1.NetworkMode_NETWORK_MODE_HOST {
		at.Namespace = "/proc/" + strconv.FormatUint(uint64(c.pid), 10) + "/ns/net"
	}
	if c.overlay {
		_, progress := t.current()
		at.Addresses = nil
		if address, err := netip.ParseAddr(progress.Status.GetAddress()); err == nil {
			at.Addresses = []netip.Addr{address}
		}
	}
	return at
}

// updateHealth applies a new result of the health check.
func (t *task) updateHealth(c *container, now prober.Health) {
	t.updateServing(c, func() { c.healthy = now.State == healthHealthy }, func(s *warrenv1.TaskStatus) {
		before := s.GetHealth()
		s.Health = now.Message()
		switch {
		case now.State == before.GetState():
		case now.State == healthUnhealthy:
			addIncident(s, warrenv1.IncidentKind_INCIDENT_KIND_UNHEALTHY, c.started, now.Since, reason.Probes(now.Failures, now.Output), healthReason(s.GetHealth()))
		case before.GetState() == healthUnhealthy:
			addIncident(s, warrenv1.IncidentKind_INCIDENT_KIND_HEALTHY, c.started, now.Since,
				"healthy again after "+times.FormatDuration(now.Since.Sub(before.GetSince().AsTime()).Round(time.Second)), nil)
		}
	})
	if now.State == healthUnhealthy {
		t.log().Warn("the program is unhealthy", "attempt", c.attempt, "failures", now.Failures, "output", now.Output, "restart", c.check.Restarts)
		if c.check.Restarts {
			c.requestStop()
		}
	}
}

// requestStop requests that the program is stopped because it is unhealthy.
func (c *container) requestStop() {
	select {
	case c.unhealthy <- struct{}{}:
	default: // requested already
	}
}

// stopUnhealthy stops an unhealthy program, so that the next attempt can start. It returns false if
// the agent stops before the program has ended.
func (t *task) stopUnhealthy(c *container) (ending, bool) {
	t.withdraw(c)
	assignment, _ := t.current()
	return t.end(c, stopGrace(assignment.GetSpec()))
}

// stoppedUnhealthy returns why an ended program was unhealthy, if it was stopped for that reason.
// Otherwise it returns an empty string. It uses only the recorded status, so that it also works
// after a restart of the agent.
func stoppedUnhealthy(s *warrenv1.TaskStatus, c *container) string {
	if c.check != nil && c.check.Restarts && s.GetAttempt() == c.attempt && s.GetHealth().GetState() == healthUnhealthy {
		return healthError(s.GetHealth())
	}
	return ""
}

// healthError returns the error text of an unhealthy program.
func healthError(h *warrenv1.TaskHealth) string {
	return "unhealthy: " + reason.Probes(h.GetFailures(), h.GetOutput())
}

// healthReason returns why a program is unhealthy, or not healthy yet. The output of the last probe
// is in h, not in the reason.
func healthReason(h *warrenv1.TaskHealth) *warrenv1.Reason {
	why := &warrenv1.Reason{
		Code:    warrenv1.ReasonCode_REASON_CODE_UNHEALTHY,
		Details: &warrenv1.Reason_Health{Health: &warrenv1.HealthReason{Failures: h.GetFailures(), MissingProgram: h.GetMissingProgram()}},
	}
	if h.GetState() == healthStarting {
		why.Code = warrenv1.ReasonCode_REASON_CODE_NOT_HEALTHY_YET
	}
	return why
}

// healthMessage returns the status message of a program that is not healthy. It is empty if the
// program is healthy or was not probed yet.
func healthMessage(h *warrenv1.TaskHealth, check *prober.Check) string {
	switch {
	case h.GetState() == healthUnhealthy && check.Restarts:
		return "is unhealthy: being stopped; its restart policy decides whether it starts again"
	case h.GetState() == healthUnhealthy:
		return "runs, but is unhealthy: " + h.GetOutput()
	case h.GetState() == healthStarting && h.GetOutput() != "":
		return "runs, but is not healthy yet: " + h.GetOutput()
	}
	return ""
}
