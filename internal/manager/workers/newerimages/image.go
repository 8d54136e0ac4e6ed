package newerimages

import (
	"cmp"
	"strings"

	"github.com/distribution/reference"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// image is the image that a service runs.
type image struct {
	name   string // as the user has written it
	tag    string
	digest string // empty while it is not known
}

// imageOf returns false if the image has a digest and no tag, so that there can be no newer image.
func imageOf(s state.Snapshot, service *warrenv1.Service) (image, bool) {
	text := specImage(service)
	name, digest, _ := strings.Cut(text, "@")
	tag := imagetag.Of(name)
	digest = cmp.Or(digest, s.Revision(service.GetMeta().GetId(), service.GetRevision()).GetImageDigest())
	tagged := specs.TaggedImage(name) != "" && (tag != "" || name == text)
	return image{strings.TrimSuffix(name, ":"+tag), cmp.Or(tag, "latest"), digest}, tagged
}

func specImage(service *warrenv1.Service) string {
	return service.GetSpec().GetTask().GetContainer().GetImage()
}

func (i image) tagged() string { return i.name + ":" + i.tag }

func (i image) String() string { return i.tagged() + "@" + i.digest }

func digestOf(image *warrenv1.NewerImage) string {
	_, digest, _ := strings.Cut(image.GetImage(), "@")
	return digest
}

// familiar returns the name of an image as users write it: nginx:1.27 instead of
// docker.io/library/nginx:1.27.
func familiar(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return reference.FamiliarString(named)
}
