package imagebuild

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/ctl/images/localimage"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/texts"
)

// Programs are the programs that can build images, in the order in which Find tries them.
var Programs = []string{"docker", "podman", "buildah"}

// ErrNoBuilder means that no program on this machine can build images.
var ErrNoBuilder = errors.New("no program on this machine can build images: install docker, podman or buildah")

// Builder is a program that builds images.
type Builder struct {
	program string
	// Store is the store of localimage that contains the built images.
	Store string
}

// Find returns the given program, or the first one that works if the name is empty.
func Find(ctx context.Context, program string) (*Builder, error) {
	if program != "" {
		return newBuilder(ctx, program)
	}
	var broken []error
	for _, program := range Programs {
		b, err := newBuilder(ctx, program)
		if err == nil || ctx.Err() != nil {
			return b, err
		}
		if !errors.Is(err, exec.ErrNotFound) {
			broken = append(broken, err)
		}
	}
	if broken != nil {
		return nil, errors.Join(broken...)
	}
	return nil, ErrNoBuilder
}

func newBuilder(ctx context.Context, program string) (*Builder, error) {
	b := &Builder{program: program, Store: localimage.Podman}
	command := []string{program, "version"} // it also asks the engine, if the program needs one
	if program == "docker" {
		b.Store, command = localimage.Docker, append(command, "--format", "{{.Server.Platform.Name}}")
	}
	var said strings.Builder
	check := exec.CommandContext(ctx, command[0], command[1:]...)
	check.Stdout, check.Stderr = &said, &said
	err := check.Run()
	text := strings.TrimSpace(texts.Clean(said.String(), false))
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, exec.ErrNotFound):
		return nil, fmt.Errorf("the program %s is missing on this machine: %w", program, exec.ErrNotFound)
	case err != nil:
		return nil, fmt.Errorf("%s cannot build images: %s", program, text[strings.LastIndexByte(text, '\n')+1:])
	case program == "docker" && text == "Warren":
		return nil, errors.New("docker cannot build images: it is connected to a Warren cluster: run `docker context use default`")
	}
	return b, nil
}

// Build builds an image for the given platforms, and returns it. Without platforms, it builds for that of the
// builder.
func (b *Builder) Build(ctx context.Context, image *compose.Build, platforms []string, output io.Writer) (*localimage.Source, error) {
	if len(platforms) < 2 {
		return b.build(ctx, image, image.Image, strings.Join(platforms, ""), output)
	}
	// Not every store can keep an image for several platforms under one name.
	var parts []*localimage.Source
	for _, platform := range platforms {
		name := image.Image
		if !strings.Contains(name[strings.LastIndexByte(name, '/')+1:], ":") {
			name += ":latest"
		}
		part, err := b.build(ctx, image, name+"-"+strings.ReplaceAll(platform, "/", "-"), platform, output)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return localimage.Join(parts...), nil
}

// build builds an image for one platform under a name, and returns it.
func (b *Builder) build(ctx context.Context, image *compose.Build, name, platform string, output io.Writer) (*localimage.Source, error) {
	command := exec.CommandContext(ctx, b.program, b.arguments(image, name, platform)...)
	command.Stdout, command.Stderr = output, output
	command.Stdin = strings.NewReader(image.Config.DockerfileInline)
	// Attestations contain the time of the build. With them, each build of an unchanged image would have
	// another digest.
	command.Env = append(os.Environ(), "BUILDX_NO_DEFAULT_ATTESTATIONS=1")
	if err := command.Run(); err != nil {
		return nil, errors.Join(ctx.Err(), fmt.Errorf("build %s: %s failed: %w", image.Image, b.program, err))
	}
	return localimage.Find(ctx, name, b.Store)
}

// arguments returns the arguments of the program. The three programs have almost the same flags.
func (b *Builder) arguments(image *compose.Build, name, platform string) []string {
	c, docker := image.Config, b.program == "docker"
	args := []string{"build", "--tag", name}
	add := func(flag string, values ...string) {
		for _, value := range values {
			if value != "" {
				args = append(args, flag, value)
			}
		}
	}
	add("--tag", c.Tags...)
	switch {
	case c.DockerfileInline != "":
		add("--file", "-")
	default:
		add("--file", c.Dockerfile)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Args)) {
		if value := c.Args[name]; value != nil {
			name += "=" + *value
		}
		add("--build-arg", name)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Labels)) {
		add("--label", name+"="+c.Labels[name])
	}
	for _, name := range slices.Sorted(maps.Keys(c.AdditionalContexts)) {
		add("--build-context", name+"="+c.AdditionalContexts[name])
	}
	for _, key := range c.SSH {
		if key.Path != "" {
			key.ID += "=" + key.Path
		}
		add("--ssh", key.ID)
	}
	add("--secret", image.Secrets...)
	add("--cache-from", c.CacheFrom...)
	add("--cache-to", c.CacheTo...)
	add("--add-host", c.ExtraHosts.AsList(":")...)
	add("--network", c.Network)
	add("--target", c.Target)
	add("--platform", platform)
	if c.Isolation != "default" {
		add("--isolation", c.Isolation)
	}
	if c.ShmSize > 0 {
		add("--shm-size", strconv.FormatInt(int64(c.ShmSize), 10))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Ulimits)) {
		add("--ulimit", name+"="+limits(c.Ulimits[name]))
	}
	if c.Pull {
		args = append(args, "--pull")
	}
	if docker {
		add("--allow", c.Entitlements...)
		add("--no-cache-filter", c.NoCacheFilter...)
		add("--provenance", c.Provenance)
		add("--sbom", c.SBOM)
		if c.Privileged {
			add("--allow", "security.insecure")
		}
	} else {
		add("--format", "docker")       // the default format drops HEALTHCHECK and SHELL
		args = append(args, "--layers") // otherwise, buildah builds unchanged layers again
		if c.Privileged {
			add("--cap-add", "all")
		}
	}
	if c.NoCache || len(c.NoCacheFilter) > 0 && !docker {
		args = append(args, "--no-cache")
	}
	return append(args, c.Context)
}

func limits(u *types.UlimitsConfig) string {
	if u.Single != 0 {
		return strconv.Itoa(u.Single)
	}
	return fmt.Sprintf("%d:%d", u.Soft, u.Hard)
}
