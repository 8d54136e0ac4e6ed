// Package backupops answers the requests about backups of whole stacks. Start with handler.go.
// Package sets reads and writes the targets.
package backupops
