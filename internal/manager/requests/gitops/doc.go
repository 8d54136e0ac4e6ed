// Package gitops deploys the stacks that follow a branch of a Git repository (docs/design/git.md).
//
// Start with Handler.check, which both the leader's worker and users' requests call. The package
// starts no process and reads no Compose file: two systemd units without privileges do that. Package
// stackops records a commit in the same transaction as its deploy.
package gitops
