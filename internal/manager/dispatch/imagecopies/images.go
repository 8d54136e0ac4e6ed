package imagecopies

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Image is an image that the cluster must keep.
type Image struct {
	// Name is the full name with the digest. Digest is only the digest.
	Name, Digest string
	// Whole is set if each copy must have all blobs, because no registry has them. Otherwise a copy has
	// those for the platform of its node.
	Whole bool
	// Pushed is set if the nodes may have the only copies of the image: it is a pushed image, or it may have
	// been one until a user pushed another image under its name.
	Pushed bool
	// Deploying is set while a deploy brings the image to the nodes that will run it. Further copies would
	// delay these transfers, and are often unnecessary afterwards.
	Deploying bool
	// Admits reports whether a node may have a copy.
	Admits func(*warrenv1.Node) bool
	// Runs reports whether a task that runs on a node, or will run there, uses the image. It may be nil.
	Runs func(node string) bool
	// Standby contains the ids of nodes that keep the image in any case: see standbyNodes.
	Standby []string
}

// postponed reports whether the image is copied to further nodes only after the deploy. A pushed
// image is copied at once, because no registry has it.
func (i Image) postponed() bool { return i.Deploying && !i.Pushed }

// OfServices returns the images of the current and of the previous revision of each service. A
// rollback needs the previous one. Images without a known digest are missing.
func OfServices(s state.Snapshot) (images []Image) {
	standby := standbyNodes(s)
	for service := range s.Services() {
		if service.GetRemoving() || specs.IsJob(service.GetSpec()) && specs.JobEnded(service) {
			continue
		}
		for _, image := range ofService(s, service) {
			image.Standby = standby[service.GetMeta().GetId()]
			images = append(images, image)
		}
	}
	return images
}

// Pushed returns the images that users have pushed to the cluster, also those that nodes cannot run, such
// as signatures and Helm charts.
func Pushed(s state.Snapshot) (images []Image) {
	for image := range s.Images() {
		images = append(images, whole(image.GetMeta().GetId()+"@"+image.GetDigest()))
	}
	return images
}

// OfFiles returns the images that contain the large files of stacks.
func OfFiles(s state.Snapshot) (images []Image) {
	for image := range s.FilesImages() {
		images = append(images, whole(specs.FilesRepository(image.GetStack())+"@"+image.GetDigest()))
	}
	return images
}

// OfSchedules returns the pushed images that schedules name by their digests. A schedule keeps its digest
// when a user pushes another image under the same name.
func OfSchedules(s state.Snapshot) (images []Image) {
	for schedule := range s.Schedules() {
		for _, name := range specs.Images(schedule.GetSpec().GetJob().GetTask()) {
			if strings.Contains(name, "@") && mayBePushed(s, name) {
				images = append(images, whole(name))
			}
		}
	}
	return images
}

// whole returns an image that no registry has, and that any node can keep. The name contains the digest.
func whole(name string) Image {
	_, digest, _ := strings.Cut(name, "@")
	return Image{Name: name, Digest: digest, Whole: true, Pushed: true, Admits: func(*warrenv1.Node) bool { return true }}
}

// mayBePushed reports whether users have pushed images with this name, or with other tags of it.
func mayBePushed(s state.Snapshot, name string) bool {
	if !s.HasImages() {
		return false
	}
	for range s.ImagesIn(specs.ImageRepository(name)) {
		return true
	}
	return s.PushedAs(name) != nil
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
			Deploying: number == service.GetRevision() && (rolloutpolicy.Changing(service) || specs.AwaitsDependencies(service)),
			Admits:    func(n *warrenv1.Node) bool { return rules.Admits(n) && rules.OnPlatform(n) },
			Runs: func(node string) bool {
				for t := range s.TasksByNode(node) {
					if t.GetServiceId() == id && t.GetRevision() == number && t.GetStatus().GetState() < warrenv1.TaskState_TASK_STATE_STOPPING {
						return true
					}
				}
				return false
			},
		}
		for _, image.Name = range specs.RevisionImages(revision) {
			image.Pushed = mayBePushed(s, image.Name)
			_, image.Digest, _ = strings.Cut(image.Name, "@")
			if image.Digest != "" && !slices.ContainsFunc(images, func(other Image) bool { return other.Digest == image.Digest }) {
				images = append(images, image)
			}
		}
	}
	return images
}
