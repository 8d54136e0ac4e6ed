// Package restoreops returns a stack to a backup. docs/design/backups.md lists the steps.
//
// No file that a task uses changes before one transaction has committed the restore. A request does
// the steps up to this transaction, and the Finisher of each leader does the last one. Start with
// Handler.Restore in restore.go.
package restoreops
