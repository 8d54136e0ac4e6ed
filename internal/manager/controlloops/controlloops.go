// Package controlloops contains the list of the control loops that run on the leader. The manager,
// the simulation, the import test and the table in ARCHITECTURE.md use this list. To add a loop,
// add it to New; no other list needs a change.
package controlloops

import (
	"time"

	"github.com/cuemby/warren/internal/manager/addressing"
	"github.com/cuemby/warren/internal/manager/admission"
	"github.com/cuemby/warren/internal/manager/alerts"
	"github.com/cuemby/warren/internal/manager/autoupdate"
	"github.com/cuemby/warren/internal/manager/dependencies"
	"github.com/cuemby/warren/internal/manager/deploys"
	"github.com/cuemby/warren/internal/manager/format"
	"github.com/cuemby/warren/internal/manager/jobs"
	"github.com/cuemby/warren/internal/manager/liveness"
	"github.com/cuemby/warren/internal/manager/loop"
	"github.com/cuemby/warren/internal/manager/replicas"
	"github.com/cuemby/warren/internal/manager/retention"
	"github.com/cuemby/warren/internal/manager/roles"
	"github.com/cuemby/warren/internal/manager/rollout"
	"github.com/cuemby/warren/internal/manager/rotation"
	"github.com/cuemby/warren/internal/manager/scheduler"
	"github.com/cuemby/warren/internal/manager/schedules"
	"github.com/cuemby/warren/internal/manager/stacks"
	"github.com/cuemby/warren/internal/manager/steps"
)

// Dependencies contains the values that the constructors of control loops need. To read only the
// loops' declarations, use the zero value.
type Dependencies struct {
	// NewID returns an id for a new task, volume or service.
	NewID func() string
	// LeadingSince is when this manager's leadership began.
	LeadingSince time.Time
	// Build is this manager's version, with the data formats that it knows.
	Build admission.Build
}

// New returns a new instance of each control loop. A manager calls New each time it becomes the
// leader.
func New(d Dependencies) []loop.Loop {
	return []loop.Loop{
		replicas.New(d.NewID),
		jobs.New(d.NewID),
		rollout.New(d.NewID, d.LeadingSince),
		autoupdate.New(),
		dependencies.New(),
		steps.New(),
		scheduler.New(d.NewID),
		addressing.New(),
		liveness.New(d.LeadingSince),
		retention.New(),
		stacks.New(),
		deploys.New(),
		schedules.New(d.NewID),
		alerts.New(),
		rotation.New(),
		format.New(d.Build),
		roles.New(),
	}
}
