// Package upgrade upgrades Warren and the operating system on all machines of a cluster.
//
// Start with Options.Run in upgrade.go. plan.go chooses the version, connect.go decides whether a
// machine is reached through its agent or over SSH, and steps.go, nodes.go and system.go upgrade the
// managers, the nodes and their systems. On each machine, the script of package ospackages does the work.
package upgrade
