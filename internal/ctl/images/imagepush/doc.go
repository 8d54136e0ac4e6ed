// Package imagepush sends images to the cluster with the protocol of image registries, which the managers
// speak below /v2/. It sends only what the cluster does not have, several blobs at once, and continues
// inside a layer after an interruption.
//
// Everything except the parameter `expect` is standard (OCI distribution specification), so the package
// also works with other registries.
//
// Start reading at [Pusher.Push].
package imagepush
