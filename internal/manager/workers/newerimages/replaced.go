package newerimages

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// samples is how many replaced images are kept for each period of the length of the minimum age.
	samples = 4
	// maxNewer limits the number of images in the state, for a service that installs none of them.
	maxNewer = 20
)

// addReplaced adds the images that an earlier check has found, and that later images have replaced
// before the service got them. Without them, a service whose tag moves every day would never see an
// image that is three days old. `moved` reports whether the service's tag names a newer image.
func (e *examination) addReplaced(ctx context.Context, moved bool) {
	record := e.service.GetImageUpdates()
	if record.GetCheckedImage() != specImage(e.service) {
		return // the service may have a later image than these
	}
	latest := slices.Clone(e.newer)
	for _, earlier := range record.GetNewer() {
		tag := imagetag.Of(earlier.GetImage())
		offered := moved
		if tag != e.of.tag {
			offered = len(specs.NewerTags(e.level, e.of.tag, []string{tag})) > 0 && (e.listErr != nil || slices.Contains(e.tags, tag))
		}
		// If the tag has returned to an image that it had before, the publisher has withdrawn this one.
		withdrawn := slices.ContainsFunc(latest, func(other *warrenv1.NewerImage) bool {
			return imagetag.Of(other.GetImage()) == tag && !other.GetFoundAt().AsTime().After(earlier.GetFoundAt().AsTime())
		})
		if !offered || withdrawn || digestOf(earlier) == e.of.digest {
			continue
		}
		sampled := len(e.newer) < maxNewer && e.sampled(earlier, slices.Concat(latest, record.GetNewer()))
		if !sampled && !e.migrationHas(digestOf(earlier)) {
			continue
		}
		has, err := e.source.has(ctx, digestOf(earlier))
		if e.err = cmp.Or(e.err, err); has {
			e.newer = append(e.newer, earlier)
		}
	}
	slices.SortStableFunc(e.newer, func(a, b *warrenv1.NewerImage) int {
		switch x, y := imagetag.Of(a.GetImage()), imagetag.Of(b.GetImage()); {
		case imagetag.Older(y, x):
			return -1
		case imagetag.Older(x, y):
			return 1
		}
		return 0
	})
}

// sampled reports whether an image was the newest one at a multiple of a quarter of the minimum age.
// This keeps the list short however often a tag moves, and leaves out most images that their publisher
// has corrected quickly. Services with the same minimum age keep the same images.
func (e *examination) sampled(image *warrenv1.NewerImage, all []*warrenv1.NewerImage) bool {
	step := e.service.GetSpec().GetAutoUpdate().GetMinAge().AsDuration() / samples
	found := image.GetFoundAt().AsTime()
	var replaced time.Time
	for _, other := range all {
		lower := imagetag.Older(imagetag.Of(other.GetImage()), imagetag.Of(image.GetImage()))
		if at := other.GetFoundAt().AsTime(); at.After(found) && !lower {
			replaced = times.Earlier(replaced, at)
		}
	}
	return step > 0 && (replaced.IsZero() || replaced.Truncate(step).After(found))
}

// migrationHas reports whether a migration of the service runs the image with a digest, or may get it.
// It may then be the only image that the service is allowed to install.
func (e *examination) migrationHas(digest string) bool {
	return slices.ContainsFunc(specs.Prerequisites(e.service, e.state.ServiceByName), func(p specs.Prerequisite) bool {
		runs, _ := imageOf(e.state, p.Service)
		return p.Migration && (runs.digest == digest ||
			slices.ContainsFunc(p.Service.GetImageUpdates().GetNewer(), func(n *warrenv1.NewerImage) bool { return digestOf(n) == digest }))
	})
}
