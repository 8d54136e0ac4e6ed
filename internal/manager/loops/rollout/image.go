package rollout

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// images contains the image digest of each revision of a service. An image's tag can later refer to
// a different image. So all tasks of a revision run the image that the first of these tasks found.
//
// images also contains the platforms for which each image exists. If the client that wrote the
// revision did not look up the platforms, they come from a node that could not run the image.
type images struct {
	snapshot  state.Snapshot
	serviceID string
	revisions map[uint64]image
}

type image struct {
	stored, digest string
	// known is set if the digest is known, or if the image has none.
	known bool
	// platforms are the image's platforms; nil if they are not known. `found` is set if a node has
	// reported them and the revision does not contain them yet.
	platforms []string
	found     bool
}

// imagesOf collects the images of a service from its stored revisions and from the reports of its
// tasks.
func imagesOf(s state.Snapshot, serviceID string, slots []slot.Slot) *images {
	of := &images{snapshot: s, serviceID: serviceID, revisions: map[uint64]image{}}
	for i := range slots {
		for _, t := range slots[i].Live {
			of.observe(t)
		}
		for _, t := range slots[i].Ended {
			of.observeRejected(t)
		}
	}
	return of
}

// observeRejected records the platforms of an image that t's node could not run, if another node
// can run the image. If no node can run the image, its platforms are not recorded, because a user
// may push a corrected image before the next attempt.
func (of *images) observeRejected(t *warrenv1.Task) {
	platforms := rejectedPlatforms(t)
	if len(platforms) == 0 {
		return
	}
	i := of.get(t.GetRevision())
	if i.platforms != nil || of.snapshot.Revision(of.serviceID, t.GetRevision()) == nil {
		return
	}
	rules, err := placement.Compile(of.snapshot.Service(of.serviceID).GetSpec().GetPlacement())
	if err != nil {
		return
	}
	rules = rules.ForImage(platforms)
	for n := range of.snapshot.Nodes() {
		if placement.Open(n) && rules.Admits(n) {
			i.platforms, i.found = platforms, true
			of.revisions[t.GetRevision()] = i
			return
		}
	}
}

// rejectedPlatforms returns the platforms of t's image if t's node could not run the image, and
// reported the platforms.
func rejectedPlatforms(t *warrenv1.Task) []string {
	why := t.GetStatus().GetReason()
	if t.GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_REJECTED || why.GetCode() != warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM {
		return nil
	}
	return why.GetImage().GetPlatforms()
}

// wrongNode reports whether t failed only because the managers did not know yet that its node
// cannot run the image.
func (of *images) wrongNode(t *warrenv1.Task, rules *placement.Rules) bool {
	if len(rejectedPlatforms(t)) == 0 || rules == nil {
		return false
	}
	n := of.snapshot.Node(t.GetNodeId())
	return n != nil && !rules.ForImage(of.get(t.GetRevision()).platforms).OnPlatform(n)
}

func (of *images) observe(t *warrenv1.Task) {
	i := of.get(t.GetRevision())
	if i.known {
		return
	}
	if digest := t.GetStatus().GetImageDigest(); digest != "" {
		i.digest, i.known = digest, true
	} else if slot.Running(t) {
		i.known = true // an image without a digest
	}
	of.revisions[t.GetRevision()] = i
}

func (of *images) get(revision uint64) image {
	i, looked := of.revisions[revision]
	if !looked {
		r := of.snapshot.Revision(of.serviceID, revision)
		i.stored = r.GetImageDigest()
		i.digest = i.stored
		i.platforms = r.GetImagePlatforms()
		i.known = r == nil || i.digest != "" || strings.Contains(r.GetTask().GetContainer().GetImage(), "@")
		of.revisions[revision] = i
	}
	return i
}

// digest returns the image digest that a revision's tasks must run, or an empty string if it is
// unknown.
func (of *images) digest(revision uint64) string { return of.get(revision).digest }

// digestKnown reports whether the image digest of a revision is known. While the digest is unknown,
// only one task of the revision may start, because several tasks might find different images.
func (of *images) digestKnown(revision uint64) bool { return of.get(revision).known }

// runsOtherImage reports whether a task does not run the image of its revision.
func (of *images) runsOtherImage(t *warrenv1.Task) bool {
	has := t.GetStatus().GetImageDigest()
	if has == "" {
		return false
	}
	digest := of.digest(t.GetRevision())
	return digest != "" && digest != has
}

// changedRevisions returns the revisions that must be written: their image digest, their platforms
// or their failure mark has changed, or a rollout to them has ended.
func (of *images) changedRevisions(failures map[uint64]string, outcomes map[uint64]*warrenv1.RolloutOutcome) []uint64 {
	found := map[uint64]bool{}
	for number, i := range of.revisions {
		if i.digest != i.stored || i.found {
			found[number] = true
		}
	}
	for number, why := range failures {
		if r := of.snapshot.Revision(of.serviceID, number); r != nil && r.GetFailure() != why {
			found[number] = true
		}
	}
	for number := range outcomes {
		if of.snapshot.Revision(of.serviceID, number) != nil {
			found[number] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// write returns a transaction that writes only the image digests and platforms of revisions. Jobs
// need nothing else from this loop: the jobs loop creates and stops their tasks.
func (of *images) write(now time.Time) *state.Transaction {
	t := state.New(now)
	for _, number := range of.changedRevisions(nil, nil) {
		state.Update(t, of.snapshot.Revision(of.serviceID, number), func(r *warrenv1.Revision) {
			r.ImageDigest, r.ImagePlatforms = of.digest(number), of.get(number).platforms
		})
	}
	return t
}
