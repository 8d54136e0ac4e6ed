// Package restic contains what the manager and the agent both need to use restic, the engine of the
// backups of stacks: its binary and settings (restic.go), its output (output.go), and the connection
// from a node to the leader's repositories (tunnel.go).
//
// The package starts no process, and knows nothing about the format of repositories.
package restic
