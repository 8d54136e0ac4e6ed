package deploycmd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/accesscmd"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// imageFlags contains the flags that decide when a tag is resolved to a digest. A struct that embeds
// imageFlags sets the default with the tag set:"resolve=WHEN".
type imageFlags struct {
	ResolveImage   string `enum:"always,changed,never" default:"${resolve}" env:"WARREN_RESOLVE_IMAGE" help:"When to pin the image tag to its current digest. All tasks then run the same image. Values: always, changed (only if you change the image) or never (default ${default})." placeholder:"WHEN"`
	NoResolveImage bool   `help:"The same as --resolve-image never."`
	// Docker sends the login together with the service. Warren stores the login for the whole
	// cluster.
	WithRegistryAuth bool `help:"Store your registry login (docker login) in the cluster. All nodes can then pull the private image."`

	resolved    map[string]registryclient.Image // by tag; empty if the tag could not be resolved
	built       map[string]registryclient.Image // images that the command builds; without a digest until they are built
	storedLogin string                          // the registry whose login was stored
	stack       string                          // the stack of the services that use the images, if there is one
}

// shareLogin stores the user's login for an image's registry in the cluster, if the user has
// requested this.
func (f *imageFlags) shareLogin(ctx context.Context, s *command.Session, image string) error {
	name := specs.ImageRegistry(image)
	if !f.WithRegistryAuth || name == f.storedLogin { // an update is repeated if it conflicts with another one
		return nil
	}
	login, err := registryclient.StoredLogin(ctx, name)
	if err != nil {
		return err
	}
	if login == nil {
		s.Warn("--with-registry-auth has no effect: `docker login` has stored no login for " + name + " on this machine; use `warrenctl registry login " + name + "`")
		return nil
	}
	if err := accesscmd.StoreLogin(ctx, s, name, login); err != nil {
		return err
	}
	f.storedLogin = name
	s.Err.Printf("Your login for %s is now stored in the cluster: all nodes pull images with it, also for other services. `warrenctl registry logout %s` removes it.", name, name)
	return nil
}

// deniedNote returns what a user should know if the registry does not let the user read an image.
// The nodes may still pull the image with the cluster's login.
func deniedNote(ctx context.Context, s *command.Session, image string) string {
	name := specs.ImageRegistry(image)
	if _, err := s.Secrets.GetSecret(ctx, &warrenv1.GetSecretRequest{Kind: accesscmd.LoginKind, Name: name}); err == nil {
		return "you have no login that can read it, but the cluster has a login for " + name
	}
	return name + ": " + registryclient.ErrDenied.Error() + "; if it is private, run `warrenctl registry login " + name + "`"
}

// setImage writes the image to a service's spec, together with the platforms for which the image
// exists.
func setImage(spec *warrenv1.ServiceSpec, image registryclient.Image) {
	spec.Task.Container.Image = image.Name
	if spec.Placement == nil && len(image.Platforms) > 0 {
		spec.Placement = &warrenv1.Placement{}
	}
	if spec.Placement != nil {
		spec.Placement.ImagePlatforms = image.Platforms
	}
}

// resolve returns the image with the current digest of its tag. If the digest is not known, it
// prints a note unless quiet is set, and returns the image unchanged.
func (f *imageFlags) resolve(ctx context.Context, s *command.Session, image string, quiet bool) (with registryclient.Image, known bool) {
	chooseImages(s, image)
	if built, ok := f.built[image]; ok {
		return built, built.Digest != ""
	}
	unresolved := registryclient.Image{Name: image}
	if f.NoResolveImage || f.ResolveImage == "never" {
		return unresolved, false
	}
	f.lookUp(ctx, s, []string{image}, quiet)
	if with = f.resolved[image]; with.Name == "" {
		return unresolved, false
	}
	return with, true
}

// lookups is the maximum number of images that are looked up in the registries at the same time.
const lookups = 32

