// Package prober runs health checks. At the times that a task's check defines, it probes the task's
// program by HTTP, TCP or gRPC from inside the task's network namespace, or runs a command in its
// container.
//
// Start with Prober.Watch. progress.go decides, without side effects, which state follows from a
// result and when to probe next. check.go combines the checks of users and images. dial.go and one
// file for each kind of probe have the side effects.
//
// The package owns no task and restarts nothing: it reports changes to the caller of Watch. Between
// two probes a watch needs one timer and no goroutine.
package prober
