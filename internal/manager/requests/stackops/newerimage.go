package stackops

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// keepNewerImage returns the spec of a service with the image that it has now, if an automatic
// update has installed this image instead of the one that the deploy still names. Otherwise each
// deploy would return the service to the older image. The second result is a warning for the user,
// which may be empty.
func keepNewerImage(s state.Snapshot, before *warrenv1.Service, spec *warrenv1.ServiceSpec, rollback bool) (*warrenv1.ServiceSpec, string) {
	current := s.Revision(before.GetMeta().GetId(), before.GetRevision())
	given, has := spec.GetTask().GetContainer().GetImage(), before.GetSpec().GetTask().GetContainer().GetImage()
	// The deploy that a rollback undoes may have replaced the image of the automatic update.
	previous := s.Revision(before.GetMeta().GetId(), before.GetPreviousRevision())
	if rollback && current.GetChosenImage() == "" && tagged(given) != tagged(has) && previous.GetFailure() == "" {
		current, has = previous, previous.GetTask().GetContainer().GetImage()
	}
	if current.GetChosenImage() == "" || given == has || specs.ImagePinned(spec) || tagged(given) != tagged(current.GetChosenImage()) {
		return spec, ""
	}
	sameTag := tagged(given) == tagged(has)
	if sameTag && !rollback {
		return spec, "" // the client has looked up the tag, or wants another digest
	}
	spec = proto.CloneOf(spec)
	spec.Task.Container.Image = has
	if sameTag {
		return spec, ""
	}
	return spec, fmt.Sprintf("the service keeps %s, which an automatic update has installed, instead of %s: `warrenctl service update %s --image %[2]s` returns to it",
		short(has), short(given), spec.GetName())
}

// keepSameImage returns the spec of a service with the image that it has now, if the deploy names the same
// image in another way. Otherwise the deploy would run jobs again and restart services. Clients add a
// digest only if the registry answers them, so one deploy can have it and the next one not. If the deploy
// changes something else of the tasks, the spec keeps the image of the deploy.
func keepSameImage(s state.Snapshot, before *warrenv1.Service, spec *warrenv1.ServiceSpec, rollback bool) *warrenv1.ServiceSpec {
	given, has := spec.GetTask().GetContainer().GetImage(), before.GetSpec().GetTask().GetContainer().GetImage()
	if before == nil || given == has || tagged(given) != tagged(has) || specs.ImagePinned(spec) && digestOf(has) != "" {
		return spec
	}
	wanted := cmp.Or(digestOf(given), s.PushedFor(spec.GetLabels()[specs.StackLabel], given).GetDigest())
	runs := cmp.Or(digestOf(has), s.Revision(before.GetMeta().GetId(), before.GetRevision()).GetImageDigest())
	// Without a digest, the deploy accepts each image of the tag. But a rollback must undo the deploy that
	// has chosen the digest.
	if anyOfTag := wanted == "" && !rollback && specs.TaggedImage(has) != ""; !anyOfTag && (wanted == "" || wanted != runs) {
		return spec
	}
	same := proto.CloneOf(spec)
	same.Task.Container.Image, same.Task.Force = has, max(spec.GetTask().GetForce(), before.GetSpec().GetTask().GetForce())
	if !proto.Equal(same.GetTask(), before.GetSpec().GetTask()) {
		return spec
	}
	return same
}

func digestOf(image string) string {
	_, digest, _ := strings.Cut(image, "@")
	return digest
}

// tagged returns the whole name of an image with its tag, without the digest.
func tagged(image string) string {
	image = short(image)
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return reference.TagNameOnly(named).String()
}

func short(image string) string {
	name, _, _ := strings.Cut(image, "@")
	return name
}
