// Package resticunit runs restic in transient systemd units. A child process of the agent would inherit
// its priority and its protection from the OOM killer.
//
// Start with Link (link.go), which connects restic with the leader's repositories. run.go follows one
// run, and unit.go says what restic may see and use. The package never opens a mirrored volume.
package resticunit
