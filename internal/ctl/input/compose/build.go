package compose

import (
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// Build is an image that a service needs, and that must be built.
type Build struct {
	Position
	// Image is the name of the image. If the file gives none, it is STACK/SERVICE.
	Image string
	// Config contains the keys below build. Paths are absolute, and variables are replaced. If
	// AdditionalContexts refers to the image of another service, the value is docker-image://IMAGE.
	Config *types.BuildConfig
	// Platform is the only platform on which the service runs, such as linux/arm64; empty if the file
	// names none.
	Platform string
	// Secrets contains the values of the flag --secret of builders.
	Secrets []string

	needs []string // images
}

// build adds the image of the service to the images that must be built.
func (s *serviceConverter) build() {
	c := s.from
	if c.Build == nil || !s.options.Build {
		return
	}
	if c.Image == "" {
		c.Image = s.builtImage(s.key)
	}
	config := *c.Build
	b := Build{Position: s.at.near("build"), Image: c.Image, Config: &config, Platform: c.Platform}
	config.Args = maps.Clone(config.Args).Resolve(s.variables.Resolve)
	config.AdditionalContexts = maps.Clone(config.AdditionalContexts)
	for name, context := range config.AdditionalContexts {
		if service, ok := strings.CutPrefix(context, types.ServicePrefix); ok {
			other, known := s.stack.project.Services[service]
			if !known || other.Build == nil {
				s.wrong(s.at.near("build", "additional_contexts", name), "the file has no service %s with the key build", service)
				continue
			}
			image := other.Image
			if image == "" {
				image = s.builtImage(service)
			}
			b.needs = append(b.needs, image)
			config.AdditionalContexts[name] = "docker-image://" + image
		}
	}
	for _, secret := range config.Secrets {
		id := secret.Target
		if id == "" {
			id = secret.Source
		}
		switch from := s.stack.project.Secrets[secret.Source]; {
		case from.File != "":
			b.Secrets = append(b.Secrets, "id="+id+",src="+from.File)
		case from.Environment != "":
			b.Secrets = append(b.Secrets, "id="+id+",env="+from.Environment)
		default:
			s.wrong(s.at.near("build", "secrets"), "a build can use only secrets with the key file or environment, not %s", secret.Source)
		}
	}
	// The path of a Dockerfile is relative to the context.
	if local := filepath.IsAbs(config.Context); local && config.DockerfileInline == "" && !filepath.IsAbs(config.Dockerfile) {
		config.Dockerfile = filepath.Join(config.Context, config.Dockerfile)
	}
	for _, other := range s.stack.Builds {
		if other.Image != b.Image {
			continue
		}
		if !reflect.DeepEqual(other.Config, b.Config) {
			s.wrong(b.Position, "the service in line %d builds the same image %s in another way: give each of them its own name in image", other.Line, b.Image)
		}
		return
	}
	s.stack.Builds = append(s.stack.Builds, b)
}

// buildSecrets returns the secrets that only builds use. They never leave the user's machine.
func buildSecrets(project *types.Project) map[string]bool {
	only := map[string]bool{}
	for _, service := range project.Services {
		if service.Build != nil {
			for _, secret := range service.Build.Secrets {
				only[secret.Source] = true
			}
		}
	}
	for _, service := range project.Services {
		for _, container := range containers(service) {
			for _, secret := range container.Secrets {
				delete(only, secret.Source)
			}
		}
	}
	return only
}

// builtImage returns the name of an image for which the file has no name.
func (c *converter) builtImage(service string) string {
	return strings.ToLower(c.stack.Name + "/" + service)
}

// orderBuilds sorts the images so that each one comes after those that it needs.
func (c *converter) orderBuilds() {
	left, ordered := c.stack.Builds, []Build(nil)
	for len(left) > 0 {
		i := slices.IndexFunc(left, func(b Build) bool {
			return !slices.ContainsFunc(left, func(other Build) bool { return slices.Contains(b.needs, other.Image) })
		})
		if i < 0 {
			c.problem(left[0].Position, "the image %s needs itself, through additional_contexts", left[0].Image)
			return
		}
		ordered, left = append(ordered, left[i]), slices.Delete(slices.Clone(left), i, i+1)
	}
	c.stack.Builds = ordered
}
