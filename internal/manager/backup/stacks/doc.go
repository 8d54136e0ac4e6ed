// Package stacks makes one backup of a stack: it leads all nodes through the same steps, and then
// writes the backup's record.
//
// Start with attempt.run in attempt.go. The package never writes to the state, and never tries again:
// the worker in package scheduled does both. docs/design/backups.md explains the steps.
package stacks
