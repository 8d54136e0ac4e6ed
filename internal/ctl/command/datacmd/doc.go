// Package datacmd contains the commands that store data: volume, secret and config. It also has the
// backups of stacks, and the flags for regular backups, which `cluster backup` shares.
//
// No command prints the value of a secret.
// Start reading at volume.go.
package datacmd
