// Package imagecopies decides which nodes keep which images, so that tasks can move to another node
// while the registry is gone.
//
// Start with Plan. It is a pure function of the state and of the images that nodes have reported. For
// each image that a service uses, or that a rollback needs, it chooses nodes where the service may run:
// nodes that have the image already come first. No registry has a pushed image, so every node keeps it
// until two other ready nodes do. A drained node keeps other images until one other ready node does.
// ExistsOnce finds the image of a service that only one node has.
// Forecast finds the nodes that should pull the images of tasks that wait.
package imagecopies
