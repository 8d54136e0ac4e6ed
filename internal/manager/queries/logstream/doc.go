// Package logstream implements the LogService, which sends the output of tasks to users.
//
// It also sends the access logs of services, which each node with warren-ingress stores for itself.
//
// Start with Service.StreamLogs. A reader serves one call. It opens a stream from the node of each
// task through the relay, merges the existing output by time, and then sends new lines as they
// arrive. With follow, it also adds new tasks, and resumes a task's output when the task's node
// reconnects.
//
// The reader holds at most one batch of lines of each task. If the user does not read, the relay's
// flow control stops the nodes. Notices inform the user which output is missing. A task that sends
// nothing delays the output of other tasks only for a few seconds.
package logstream
