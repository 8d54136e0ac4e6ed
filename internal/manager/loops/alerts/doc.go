// Package alerts contains the control loop that decides about which problems people receive messages,
// and when a problem is solved. Package condition judges what is wrong, and package notifier sends the
// messages.
//
// Start with problems.go, which lists the problems. decide.go opens and closes their alerts, and
// delivery.go describes them again at the moment of sending. The loop does nothing while the cluster
// has no receivers.
package alerts
