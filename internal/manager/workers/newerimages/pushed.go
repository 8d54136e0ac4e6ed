package newerimages

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// pushed contains the images with one name that users have pushed to the cluster, by their tags. It
// implements source.
type pushed map[string]*warrenv1.Image

// pushedFor returns the pushed images that a service may get, or nil if its image belongs to a registry.
// `withheld` contains the images that users with fewer rights than the service's program have pushed.
func pushedFor(s state.Snapshot, service *warrenv1.Service, of image) (all, withheld pushed) {
	current := s.PushedFor(service.GetSpec().GetLabels()[specs.StackLabel], of.tagged())
	if current == nil {
		return nil, nil
	}
	all, withheld = pushed{}, pushed{}
	program := admission.CurrentProgram(s, service)
	for other := range s.ImagesIn(specs.ImageRepository(current.GetMeta().GetId())) {
		runs := other == current && other.GetDigest() == of.digest
		switch tag := imagetag.Of(other.GetMeta().GetId()); {
		case other.GetStack() != "" && other.GetStack() != program.Stack:
		case !runs && program.Distrusts(s, other) != "":
			withheld[tag] = other
		case other.GetStack() == current.GetStack() || program.Distrusts(s, current) != "":
			all[tag] = other
		}
	}
	return all, withheld
}

// withheldObstacle returns the obstacle for the best of the withheld images that is better than all
// images that the service may get, or nil.
func (e *examination) withheldObstacle(withheld pushed) *warrenv1.UpdateObstacle {
	best := e.of.tag
	if len(e.newer) > 0 {
		best = imagetag.Of(e.newer[0].GetImage())
	}
	for _, tag := range append(specs.NewerTags(e.level, e.of.tag, slices.Sorted(maps.Keys(withheld))), e.of.tag) {
		if other := withheld[tag]; other != nil && !imagetag.Older(tag, best) {
			rights := admission.CurrentProgram(e.state, e.service).Distrusts(e.state, other)
			return &warrenv1.UpdateObstacle{
				Code:  warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_PUSHED_WITH_FEWER_RIGHTS,
				Image: image{e.of.name, tag, other.GetDigest()}.String(), Text: admission.Distrust(e.state, other, rights),
			}
		}
	}
	return nil
}

func (p pushed) digest(_ context.Context, tag string) (string, error) { return p[tag].GetDigest(), nil }

func (p pushed) list(context.Context) ([]string, error) { return slices.Sorted(maps.Keys(p)), nil }

func (p pushed) has(_ context.Context, digest string) (bool, error) {
	for _, image := range p {
		if image.GetDigest() == digest {
			return true, nil
		}
	}
	return false, nil
}

func (p pushed) describe(_ context.Context, of image, _ bool) (*warrenv1.NewerImage, error) {
	described := &warrenv1.NewerImage{Image: of.String()}
	if image := p[of.tag]; image.GetDigest() == of.digest {
		described.Platforms, described.FoundAt, described.BuiltAt = image.GetPlatforms(), image.GetPushedAt(), image.GetPushedAt()
	}
	return described, nil
}

func (p pushed) answeredAt() time.Time { return time.Now() }
