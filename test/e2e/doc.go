// Package e2e tests Warren with the real programs on test machines. Every script in the folder
// scripts gets its own machines, starts a cluster, does what a user would do or causes a failure,
// and checks what a user would see. After each script, nothing of Warren's containers may be left
// on any machine.
//
// The scripts use testscript (github.com/rogpeppe/go-internal). [commands] describes the commands
// that this package adds. "make e2e RUN=regexp" runs some scripts, "make test" those that
// test/tests.mk lists, and "make test-all" all of them.
//
// The scripts in the folder mirrors run on emulated machines, whose kernel has DRBD. "make test-kernel
// RUN=mirrors" runs all of them on one cluster.
//
// The opening comment of each script ends with a line "covers: FOLDER…". If one of these folders
// changes, the queue of checks (test/queue) runs the script early.
package e2e
