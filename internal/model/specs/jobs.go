package specs

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// DefaultJobKeep is how long a job is kept after its end if its spec does not say so.
const DefaultJobKeep = 24 * time.Hour

// IsJob reports whether a service is a job: its tasks run to their end, and then the service is
// complete.
func IsJob(spec *warrenv1.ServiceSpec) bool {
	return spec.GetReplicatedJob() != nil || spec.GetGlobalJob() != nil
}

// JobEnded reports whether the current run of a job has ended.
func JobEnded(job *warrenv1.Service) bool {
	run := job.GetJob()
	return run.GetRevision() == job.GetRevision() && run.GetState() > warrenv1.JobState_JOB_STATE_RUNNING
}

// IsGlobal reports whether each slot of a service belongs to a node. This is the case for global
// services and global jobs.
func IsGlobal(spec *warrenv1.ServiceSpec) bool {
	return spec.GetGlobal() != nil || spec.GetGlobalJob() != nil
}

// Replicas returns the number of a service's slots, or 0 if the slots belong to nodes.
func Replicas(spec *warrenv1.ServiceSpec) uint32 {
	if job := spec.GetReplicatedJob(); job != nil {
		return job.GetReplicas()
	}
	return spec.GetReplicated().GetReplicas()
}

// JobKeep returns how long a job is kept after its end. `forever` is true for a job of a stack
// whose spec does not set the time. Otherwise, the job would be deleted, and the next deploy of the
// stack would create it and run it again. A job with automatic updates also stays, for its next image.
func JobKeep(spec *warrenv1.ServiceSpec) (keep time.Duration, forever bool) {
	if keep := spec.GetJob().GetKeep(); keep != nil {
		return keep.AsDuration(), false
	}
	return DefaultJobKeep, spec.GetLabels()[StackLabel] != "" || WantsUpdates(spec)
}

// longestWindow is the window of a job's restart policy if the user has not set one. It is longer
// than any run. So the limit for the number of attempts applies to the whole run, however long each
// attempt takes.
const longestWindow = 10 * 365 * 24 * time.Hour

// JobStartAttempts returns how many tasks of a slot may be rejected because their image or program
// does not exist, before the job fails. This is the number of restarts that the restart policy
// allows, but at least 3 and at most 10. The minimum is needed because a later task may start: the
// first nodes may have another platform than the image, or the image is still being pushed. The
// maximum is needed because the managers must keep all rejected tasks of a slot to count them.
func JobStartAttempts(spec *warrenv1.ServiceSpec) uint32 {
	return min(max(spec.GetTask().GetRestart().GetMaxAttempts(), 3), 10)
}

// JobTask returns the template of a job's task for the agent. It contains the environment variables
// that tell the program which part of the work it must do. A job's program never restarts after a
// success, so the restart condition "any" means "on-failure", as in Docker (docker/cli,
// docs/reference/commandline/service_create.md).
//
// JobTask disables the image's HEALTHCHECK. This health check tests the usual program of the image,
// such as a server. It would fail during a long migration, and end the migration. Docker does not
// disable it (moby/moby, daemon/cluster/executor/container/controller.go).
func JobTask(spec *warrenv1.ServiceSpec, task *warrenv1.TaskSpec, slot uint32) *warrenv1.TaskSpec {
	task = proto.CloneOf(task)
	if task.Restart == nil {
		task.Restart = &warrenv1.RestartPolicy{}
	}
	if task.Restart.Condition != warrenv1.RestartCondition_RESTART_CONDITION_NONE {
		task.Restart.Condition = warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
	}
	if task.Restart.Window == nil {
		task.Restart.Window = durationpb.New(longestWindow)
	}
	if task.Health == nil {
		task.Health = &warrenv1.HealthCheck{Disabled: true}
	}
	if slot > 0 && task.Container != nil {
		// The user's variables come last, so that they take precedence.
		task.Container.Env = slices.Concat([]string{
			fmt.Sprintf("WARREN_JOB_INDEX=%d", slot-1), fmt.Sprintf("WARREN_JOB_TASKS=%d", Replicas(spec)),
		}, task.Container.GetEnv())
	}
	return task
}

// Mode returns the name of a service's mode, as users write it.
func Mode(spec *warrenv1.ServiceSpec) string {
	switch {
	case spec.GetGlobal() != nil:
		return "global"
	case spec.GetReplicatedJob() != nil:
		return "replicated-job"
	case spec.GetGlobalJob() != nil:
		return "global-job"
	}
	return "replicated"
}

// job checks the settings that only jobs have, or that jobs cannot have. Docker also refuses policies
// for updates and rollbacks of jobs (docker/cli, cli/command/service/opts.go).
func (c *checker) job(spec *warrenv1.ServiceSpec) {
	if !IsJob(spec) {
		if spec.GetJob() != nil {
			c.add("job", "job", "only jobs have a timeout and a time for which they are kept: use the mode replicated-job or global-job, not %s", Mode(spec))
		}
		return
	}
	if proto.Size(spec.GetUpdate()) > 0 {
		c.add("job", "update", "a job has no rollouts, so it cannot have settings for updates: remove them")
	}
	if proto.Size(spec.GetRollback()) > 0 {
		c.add("job", "rollback", "a job has no rollouts, so it cannot have settings for rollbacks: remove them")
	}
}

// attached checks that a task that waits for its user belongs to a job. A service would replace
// such a task without end.
func (c *checker) attached(spec *warrenv1.ServiceSpec) {
	if spec.GetTask().GetAttached() && !IsJob(spec) {
		c.add("attached", "task.attached", "only the task of a job can wait for a user: `warrenctl run` creates such a job")
	}
}
