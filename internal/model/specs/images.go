package specs

import (
	"cmp"
	"strings"

	"github.com/distribution/reference"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ImageRepository returns the full name of an image without its tag and digest, such as
// docker.io/library/nginx for nginx:1.27. It returns an empty string if the name is invalid.
func ImageRepository(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return reference.TrimNamed(named).Name()
}

// TaggedImage returns the full name of an image with its tag, such as docker.io/library/nginx:latest for
// nginx. It returns an empty string if the name is invalid, or has no tag but a digest.
func TaggedImage(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	_, hasDigest := named.(reference.Digested)
	tagged, hasTag := reference.TagNameOnly(named).(reference.Tagged)
	if !hasTag || hasDigest && !strings.Contains(image, ":"+tagged.Tag()+"@") {
		return ""
	}
	return reference.TrimNamed(named).Name() + ":" + tagged.Tag()
}

// WithDigest adds the tag latest to the name of an image if it has no tag, and a digest:
// nginx:latest@sha256:… for nginx.
func WithDigest(image, digest string) string {
	full := TaggedImage(image)
	if tag := full[strings.LastIndexByte(full, ':')+1:]; !strings.HasSuffix(image, ":"+tag) {
		image += ":" + tag
	}
	return image + "@" + digest
}

// RevisionImages returns the images that a task of a revision pulls, with their digests if these are
// known. The first one is the image of the program, and the others are those of its steps.
func RevisionImages(r *warrenv1.Revision) []string {
	image := r.GetTask().GetContainer().GetImage()
	if r.GetImageDigest() != "" && !strings.Contains(image, "@") {
		image += "@" + r.GetImageDigest()
	}
	return append([]string{image}, StepImages(r)...)
}

const (
	// defaultImageSpace is the default of ClusterSpec.image_space_bytes.
	defaultImageSpace = 50 << 30
	// defaultStackShare is the part of the image space that a stack without a quota gets, as a divisor.
	defaultStackShare = 4
)

// ImageSpace returns the limit for the total size of all pushed images.
func ImageSpace(cluster *warrenv1.ClusterSpec) uint64 {
	return cmp.Or(cluster.GetImageSpaceBytes(), defaultImageSpace)
}

// StackImageSpace returns the limit for the total size of the images that users of a stack push.
func StackImageSpace(cluster *warrenv1.ClusterSpec, stack string) uint64 {
	return cmp.Or(cluster.GetStackQuotas()[stack].GetImageSpaceBytes(), ImageSpace(cluster)/defaultStackShare)
}
