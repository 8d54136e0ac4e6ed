package localimage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cuemby/warren/internal/texts"
)

// inspected is an image in the output of `docker image inspect` and `podman image inspect`.
type inspected struct {
	ID       string `json:"Id"`
	RepoTags []string
	Created  time.Time
	Size     int64
	// ManifestType is set only by Podman.
	ManifestType types.MediaType
}

func findDocker(ctx context.Context, name string) (*Source, error) {
	if _, err := exec.LookPath("docker"); err != nil {
		return nil, errAbsent
	}
	// A cluster describes the images of its tasks, but cannot save them. findInEngine reports errors.
	if server, _ := output(ctx, "docker", "version", "--format", "{{.Server.Platform.Name}}"); string(bytes.TrimSpace(server)) == "Warren" {
		return nil, errors.New("docker is connected to a Warren cluster: unset DOCKER_HOST, or run `docker context use default`")
	}
	return findInEngine(ctx, name, Docker, "docker")
}

func findPodman(ctx context.Context, name string) (*Source, error) {
	if _, err := exec.LookPath("podman"); err == nil {
		return findInEngine(ctx, name, Podman, "podman")
	}
	if _, err := exec.LookPath("buildah"); err == nil { // it has the same images
		return findBuildah(ctx, name)
	}
	return nil, errAbsent
}

// findInEngine uses the command of Docker or Podman, because it knows how to reach the engine: through a
// socket, SSH, or in a virtual machine.
func findInEngine(ctx context.Context, name, store, command string) (*Source, error) {
	text, err := output(ctx, command, "image", "inspect", name)
	if err != nil {
		return nil, err
	}
	var all []inspected
	if err := json.Unmarshal(text, &all); err != nil || len(all) == 0 {
		return nil, errors.Join(fmt.Errorf("%s describes the image %s in an unknown form", command, name), err)
	}
	found := &Source{Store: store, Name: name, Created: all[0].Created, Size: all[0].Size}
	id := all[0].ID
	if !strings.Contains(id, ":") { // Podman
		id = "sha256:" + id
	}
	if found.ID, err = v1.NewHash(id); err != nil {
		return nil, fmt.Errorf("%s: %w", command, err)
	}
	for _, tag := range all[0].RepoTags {
		if sameName(tag, name) {
			found.Name = tag
		}
	}
	save := []string{command, "image", "save", found.Name}
	// Podman must save an image in the format that it has. A conversion drops what the other format does not
	// define, such as HEALTHCHECK, and its default format, that of Docker, does not support zstd.
	if store == Podman && all[0].ManifestType == types.OCIManifestSchema1 {
		save = []string{command, "image", "save", "--quiet", "--format", "oci-archive", "--uncompressed", found.Name}
	}
	found.read = saved(found.Name, save...)
	return found, nil
}

func findBuildah(ctx context.Context, name string) (*Source, error) {
	text, err := output(ctx, "buildah", "inspect", "--type", "image", name)
	if err != nil {
		return nil, err
	}
	var image struct {
		FromImage, FromImageID string
		Manifest, Config       string
		OCIv1                  struct{ Created time.Time }
	}
	if err := json.Unmarshal(text, &image); err != nil {
		return nil, fmt.Errorf("buildah describes the image %s in an unknown form: %w", name, err)
	}
	id, err := v1.NewHash("sha256:" + image.FromImageID)
	if err != nil {
		return nil, fmt.Errorf("buildah: %w", err)
	}
	found := &Source{
		Store: Podman, Name: image.FromImage, ID: id, Created: image.OCIv1.Created,
		read: saved(image.FromImage, "buildah", "push", "--quiet", image.FromImage, "docker-archive:/dev/stdout"),
	}
	// The conversion to Docker's format would drop the health check that BuildKit puts into OCI images.
	m, err := v1.ParseManifest(strings.NewReader(image.Manifest))
	if err == nil && m.Config.MediaType == types.OCIConfigJSON && strings.Contains(image.Config, `"Healthcheck"`) {
		found.read = func(ctx context.Context, s *scratch, _ Cluster, _ func(int64)) (files, error) {
			return s.fromBuildah(ctx, image.FromImage)
		}
	}
	return found, nil
}

// fromBuildah reads an image in the OCI format, which buildah cannot write to a pipe.
func (s *scratch) fromBuildah(ctx context.Context, name string) (files, error) {
	dir, err := os.MkdirTemp("", "warrenctl-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) // the archive stays open
	archive := filepath.Join(dir, "image.tar")
	if _, err := output(ctx, "buildah", "push", "--quiet", "--disable-compression", name, "oci-archive:"+archive); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return s.openFile(ctx, archive, nil)
}

// saved returns a function that reads the output of a command that writes an archive.
func saved(name string, command ...string) func(context.Context, *scratch, Cluster, func(int64)) (files, error) {
	return func(ctx context.Context, s *scratch, cluster Cluster, progress func(int64)) (files, error) {
		archive, err := start(ctx, command...)
		if err != nil {
			return nil, err
		}
		all, err := s.streamed(ctx, archive, cluster, progress)
		if err == nil {
			_, err = io.Copy(io.Discard, archive) // the padding at the end
		}
		if ended := archive.Close(); ended != nil { // it is the cause of other errors
			err = ended
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		return all, nil
	}
}

// complaint is the beginning of what a program writes to its standard error.
type complaint struct{ bytes.Buffer }

// maxComplaint is large enough for the reason of a failure.
const maxComplaint = 4 << 10

// Write implements io.Writer.
func (c *complaint) Write(b []byte) (int, error) {
	_, _ = c.Buffer.Write(b[:min(len(b), maxComplaint-c.Len())])
	return len(b), nil
}

// explain returns the error of a program that has ended.
func (c *complaint) explain(ctx context.Context, program string, err error) error {
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	said := strings.TrimSpace(texts.Clean(c.String(), false))
	for _, absent := range []string{"No such image", "image not known", "no such object", "page not found"} {
		if strings.Contains(said, absent) {
			return errAbsent
		}
	}
	if said == "" {
		said = err.Error()
	}
	return fmt.Errorf("%s: %s", program, cmp.Or(texts.Tail(said, 300), err.Error()))
}

// output runs a program and returns what it prints.
func output(ctx context.Context, command ...string) ([]byte, error) {
	program := exec.CommandContext(ctx, command[0], command[1:]...)
	var said complaint
	program.Stderr = &said
	text, err := program.Output()
	return text, said.explain(ctx, command[0], err)
}

// running is the output of a program that still runs.
type running struct {
	io.ReadCloser
	ctx     context.Context //nolint:containedctx // Close has no parameter for it
	cancel  context.CancelFunc
	program *exec.Cmd
	said    complaint
	ended   bool
}

// start starts a program whose output is read.
func start(ctx context.Context, command ...string) (*running, error) {
	ending, cancel := context.WithCancel(ctx)
	r := &running{ctx: ctx, cancel: cancel, program: exec.CommandContext(ending, command[0], command[1:]...)}
	r.program.Stderr = &r.said
	var err error
	if r.ReadCloser, err = r.program.StdoutPipe(); err == nil {
		err = r.program.Start()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return r, nil
}

// Read implements io.Reader. It returns the error of the program at the end of its output.
func (r *running) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	if err != nil {
		r.ended = true
	}
	return n, err
}

// Close stops the program if its output was not read to the end. Otherwise, it returns the program's
// error.
func (r *running) Close() error {
	defer r.cancel()
	if !r.ended {
		r.cancel()
		_ = r.program.Wait() // it was killed
		return nil
	}
	return r.said.explain(r.ctx, r.program.Args[0], r.program.Wait())
}
