package newerimages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// longBefore is how much earlier than the running image a higher version may have been built.
	// An older one is probably a mistyped tag, or has an earlier scheme of numbers. Some months are
	// normal, because publishers also rebuild and repair their older versions.
	longBefore = 90 * 24 * time.Hour
	// maxSkipped limits how many of these versions a check reads, because each one counts as a pull.
	maxSkipped = 20
)

// source has the images with one name: a registry, or the cluster itself. Together with an error,
// its methods return an earlier answer, if there is one.
type source interface {
	// digest returns an empty string if there is no such tag.
	digest(ctx context.Context, tag string) (string, error)
	list(ctx context.Context) ([]string, error)
	has(ctx context.Context, digest string) (bool, error)
	// describe returns the image with its build. Unless `needed` is set, it may leave out the build.
	describe(ctx context.Context, of image, needed bool) (*warrenv1.NewerImage, error)
	// answeredAt returns the time of the oldest digest, or the zero time if it has returned none.
	answeredAt() time.Time
}

// examination is one check of the image of a service.
type examination struct {
	state   state.Snapshot
	service *warrenv1.Service
	of      image
	level   warrenv1.AutoUpdateLevel
	// notBefore is the time of the oldest answer of the registry that counts as current.
	notBefore time.Time
	// installs is set if the result is for automatic updates. They need the build of each newer image,
	// and the images that later ones have replaced.
	installs bool

	source source
	report
}

// report is the result of an examination.
type report struct {
	at      time.Time // when the registry has answered; zero if it never has
	err     error     // the check has failed, and the other fields are incomplete or old
	listErr error     // the registry has not listed its tags
	missing bool      // the service's tag does not exist

	current *warrenv1.NewerImage   // nil if it is not known
	newer   []*warrenv1.NewerImage // best first
	skipped []*warrenv1.NewerImage // see longBefore
	tags    []string
	// withheld is set if a user with fewer rights than the service's program has pushed a newer image.
	withheld *warrenv1.UpdateObstacle
}

// examine returns the images that a service can be updated to.
func (c *Checker) examine(ctx context.Context, e examination) report {
	all, withheld := pushedFor(e.state, e.service, e.of)
	if all != nil {
		e.source = all
	} else {
		v, err := c.visit(ctx, e.of.name, times.Later(e.notBefore, e.changedAt()))
		if err != nil {
			return report{err: err}
		}
		defer v.close()
		e.source = v
	}
	e.run(ctx)
	e.at, e.withheld = e.source.answeredAt(), e.withheldObstacle(withheld)
	return e.report
}

// changedAt returns when the service last got a revision, or the cluster a login for its registry.
// Earlier answers do not count: the image that a user has just deployed would seem to be outdated by
// the image before it.
func (e *examination) changedAt() (at time.Time) {
	revision := e.state.Revision(e.service.GetMeta().GetId(), e.service.GetRevision())
	for _, t := range []*timestamppb.Timestamp{revision.GetMeta().GetCreatedAt(), loginOf(e.state, e.of).GetMeta().GetUpdatedAt()} {
		if t.AsTime().Before(time.Now()) { // the clock of another leader may have been wrong
			at = times.Later(at, t.AsTime())
		}
	}
	return at
}

func loginOf(s state.Snapshot, of image) *warrenv1.Secret {
	return s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, specs.ImageRegistry(of.name)))
}

func (e *examination) run(ctx context.Context) {
	digest, err := e.source.digest(ctx, e.of.tag)
	e.err, e.missing = err, err == nil && digest == ""
	if e.level > warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_TAG && imagetag.HasVersion(e.of.tag) {
		e.tags, e.listErr = e.source.list(ctx)
	}
	for level := e.level; level > warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_TAG; level-- {
		e.addNewest(ctx, specs.NewerTags(level, e.of.tag, e.tags))
	}
	moved := false
	if e.of.digest != "" && digest != "" && digest != e.of.digest {
		if newer := e.describe(ctx, image{e.of.name, e.of.tag, digest}); e.differs(ctx, newer) {
			e.newer, moved = append(e.newer, newer), true
		}
	}
	if e.installs && e.err == nil {
		e.running(ctx, false) // while the registry has it: some delete an image when its tag moves
		e.addReplaced(ctx, moved)
	}
}

