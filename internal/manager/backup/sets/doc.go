// Package sets stores the backups of stacks in their targets. A set is the folder with the backups
// of one schedule: a key, a record of each complete backup, the stack's content, and restic's
// repositories. docs/design/backups.md describes it.
//
// Start with Store. Begin (writer.go) adds a backup, and Choose (reader.go) reads one. Both serve
// repositories to nodes (session.go, rest.go). After a backup, the leader deletes outdated records
// (retention.go), and sometimes the data that no record names (prune.go).
//
// The package writes nothing to the cluster's state, and does not decide what a backup contains.
package sets
