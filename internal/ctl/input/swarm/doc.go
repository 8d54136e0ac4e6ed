// Package swarm reads a running Docker Swarm and writes what its stacks need in Warren: a Compose
// file for each stack, and the commands that bring over what a file cannot contain.
//
// The package only reads from Docker, and never calls Warren's managers.
//
// Start reading at Read, then Swarm.File and Swarm.Steps.
package swarm
