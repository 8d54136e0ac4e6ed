package newerimages

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/imagetag"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// pushed contains the images with one name that users have pushed to the cluster, by their tags. It
// implements source.
type pushed map[string]*warrenv1.Image

// pushedFor returns the pushed images of a service, or nil if its image belongs to a registry.
func pushedFor(s state.Snapshot, service *warrenv1.Service, of image) pushed {
	current := s.PushedFor(service.GetSpec().GetLabels()[specs.StackLabel], of.tagged())
	if current == nil {
		return nil
	}
	all := pushed{}
	for other := range s.ImagesIn(specs.ImageRepository(current.GetMeta().GetId())) {
		if other.GetStack() == current.GetStack() {
			all[imagetag.Of(other.GetMeta().GetId())] = other
		}
	}
	return all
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
