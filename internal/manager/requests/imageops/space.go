package imageops

import (
	"maps"
	"slices"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// spaceLimit returns the limit for the total size of all pushed images.
func spaceLimit(s state.Snapshot) uint64 { return specs.ImageSpace(s.Cluster().GetSpec()) }

// stackLimit returns the limit for the total size of the images that users of a stack push.
func stackLimit(s state.Snapshot, stack string) uint64 {
	return specs.StackImageSpace(s.Cluster().GetSpec(), stack)
}

// usedSpace returns the total size of all pushed images, and of the large files of stacks.
func usedSpace(s state.Snapshot) uint64 { return requests.ImageSpace(s) }

// noSpace returns the error for a push that exceeds the limit of the cluster.
func noSpace(s state.Snapshot) error {
	return refusal.Errorf(refusal.Full, "the pushed images need more than %s together: remove old ones "+
		"(`warrenctl image ls`, `warrenctl image rm`), or permit more with `warrenctl cluster update --image-space`%s",
		units.BytesSize(float64(spaceLimit(s))), spaceOfFiles(s, ""))
}

// noStackSpace returns the error for a push that exceeds the limit of a stack.
func noStackSpace(s state.Snapshot, stack string) error {
	return refusal.Errorf(refusal.Full, "the images of stack %s are limited to %s in total: remove old ones "+
		"(`warrenctl image ls`, `warrenctl image rm`), or ask an admin to run `warrenctl stack quota %[1]s --image-space`%[3]s",
		stack, units.BytesSize(float64(stackLimit(s, stack))), spaceOfFiles(s, stack))
}

// spaceOfFiles returns the end of these errors if the large files of a stack use a part of the space,
// because `image ls` does not show them. If the stack is "", the files of all stacks count.
func spaceOfFiles(s state.Snapshot, stack string) string {
	sizes := map[string]uint64{}
	for image := range s.FilesImages() {
		if stack == "" || image.GetStack() == stack {
			sizes[image.GetDigest()] = image.GetSizeBytes()
		}
	}
	var sum uint64
	for _, size := range sizes {
		sum += size
	}
	if sum == 0 {
		return ""
	}
	return "; " + units.BytesSize(float64(sum)) + " of this space are the files that the kept deploys have sent: " +
		"`image ls` does not show them, and they are deleted with these deploys, or with their stack"
}

// checkSpace returns an error if a transaction makes the pushed images exceed the limit of the cluster,
// or that of a stack. The stack is empty for users of the whole cluster. A push that needs no more space
// is always possible.
func checkSpace(s state.Snapshot, t *state.Transaction, stack string) error {
	after, _, err := s.DryRun(t)
	if err != nil {
		return err
	}
	if stack != "" &&
		requests.StackImageSpace(after, stack) > max(stackLimit(s, stack), requests.StackImageSpace(s, stack)) {
		return noStackSpace(s, stack)
	}
	if usedSpace(after) > max(spaceLimit(s), usedSpace(s)) {
		return noSpace(s)
	}
	return nil
}

// stackSpaces returns the image space of the stacks with large files, or whose users have pushed images.
// Users of stacks get their own stacks instead.
func stackSpaces(s state.Snapshot, seen scope.Scope) (spaces []*warrenv1.StackImageSpace) {
	stacks := map[string]bool{}
	for image := range s.Images() {
		stacks[image.GetStack()] = true
	}
	for image := range s.FilesImages() {
		stacks[image.GetStack()] = true
	}
	delete(stacks, "")
	names := maps.Keys(stacks)
	if seen.Limited {
		names = slices.Values(seen.Stacks)
	}
	for _, stack := range slices.Sorted(names) {
		spaces = append(spaces, &warrenv1.StackImageSpace{
			Stack: stack, UsedBytes: requests.StackImageSpace(s, stack), LimitBytes: stackLimit(s, stack),
		})
	}
	return spaces
}

// room decides how large one upload may become.
type room struct {
	snapshot state.Snapshot
	stack    string // empty for users of the whole cluster
	// cluster and ofStack are the largest sizes that the limits of the cluster and of the stack permit.
	cluster, ofStack uint64
}

// roomFor returns the room for an upload. `begin` is the node's first answer.
func roomFor(s state.Snapshot, stack string, begin *warrenv1.BlobData) room {
	left := func(limit, used uint64) uint64 { return limit - min(limit, used) }
	// The pending bytes include what the upload has already.
	r := room{snapshot: s, stack: stack, cluster: begin.GetOffset() + left(spaceLimit(s), usedSpace(s)+begin.GetPendingBytes())}
	if stack != "" {
		r.ofStack = left(stackLimit(s, stack), requests.StackImageSpace(s, stack))
	}
	return r
}

// check returns an error if the upload must not have this size.
func (r room) check(size uint64) error {
	switch {
	case r.stack != "" && size > r.ofStack:
		return noStackSpace(r.snapshot, r.stack)
	case size > r.cluster:
		return noSpace(r.snapshot)
	}
	return nil
}
