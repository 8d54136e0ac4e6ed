// Package backups makes this node's parts of a stack's backup, in the steps that the leader sends.
// docs/design/backups.md describes the whole procedure.
//
// Start with backup.go, which has the steps. source.go finds the data, part.go captures it,
// upload.go runs restic, and copies.go deletes the local copies that no backup needs any more.
//
// The package never reads the files of a volume: restic and the helper processes of package
// localcopy do.
package backups
