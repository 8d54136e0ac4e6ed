// Package gitsource reads the Git repositories that stacks follow. It also defines what the leader
// sends to the two systemd units that fetch and deploy a commit (docs/design/git.md).
//
// Start with Remote.Head, which the leader calls, and Fetch and Unpack, which the units call. The
// package never reads the cluster's state, and keeps no clone.
package gitsource