// addNewest adds the first of the tags whose image was not built long before the running one.
func (e *examination) addNewest(ctx context.Context, tags []string) {
	for _, tag := range tags {
		withTag := func(image *warrenv1.NewerImage) bool { return imagetag.Of(image.GetImage()) == tag }
		if slices.ContainsFunc(e.newer, withTag) {
			return
		}
		if slices.ContainsFunc(e.skipped, withTag) {
			continue
		}
		if len(e.skipped) == maxSkipped {
			e.listErr = fmt.Errorf("the %d highest versions were built long before the running image", maxSkipped)
			return
		}
		digest, err := e.source.digest(ctx, tag)
		e.err = cmp.Or(e.err, err)
		switch {
		case digest == "" && err == nil: // deleted meanwhile
			continue
		case digest == "" || digest == e.of.digest:
			return
		}
		newer := e.describe(ctx, image{e.of.name, tag, digest})
		if built, running := newer.GetBuiltAt(), e.running(ctx, true).GetBuiltAt(); built != nil && running != nil &&
			running.AsTime().Sub(built.AsTime()) > longBefore && running.AsTime().Before(time.Now().Add(longBefore)) {
			e.skipped = append(e.skipped, newer)
			continue
		}
		if e.differs(ctx, newer) {
			e.newer = append(e.newer, newer)
		}
		return
	}
}

// describe returns a newer image with its build, and with the time when the cluster first saw it.
func (e *examination) describe(ctx context.Context, of image) *warrenv1.NewerImage {
	if known := e.known(of); known != nil {
		return known
	}
	newer, err := e.source.describe(ctx, of, e.installs)
	if err != nil && e.installs { // without the platforms, tasks could start on nodes that cannot run the image
		e.err = cmp.Or(e.err, fmt.Errorf("read the image %s: %w", of.tagged(), err))
	}
	return newer
}

// known returns an image that the state describes for any service, or nil. So a new leader needs no
// pull, and knows when the cluster first saw the image.
func (e *examination) known(of image) (first *warrenv1.NewerImage) {
	repository := specs.ImageRepository(of.name)
	for service := range e.state.Services() {
		record := service.GetImageUpdates()
		for _, other := range append(slices.Clip(record.GetNewer()), record.GetCurrent()) {
			if digestOf(other) == of.digest && specs.ImageRepository(other.GetImage()) == repository &&
				(first == nil || other.GetFoundAt().AsTime().Before(first.GetFoundAt().AsTime())) {
				first = other
			}
		}
	}
	if first != nil {
		first = proto.CloneOf(first)
		first.Image = of.String()
	}
	return first
}

// running returns the running image with its build, or nil if that is not known.
func (e *examination) running(ctx context.Context, needed bool) *warrenv1.NewerImage {
	if e.current != nil || e.of.digest == "" {
		return e.current
	}
	if e.current = e.known(e.of); e.current != nil {
		return e.current
	}
	needed = needed && e.installs
	current, err := e.source.describe(ctx, e.of, needed)
	switch {
	case err == nil && (len(current.GetPlatforms()) > 0 || current.GetBuiltAt() != nil):
		e.current = current
	case err != nil && needed && !errors.Is(err, registryclient.ErrNotFound) && !errors.Is(err, registryclient.ErrDenied):
		e.err = cmp.Or(e.err, fmt.Errorf("read the running image: %w", err))
	}
	return e.current
}

// differs reports whether a newer image differs from the running one for any node that the service may
// use. The digest of a tag also changes if only the image of another platform or an attestation does.
func (e *examination) differs(ctx context.Context, newer *warrenv1.NewerImage) bool {
	before, after := e.running(ctx, true).GetPlatformDigests(), newer.GetPlatformDigests()
	rules, err := placement.Compile(e.service.GetSpec().GetPlacement())
	if err != nil || len(before) == 0 || len(after) == 0 {
		return true
	}
	compared := false
	for n := range e.state.Nodes() {
		if !rules.Admits(n) {
			continue
		}
		was, is := manifestsFor(n, before), manifestsFor(n, after)
		if !slices.Equal(was, is) {
			return true
		}
		compared = compared || len(is) > 0
	}
	return !compared
}

// manifestsFor returns the digests of the manifests that a node may pull: those of its own
// architecture, or else those of all platforms that it can run, such as 386 on amd64.
func manifestsFor(n *warrenv1.Node, digests map[string]string) []string {
	var own, all []string
	for platform, digest := range digests {
		if !new(placement.Rules).ForImage([]string{platform}).OnPlatform(n) {
			continue
		}
		all = append(all, digest)
		if placement.Admits(&warrenv1.Placement{Platforms: []string{platform}}, n) {
			own = append(own, digest)
		}
	}
	if len(own) == 0 {
		own = all
	}
	slices.Sort(own)
	return own
}
