// Package localimage reads images that are on the user's machine: in Docker, Podman or containerd, or in
// a file. It returns each image in the form in which a registry stores it: manifests and blobs. It never
// contacts the cluster.
//
// Docker's classic image store and Podman keep layers uncompressed, so the package compresses them. The
// caller says which layers the cluster already has, and these layers are neither compressed nor copied.
//
// Start reading at [Find] and [Open]. image.go converts the files of an archive to an [Image].
package localimage
