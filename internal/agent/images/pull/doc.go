// Package pull downloads images from registries for containerd's client.
//
// Start with Client.Begin, which starts the Transfer of one image. A Transfer reports its progress,
// and ends if the registry stops sending. The Client makes the node respect the limits of
// registries (limits.go). Group lets tasks that need the same image share one pull. Package
// registries finds the addresses, certificates and the node's logins; logins.go chooses between these
// and the cluster's login.
//
// The package decides nothing about tasks: the supervisor repeats a failed pull, or rejects the
// task.
package pull
