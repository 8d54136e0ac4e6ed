// Package imagesources decides from where a node gets the blobs of an image: from another node, or
// from the registry.
//
// Start with Sources. An agent makes one call of LocateImage for each pull (call.go). For each missing
// blob, Sources chooses a node that has it, or that is receiving it at the moment (choose.go). So one
// node at a time asks the registry for a blob, and the other nodes form a chain behind this node.
// Every node of the chain sends at its full rate, because only one other node follows it. Slow nodes
// are replaced while the blob arrives (slow.go).
//
// Everything is in the leader's memory. The package transfers no blob. Agents decide alone if no
// manager answers.
package imagesources
