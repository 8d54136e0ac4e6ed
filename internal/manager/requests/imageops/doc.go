// Package imageops stores the images that users push, and asks image registries on behalf of users.
//
// Start with push.go. blobs.go decides which blobs a caller may read, or name in a manifest.
package imageops
