package images

import (
	"context"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
)

// Images that tasks request by digest are stored with the name REPOSITORY@DIGEST. In addition, the
// node remembers what their tags mean: it stores the image of a tag also with the name
// REPOSITORY:TAG. So the node can start a task that names only the tag, even if no registry
// answers.
//
// Only the registry says what a tag means. Any user can write any digest behind any tag, and would
// otherwise choose the image of other users' tasks. The tags of pushed images are not stored at all:
// the managers resolve them, because only they know which stack may use an image.

// tagTime limits how long a registry may take to report the digest of a tag, if the node has an
// image with this tag.
const tagTime = 5 * time.Second

// tagOf returns the name REPOSITORY:TAG of an image that is requested by tag and digest. It returns
// an empty string for all other images.
func tagOf(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	tagged, hasTag := named.(reference.Tagged)
	if _, hasDigest := named.(reference.Digested); !hasTag || !hasDigest {
		return ""
	}
	return reference.TrimNamed(named).String() + ":" + tagged.Tag()
}

// isUnconfirmed reports whether a name is a tag that an agent has stored without an answer of the
// registry. Older versions did this.
func isUnconfirmed(image images.Image) bool {
	return !strings.Contains(image.Name, "@") && image.Labels[labelPulled] != "" && image.Labels[labelConfirmed] == ""
}

// confirmTag stores an image that was pulled by its digest also with the name `tag`, if the registry
// has this image under the tag. Tasks do not wait for the answer. The tag may be empty.
func (s *Store) confirmTag(tag string, image images.Image) {
	named, err := reference.ParseNormalizedNamed(tag)
	if err != nil {
		return
	}
	s.confirming.Go(func() {
		if found, err := s.lookUpTag(s.open, named); err == nil && found == image.Target.Digest {
			s.noteTag(s.open, tag, image.Name)
		}
	})
}

// noteTag stores the image with the name `pinned` also with the name `tag`, after the registry has
// confirmed this. The image can be used without the tag, so noteTag only logs an error.
func (s *Store) noteTag(ctx context.Context, tag, pinned string) {
	err := s.client.Do(ctx, func(ctx context.Context) error { return s.storeTag(ctx, tag, pinned) })
	if err != nil && !errdefs.IsNotFound(err) && ctx.Err() == nil {
		s.logger.Warn("cannot store the tag of an image", "tag", tag, "image", pinned, "error", err)
	}
}

func (s *Store) storeTag(ctx context.Context, tag, pinned string) error {
	store := s.client.ImageService()
	image, err := store.Get(ctx, pinned)
	if err != nil {
		return err
	}
	tagged := images.Image{Name: tag, Target: image.Target, Labels: map[string]string{labelPulled: "true", labelConfirmed: "true"}}
	if _, err = store.Create(ctx, tagged); !errdefs.IsAlreadyExists(err) {
		return err
	}
	before, err := store.Get(ctx, tag)
	if err != nil || before.Labels[labelPulled] == "" {
		return err // do not change a name that a user has given to an image on this node
	}
	// Existing tasks may need the earlier image again, so it keeps a name.
	repository, _, _ := strings.Cut(pinned, "@")
	earlier := images.Image{Name: repository + "@" + before.Target.Digest.String(), Target: before.Target, Labels: before.Labels}
	if _, err := store.Create(ctx, earlier); err != nil && !errdefs.IsAlreadyExists(err) {
		return err
	}
	_, err = store.Update(ctx, tagged)
	return err
}

// lookUpTag asks the registry for the digest of a tag.
func (s *Store) lookUpTag(ctx context.Context, tag reference.Named) (digest.Digest, error) {
	ctx, cancel := context.WithTimeout(s.client.Context(ctx), tagTime)
	defer cancel()
	ctx, transfer := s.registries.Begin(ctx, s.client.ContentStore(), nil, func(string) {})
	defer transfer.End()
	_, found, err := transfer.Registry(ctx).Resolve(ctx, tag.String())
	for accessRefused(err) && transfer.NextLogin(ctx, reference.Domain(tag)) {
		_, found, err = transfer.Registry(ctx).Resolve(ctx, tag.String())
	}
	return found.Digest, err
}

// moved returns the name REPOSITORY@DIGEST of the registry's image for a tag, if it differs from the
// node's image. It returns an empty string if the node must use its own image, because the registry
// has the same image, does not answer, or refuses access.
func (s *Store) moved(ctx context.Context, tag reference.Named, has digest.Digest) string {
	found, err := s.lookUpTag(ctx, tag)
	if err != nil {
		s.logger.Info("the registry does not report what a tag means; using the node's own image", "image", tag.String(), "digest", has, "error", withoutQueryError{err})
		return ""
	}
	if found == has {
		return ""
	}
	return tag.Name() + "@" + found.String()
}
