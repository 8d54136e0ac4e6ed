// Package imageshare lets nodes get the blobs of images from each other.
//
// Start with Share. For each pull, Begin starts a Pull, which asks a manager for the source of each
// missing blob: another node, or the registry. Pull.Fetch returns a reader that changes to another
// source when one fails (download.go). Without a manager, everything comes from the registry.
//
// Serve gives blobs to other nodes, also while this node is still receiving them (flow.go). Nodes
// identify each other by their certificates. The digest of a blob is the permission to read it.
//
// The package does not know what the blobs contain. It decides nothing about tasks.
package imageshare
