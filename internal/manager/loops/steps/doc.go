// Package steps is the control loop that lets the steps of pre_start without per_replica run once
// for each revision. It chooses the task that runs the next such step, and records which steps have
// succeeded and which images they use. The dispatcher sends this record to the nodes, where the
// other tasks wait for it.
//
// The loop never creates or stops a task: a failed step fails its task, and the other loops handle
// this like any other failure.
//
// Start reading at decide in steps.go.
package steps
