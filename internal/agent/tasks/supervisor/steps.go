package supervisor

import (
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Tracer receives the steps in which a task starts for the first time, if the task is part of a
// trace.
type Tracer interface {
	// Step is called after each step, with its error or nil. It must not block or change the
	// assignment.
	Step(a *warrenv1.Assignment, step string, began, ended time.Time, err error)
}

// The steps of the start of a task, in order. A step that is retried is reported again.
const (
	// StepPrepare is the work on a held task while the old task runs. The other steps follow when the task
	// is no longer held.
	StepPrepare = "prepare"
	// StepReceive lasts from the arrival of the assignment to the start of the work on the task.
	StepReceive = "receive assignment"
	StepPull    = "pull image"
	StepAttach  = "attach to network"
	StepTurn    = "wait for turn"
	StepCreate  = "create container"
	StepStart   = "start container"
	// StepServe lasts from the start of the program until it receives connections.
	StepServe = "become ready"
)

// step reports to the Tracer that a step has just ended. Traces cover the first attempt only.
func (t *task) step(c *container, a *warrenv1.Assignment, step string, began time.Time, err error) {
	if t.Tracer == nil || c.attempt != 1 || a.GetTask().GetTrace() == "" {
		return
	}
	t.Tracer.Step(a, step, began, time.Now(), err)
}
