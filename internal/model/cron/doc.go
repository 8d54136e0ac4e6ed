// Package cron computes the times that cron expressions describe, in any time zone.
//
// Start with Parse. The package has no clock: callers pass the time after which they need the next
// one. docs/design/schedules.md describes what happens when the clocks of a time zone change. The
// known libraries, such as github.com/robfig/cron, omit times in the skipped hour or return times in
// the repeated hour twice, so this package does not use them.
package cron
