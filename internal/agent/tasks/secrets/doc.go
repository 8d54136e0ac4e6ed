// Package secrets keeps the values of secrets and configs that the node's tasks use, and writes the
// files that are mounted into their containers.
//
// Start with Store. Receive and Apply keep in memory the values that a manager has sent. Write
// writes the files of one task, and Rewrite updates them while the task runs.
//
// The files of each task are on a ramfs, which the kernel never writes to swap or to a disk. They
// survive a restart of the agent, but not a reboot. After a reboot, a task waits until a manager has
// sent its values again. If the cluster's spec says so, Run also keeps the values on disk, encrypted
// with a key that only this machine can use (keep.go, sealed.go). Then tasks need no manager after a
// reboot.
//
// Files keeps other values in the same way (files.go).
package secrets
