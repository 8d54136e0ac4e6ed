package imagecopies

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/placement"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Image is an image that the cluster must keep.
type Image struct {
	// Name is the full name with the digest. Digest is only the digest.
	Name, Digest string
	// Whole is set if each copy must have all blobs, because no registry has them. Otherwise a copy has
	// those for the platform of its node.
	Whole bool
	// Admits reports whether a node may have a copy.
	Admits func(*warrenv1.Node) bool
	// Runs reports whether a task that runs on a node, or will run there, uses the image. It may be nil.
	Runs func(node string) bool
}

// OfServices returns the images of the current and of the previous revision of each service. A
// rollback needs the previous one. Images without a known digest are missing.
func OfServices(s state.Snapshot) (images []Image) {
	for service := range s.Services() {
		if service.GetRemoving() || specs.IsJob(service.GetSpec()) && specs.JobEnded(service) {
			continue
		}
		images = append(images, ofService(s, service)...)
	}
	return images
}

// Pushed returns the images that users have pushed to the cluster, also those that nodes cannot run, such
// as signatures and Helm charts.
func Pushed(s state.Snapshot) (images []Image) {
	for image := range s.Images() {
		images = append(images, Image{
			Name: image.GetMeta().GetId() + "@" + image.GetDigest(), Digest: image.GetDigest(), Whole: true,
			Admits: func(*warrenv1.Node) bool { return true },
		})
	}
	return images
}

func ofService(s state.Snapshot, service *warrenv1.Service) (images []Image) {
	id := service.GetMeta().GetId()
	allowed, err := placement.Compile(service.GetSpec().GetPlacement())
	if err != nil {
		return nil // such a service has no tasks
	}
	for _, number := range []uint64{service.GetRevision(), service.GetPreviousRevision()} {
		revision := s.Revision(id, number)
		rules := allowed.ForImage(revision.GetImagePlatforms())
		image := Image{
			Admits: func(n *warrenv1.Node) bool { return rules.Admits(n) && rules.OnPlatform(n) },
			Runs: func(node string) bool {
				for t := range s.TasksByNode(node) {
					if t.GetServiceId() == id && t.GetRevision() == number && t.GetStatus().GetState() < warrenv1.TaskState_TASK_STATE_STOPPING {
						return true
					}
				}
				return false
			},
		}
		for _, image.Name = range imagesOf(revision) {
			_, image.Digest, _ = strings.Cut(image.Name, "@")
			if image.Digest != "" && !slices.ContainsFunc(images, func(other Image) bool { return other.Digest == image.Digest }) {
				images = append(images, image)
			}
		}
	}
	return images
}

// pinned returns the name of a revision's image, with its digest if this is known.
func pinned(revision *warrenv1.Revision) string {
	name, digest := revision.GetTask().GetContainer().GetImage(), revision.GetImageDigest()
	if digest == "" || strings.Contains(name, "@") {
		return name
	}
	return name + "@" + digest
}
