// Package imagebuild builds the images of Compose files with a program on the user's machine: docker,
// podman or buildah. The programs do all of the work; the package chooses one, and translates the keys
// below `build` to its flags.
//
// Start reading at [Find].
package imagebuild
