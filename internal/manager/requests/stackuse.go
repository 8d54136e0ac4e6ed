package requests

import (
	"slices"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// IsScheduled reports whether a service is a job that a schedule has started.
func IsScheduled(service *warrenv1.Service) bool {
	return service.GetSpec().GetLabels()[specs.ScheduleLabel] != ""
}

// IsPastRun reports whether a service is a job that a schedule has started, and that has ended. The
// schedule contains its result, so such jobs do not count among the services of a stack.
func IsPastRun(service *warrenv1.Service) bool {
	return IsScheduled(service) && service.GetJob().GetState() > warrenv1.JobState_JOB_STATE_RUNNING
}

// InStack reports whether an object belongs to a stack.
func InStack(spec interface{ GetLabels() map[string]string }, stack string) bool {
	return spec.GetLabels()[specs.StackLabel] == stack
}

// InOneOf reports whether an object belongs to one of the stacks.
func InOneOf(spec interface{ GetLabels() map[string]string }, stacks []string) bool {
	return slices.Contains(stacks, spec.GetLabels()[specs.StackLabel])
}
