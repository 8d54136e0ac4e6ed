// Package schedules is the control loop that starts the runs of schedules.
//
// Start with decide. The transaction that starts a run also changes the time of the next run. So
// exactly one run starts for each scheduled time, even if the leader fails at that moment. For a
// job, the loop creates a service, and reads the result from the service when the jobs loop has
// written it. For a backup, the loop only records that the run is running: a worker of the leader
// writes the backup and the end of the run.
//
// docs/design/schedules.md describes what happens to missed runs and when clocks are changed.
package schedules
