// Package restores serves the leader's requests during the restore of a stack. The leader decides
// everything; docs/design/backups.md lists the steps.
//
// Start with Server (files.go), which stages files and exchanges them. volumes.Staging is what it keeps on
// the disk. command.go loads the output of a backup command into a task.
package restores
