// Package jobs is the control loop that runs jobs: services whose tasks run to their end.
//
// Start with decide. Each revision of a job is a run of its own. survey.go reads from the tasks how
// far the run has come. decide.go creates the missing tasks, at most as many at a time as the job
// allows, and records the result of the run in Service.job. When a run has ended, the loop stops the
// tasks that are left, and removes the job after the time for which it is kept.
//
// The loop never restarts a program: the task's agent does this, as the restart policy demands. A
// task that the agent reports as failed has failed for good. The loop runs a task again only if its
// node was lost or drained, or could not start the task. A task that was attached to a user never runs
// again. The scheduler chooses the nodes, and the replicas loop deletes removed jobs as it deletes
// other services.
package jobs
