// Package diskspace removes unused images from the node's disk and reports what uses the disk. It
// removes images that were pulled for tasks if no task has used them for the retention time, or
// earlier if the disk is almost full. On request it removes all unused images.
//
// Start with Keeper. decide.go decides which images to remove, without side effects, and Keeper
// removes them. The time since which an image is unused is stored with the image, so a restart of
// the agent does not reset this time.
package diskspace
