// Package images stores the node's images in containerd.
//
// Start with Store and its method Pull. The store pulls images from registries (package pull) and
// from other nodes, receives pushed images (pushed.go), reports which images the node has
// (heldimages.go), and measures and removes them (inventory.go). It also frees the space of removed
// images and containers (collector.go).
//
// The package decides neither which images the node keeps, nor what runs: packages storage and
// supervisor do. Package runtime creates the containers, and uses the store's Connection.
//
// Every operation can be repeated after it was interrupted. While containerd is down, operations
// wait for it until their context ends.
package images
