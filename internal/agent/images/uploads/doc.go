// Package uploads stores the images that users push to the cluster on this node, and sends their blobs to
// managers.
//
// Start with Server. Each of its methods serves one kind of stream that a manager requests for a user.
// The managers have checked the user's permission already. Package runtime stores the blobs in containerd.
package uploads
