package imageops

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A node stores the blobs of all its images together, including those from private registries. Whoever
// may name a blob in a manifest can download it afterwards. So one rule decides about downloads, about
// the blobs that need no upload, and about manifests.

// readable returns a function that reports whether the caller may read a blob. Operators and admins
// may read all blobs, because they can run any image. Viewers may read those of pushed images. Users of
// stacks may read those of their stacks' images, and those that users of these stacks have uploaded.
func (h *Handler) readable(ctx context.Context, s state.Snapshot) func(digest string) bool {
	who := caller.From(ctx)
	if who.Role == warrenv1.Role_ROLE_OPERATOR || who.Role == warrenv1.Role_ROLE_ADMIN {
		return func(string) bool { return true }
	}
	user, blobs := requests.StackUserOf(s, who), map[string]bool{}
	for image := range s.Images() {
		if !pki.IsStackUser(who.Role) || user.OwnsImage(image) {
			for _, blob := range image.GetBlobs() {
				blobs[blob.GetDigest()] = true
			}
		}
	}
	return func(digest string) bool { return blobs[digest] || h.unfinished.has(user.Stacks(), digest) }
}

// stackOf returns the stack for which the caller pushes to a repository. It is empty for users of the
// whole cluster.
func stackOf(ctx context.Context, s state.Snapshot, repository string) string {
	if who := caller.From(ctx); pki.IsStackUser(who.Role) {
		return requests.StackUserOf(s, who).StackOfImage(repository)
	}
	return ""
}

const (
	// unfinishedTime is how long nodes keep pushed data that belongs to no image.
	unfinishedTime = 48 * time.Hour
	// maxUnfinished limits the number of such blobs and uploads for each stack.
	maxUnfinished = 10000
)

// unfinished records what users of stacks have sent to the nodes, and what belongs to no image yet. Only
// the leader's memory has this record: after a change of the leader, clients send these blobs again. The
// zero value is ready for use, and all methods ignore the empty stack.
type unfinished struct {
	mu sync.Mutex
	// stacks contains complete blobs by their digests, and incomplete ones by the ids of their uploads. An
	// id contains no colon, so it is never a digest.
	stacks map[string]map[string]part
}

// part is a blob or an upload.
type part struct {
	size    uint64
	expires time.Time
}

// set records the size of a blob or upload. It fails if the parts of the stack would exceed the limit of
// the stack's images. Otherwise a stack could fill the nodes with pushes that it never completes.
func (u *unfinished) set(s state.Snapshot, stack, key string, size uint64) error {
	if stack == "" {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	now, parts := time.Now(), u.of(stack)
	maps.DeleteFunc(parts, func(_ string, p part) bool { return now.After(p.expires) })
	count, sum := 1, size
	for other, p := range parts {
		if other != key {
			count, sum = count+1, sum+p.size
		}
	}
	if limit := stackLimit(s, stack); sum > limit || count > maxUnfinished {
		return refusal.Errorf(refusal.Full, "the unfinished pushes of stack %s are limited to %s and %d blobs, and expire "+
			"after two days: push a smaller image, or ask an admin to run `warrenctl stack quota %[1]s --image-space`",
			stack, units.BytesSize(float64(limit)), maxUnfinished)
	}
	parts[key] = part{size, now.Add(unfinishedTime)}
	return nil
}

// of returns the parts of a stack. The caller must hold the lock.
func (u *unfinished) of(stack string) map[string]part {
	if u.stacks == nil {
		u.stacks = map[string]map[string]part{}
	}
	if u.stacks[stack] == nil {
		u.stacks[stack] = map[string]part{}
	}
	return u.stacks[stack]
}

// complete replaces an upload by its blob, after the node has checked the digest.
func (u *unfinished) complete(stack, upload, digest string, size uint64) {
	if stack == "" {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.of(stack), upload)
	u.of(stack)[digest] = part{size, time.Now().Add(unfinishedTime)}
}

// remove removes an upload that was deleted, or a blob that belongs to an image now.
func (u *unfinished) remove(stack, key string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.stacks[stack], key)
}

// has reports whether a user of one of the stacks has uploaded a blob.
func (u *unfinished) has(stacks []string, digest string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, stack := range stacks {
		if time.Now().Before(u.stacks[stack][digest].expires) {
			return true
		}
	}
	return false
}
