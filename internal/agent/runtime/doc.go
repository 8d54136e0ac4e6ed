// Package runtime runs the containers of tasks with containerd. Package images stores their images.
//
// Start with Runtime, then Create and Events. Package ocispec builds the OCI runtime spec.
//
// The package manages containers, their snapshots and processes, the pipes for their output, and the
// files that are mounted into them. The supervisor decides what runs and when it is restarted. All
// state is in containerd's labels, so a restart of the agent loses nothing: List returns what
// exists.
//
// Every operation can be repeated after it was interrupted. While containerd is down, operations
// wait for it until their context ends; containers continue to run.
package runtime
