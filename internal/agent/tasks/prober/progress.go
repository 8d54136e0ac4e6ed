package prober

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	starting  = warrenv1.HealthState_HEALTH_STATE_STARTING
	healthy   = warrenv1.HealthState_HEALTH_STATE_HEALTHY
	unhealthy = warrenv1.HealthState_HEALTH_STATE_UNHEALTHY
)

// firstDelay is the time between the first probe and the second, if the first fails.
const firstDelay = 100 * time.Millisecond

// urgentTime is for how long the probes of an urgent check follow each other after firstDelay.
const urgentTime = 10 * time.Second

// jitter limits the random difference between a check's interval and the real time between two
// probes, as a fraction of the interval. This difference spreads the probes of tasks that were
// started together.
const jitter = 0.1

// outputInterval is the shortest time between two reports that differ only in the output. Without
// this limit, if the probed page shows the current time, every probe would cause a report.
const outputInterval = 10 * time.Second

// Health is the observed health of one program.
type Health struct {
	State warrenv1.HealthState
	Since time.Time
	// Failures counts consecutive failed probes, up to the check's Retries.
	Failures uint32
	// Output is the output of the last failed probe. It is cleared when the program becomes
	// healthy.
	Output string
	// MissingProgram is the program that the last failed probe tried to run, if the container does
	// not have this program.
	MissingProgram string
}

// Recall returns the Health that was recorded in a message. It returns the zero Health for nil.
func Recall(m *warrenv1.TaskHealth) Health {
	if m == nil {
		return Health{}
	}
	return Health{State: m.GetState(), Since: m.GetSince().AsTime(), Failures: m.GetFailures(), Output: m.GetOutput(), MissingProgram: m.GetMissingProgram()}
}

// Message returns the message in which the Health is recorded and reported.
func (h Health) Message() *warrenv1.TaskHealth {
	return &warrenv1.TaskHealth{State: h.State, Since: timestamppb.New(h.Since), Failures: h.Failures, Output: h.Output, MissingProgram: h.MissingProgram}
}

// outcome is what a probe shows about the program's health.
type outcome int

const (
	succeeded outcome = iota
	failed
	// unknown means that the node could not make the probe. The program may be healthy or not.
	unknown
)

func (o outcome) String() string {
	switch o {
	case succeeded:
		return "succeeded"
	case failed:
		return "failed"
	default:
		return "unknown"
	}
}

// Result is the result of one probe.
type Result struct {
	outcome outcome
	output  string // text for people, unless it succeeded
	// missingProgram is the program that the probe tried to run, if the container does not have
	// this program.
	missingProgram string
}

// Succeeded returns the Result of a successful probe.
func Succeeded() Result { return Result{} }

// Failed returns the Result of a probe that the program did not pass.
func Failed(output string) Result { return Result{outcome: failed, output: clip(output)} }

// Unknown returns the Result of a probe that failed because of the node. It does not change the
// program's health.
func Unknown(why string) Result { return Result{outcome: unknown, output: clip(why)} }

// progress is the health of one program, with the data that determine how it changes and when to
// probe next.
type progress struct {
	Health
	// passed is true after the first successful probe.
	passed bool
	// successes counts consecutive successful probes while the program is unhealthy.
	successes uint32
	// delay is the time between the last two probes. It is not used after the first success.
	delay time.Duration
	// due is the earliest time at which a failed probe counts. It is used only until the first
	// success. Until then, a program is probed often, so that Warren notices soon that the program
	// is ready. If each of these probes counted, the program would become unhealthy too early. So
	// only one failure in each interval counts, and the first one not before the end of the start
	// period plus one interval.
	due time.Time
}

// start returns the initial progress and the time of the first probe. The parameter `before` is the
// health that an earlier agent process recorded. chance is a random number from 0 to 1, which
// spreads the probes of different programs.
func (c *Check) start(before Health, started, now time.Time, chance float64) (progress, time.Time) {
	k := progress{Health: before}
	switch before.State {
	case healthy, unhealthy:
		// After a restart, the agent starts to probe all its tasks at the same time, so spread the
		// probes.
		k.passed = true
		return k, now.Add(scale(c.Interval, jitter*chance))
	case starting:
	default:
		k.Health = Health{State: starting, Since: now}
	}
	// If the start time is in the future, because the clock was set back, use the current time
	// instead.
	k.due = now.Add(min(0, started.Sub(now)) + c.StartPeriod + c.Interval)
	if k.Failures > 0 {
		k.due = now.Add(c.Interval)
	}
	return k, now
}

// apply returns the progress after the result of a probe, and the time of the next probe. chance is
// a random number from 0 to 1, which spreads the probes of different programs.
func (c *Check) apply(k progress, r Result, began, ended time.Time, chance float64) (progress, time.Time) {
	switch r.outcome {
	case succeeded:
		k = c.success(k, ended)
	case failed:
		k = c.failure(k, r, began, ended)
	}
	if k.passed {
		return k, ended.Add(scale(c.Interval, 1+jitter*(2*chance-1)))
	}
	k.delay = min(max(firstDelay, 2*k.delay), c.StartInterval)
	if c.Urgent && k.State == starting && ended.Sub(k.Since) < urgentTime {
		k.delay = min(k.delay, firstDelay)
	}
	next := ended.Add(k.delay)
	if k.due.After(ended) && k.due.Before(next) {
		next = k.due
	}
	return k, next
}

func (c *Check) success(k progress, at time.Time) progress {
	k.passed, k.Failures = true, 0
	if k.State == unhealthy {
		if k.successes++; k.successes < c.SuccessThreshold {
			return k
		}
	}
	if k.State != healthy {
		k.Output, k.MissingProgram = "", ""
	}
	return k.withState(healthy, at)
}

func (c *Check) failure(k progress, r Result, began, at time.Time) progress {
	k.successes, k.Output, k.MissingProgram = 0, r.output, r.missingProgram
	if k.passed || !began.Before(k.due) {
		k.Failures = min(k.Failures+1, c.Retries)
		k.due = at.Add(c.Interval)
	}
	if k.Failures == c.Retries {
		return k.withState(unhealthy, at)
	}
	return k
}

// withState returns k with the given state. If this changes the state, withState also stores the
// time of the change and resets the count of successes.
func (k progress) withState(state warrenv1.HealthState, at time.Time) progress {
	if k.State != state {
		k.State, k.Since, k.successes = state, at, 0
	}
	return k
}

// worthReporting reports whether a changed health must be reported. The parameter `told` is the
// health that was reported last, and `ago` is the time since that report.
func worthReporting(told, now Health, ago time.Duration) bool {
	if told.State != now.State || told.Failures != now.Failures {
		return true
	}
	return told.Output != now.Output && (told.Output == "" || ago >= outputInterval)
}

func scale(d time.Duration, by float64) time.Duration { return time.Duration(float64(d) * by) }
