// Package freezer freezes control groups for a limited time.
//
// A process of its own, the guard, freezes and thaws them. So they are thawed in time even if the
// agent is killed or hangs. If the guard is killed or hangs, the agent thaws them. Start with Guard.
package freezer
