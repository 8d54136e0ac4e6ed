// Package logforward sends the output of tasks to other systems, such as syslog servers.
//
// Start with Forwarder. It has a feed for each task with such a log driver (feed.go). A feed reads the
// stored output of its task (package logs) and passes it to a sender. There is one sender for each
// driver: syslog.go, gelf.go, fluentd.go, journald.go, loki.go, splunk.go and otlp.go. stream.go and
// http.go have what several senders share. message.go joins and splits long lines, deliver.go limits the
// rate and handles refused lines, and problem.go decides what the task's status reports.
//
// The stored output is the only buffer. So a program never waits for a receiver, and the output that a
// receiver does not have yet survives a restart of the agent. If a receiver is away for so long that
// the task's oldest files are deleted, their lines are missing there, and the receiver gets a line that
// says so.
//
// A receiver can get some lines twice: after a crash of the agent, and, if its protocol has no
// confirmations, after its connection has ended (see feed.settled).
package logforward