// lookUp asks the registries for the digests of images, unless it has already asked for them. It
// prints a note about the images whose digest is not known, unless quiet is set. It warns of
// digests that do not belong to their tags.
func (f *imageFlags) lookUp(ctx context.Context, s *command.Session, images []string, quiet bool) {
	if f.resolved == nil {
		f.resolved = map[string]registryclient.Image{}
	}
	images = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(images))), func(image string) bool {
		_, asked := f.resolved[image] // lookUp is called again if an update conflicts with another one
		return asked
	})
	found, failed := make([]registryclient.Image, len(images)), make([]error, len(images))
	warnings := make([]string, len(images))
	var all errgroup.Group
	all.SetLimit(lookups)
	for i, image := range images {
		all.Go(func() error {
			found[i], failed[i] = resolveImage(ctx, s, image, f.stack)
			return nil
		})
		all.Go(func() error {
			warnings[i] = digestWarning(ctx, s, image, f.stack)
			return nil
		})
	}
	_ = all.Wait() // the errors are in failed
	s.Warn(slices.DeleteFunc(warnings, func(w string) bool { return w == "" })...)
	var reasons []string
	unknown := map[string][]string{} // the images without a digest, by the reason
	for i, image := range images {
		f.resolved[image] = found[i]
		if failed[i] == nil || quiet {
			continue
		}
		const unresolved = ": all nodes run the image that the first node finds for the tag"
		why := output.OneLine(failed[i].Error())
		switch {
		case errors.Is(failed[i], registryclient.ErrNotFound):
			why += ": correct the name or the tag, or push the image"
		case errors.Is(failed[i], registryclient.ErrDenied):
			why = deniedNote(ctx, s, image) + unresolved
		default:
			why += unresolved
		}
		if unknown[why] == nil {
			reasons = append(reasons, why)
		}
		unknown[why] = append(unknown[why], image)
	}
	for _, why := range reasons {
		s.Err.Printf("%s %s: %s", s.Err.Paint(output.Warning, "note:"), strings.Join(unknown[why], ", "), why)
	}
}

// resolveImage returns the pushed image with this name. If there is none, it asks the image's registry, with
// the user's own login. If the registry does not answer, or the user has no login, the managers ask it: they
// may reach it, and the cluster may have a login. The parameter `stack` is the stack of the service that uses
// the image, or empty.
func resolveImage(ctx context.Context, s *command.Session, image, stack string) (registryclient.Image, error) {
	if pushed, ok := resolvePushed(ctx, s, image, stack); ok {
		return pushed, nil
	}
	found, failed := registryclient.Resolve(ctx, image, registryclient.DockerLogins)
	if failed == nil || errors.Is(failed, registryclient.ErrNotFound) {
		return found, failed
	}
	res, err := s.Images.ResolveImage(ctx, &warrenv1.ResolveImageRequest{Image: image})
	if err != nil {
		return found, failed
	}
	return registryclient.Image{Name: res.GetImage(), Platforms: res.GetPlatforms()}, nil
}

// resolvePushed is like resolveImage, but reports false unless the image was pushed to the cluster.
func resolvePushed(ctx context.Context, s *command.Session, image, stack string) (registryclient.Image, bool) {
	if s.Client != nil && specs.TaggedImage(image) != "" && !strings.Contains(image, "@") {
		if pushed, err := s.Images.GetImage(ctx, &warrenv1.GetImageRequest{Name: image}); err == nil {
			found := pushed.GetEntry().GetImage()
			if found.GetStack() != "" && found.GetStack() != stack { // only that stack uses it
				return registryclient.Image{Name: image}, true
			}
			with := registryclient.Image{Name: specs.WithDigest(image, found.GetDigest()), Platforms: found.GetPlatforms()}
			for _, blob := range found.GetBlobs() {
				with.Parts = append(with.Parts, blob.GetDigest())
			}
			return with, true
		}
	}
	return registryclient.Image{}, false
}

// updated returns the image that a service has after an update. The parameter `given` is the image
// that the user gave in the flags, or nil. The parameter `current` is the image that the service
// has now.
func (f *imageFlags) updated(ctx context.Context, s *command.Session, given *string, current string, quiet bool) registryclient.Image {
	was := registryclient.Image{Name: current}
	if given == nil {
		if f.ResolveImage != "always" || f.NoResolveImage {
			return was
		}
		with, known := f.resolve(ctx, s, view.Image(current), quiet)
		if !known {
			return was
		}
		return with
	}
	with, known := f.resolve(ctx, s, *given, quiet)
	if !known && hasTag(current, *given) && f.ResolveImage != "never" && !f.NoResolveImage {
		return was // keep the digest that the same tag had before
	}
	return with
}

// hasTag reports whether the image of a service, which may contain a digest, is the one that the user
// names. A missing tag means latest.
func hasTag(has, named string) bool {
	tagged := view.Image(has)
	return tagged == named || tagged == named+":latest"
}
