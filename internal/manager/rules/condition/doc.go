// Package condition judges whether services, stacks, volumes, nodes and managers work. If they do
// not, it finds the causes and their remedies. Lists, `warrenctl why`, the dashboard, alerts and
// metrics all show this one judgement.
//
// Start with Judge in judge.go. Its methods are functions of a snapshot and a time. diagnosis.go
// finds what is wrong with a task, based on the reasons that the scheduler, the agents and the
// control loops have stored. remedy.go has the remedy for each reason. causes.go groups tasks with
// the same cause and puts the most likely root cause first. availability.go turns the causes of a
// service into its condition.
//
// The package makes no decisions and writes nothing.
package condition
