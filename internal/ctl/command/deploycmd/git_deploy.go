package deploycmd

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/gitsource"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxOutput limits each text in the result of a commit's deploy, in bytes.
const maxOutput = 128 << 10

// commitDeploy runs `stack deploy` with the files of a commit.
type commitDeploy struct {
	gitsource.Job
	top     string            // the folder with the files
	lacking map[string]string // see gitsource.Unpack
	waits   *warrenv1.GitNext // set if an image is missing
}

func (d *commitDeploy) unpack(archive io.Reader) (err error) {
	if err := os.MkdirAll(d.dir(), 0o755); err != nil {
		return err
	}
	d.lacking, err = gitsource.Unpack(archive, d.Entries, d.top)
	return err
}

// dir returns the folder in which the deploy runs.
func (d *commitDeploy) dir() string { return filepath.Join(d.top, d.Source.GetPaths()[0]) }

func (d *commitDeploy) run(ctx context.Context, leader *client.Client) gitsource.Result {
	var printed strings.Builder
	to := output.Stream{Writer: &printed}
	err := d.deploy(ctx, &command.Session{Client: leader, Streams: &output.Streams{Out: to, Err: to, Now: time.Now}})
	clean := func(text string) string {
		lines := strings.Split(strings.NewReplacer(d.top+"/", "", d.top, "the repository").Replace(text), "\n")
		for i, line := range lines {
			lines[i] = texts.Clean(line, false)
		}
		return texts.Shorten(strings.Join(lines, "\n"), maxOutput)
	}
	result := gitsource.Result{Output: clean(printed.String()), Next: d.waits}
	if err == nil {
		return result
	}
	why := output.OneLine(clean(strings.Join(failure.Describe(err, func(string) string { return "" }), "; ")))
	if code := connect.CodeOf(err); client.Transient(err) || ctx.Err() != nil || code == connect.CodeDeadlineExceeded || code == connect.CodeAborted {
		result.Error = why
	} else {
		result.Next = &warrenv1.GitNext{Refusal: why, Forbidden: code == connect.CodePermissionDenied}
	}
	return result
}

func (d *commitDeploy) deploy(ctx context.Context, s *command.Session) error {
	c := &StackDeploy{Stack: d.Stack, Prune: d.Source.GetPrune(), DryRun: d.DryRun, Output: "text"}
	c.ResolveImage, c.Detach = "changed", true // a moved tag restarts nothing
	stack, err := compose.Load(ctx, compose.Options{
		Name: d.Stack, Dir: d.dir(), Env: []string{"WARREN_COMMIT=" + d.Commit}, FromGit: true, Unavailable: d.unavailable,
		Files: d.Source.GetComposeFiles(), EnvFiles: d.Source.GetEnvFiles(), Profiles: d.Source.GetProfiles(), Ignore: d.Source.GetIgnore(),
	})
	if err != nil {
		return composeProblems(err)
	}
	printNotes(s, stack, false)
	if err := d.checkFiles(stack); err != nil {
		return err
	}
	if c.resolved, err = d.resolve(ctx, s, stack); err != nil || d.waits != nil && !d.DryRun {
		return err
	}
	c.sender = newFileSender(s, stack, false)
	c.sender.withoutOwners = true
	return c.apply(ctx, s, stack)
}

// resolve asks the leader for the digests of the changed images. It sets d.waits if one of them is missing.
func (d *commitDeploy) resolve(ctx context.Context, s *command.Session, stack *compose.Stack) (map[string]registryclient.Image, error) {
	was, err := getStack(ctx, s, d.Stack)
	if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
		return nil, err
	}
	has, found := currentImages(was), map[string]registryclient.Image{}
	for _, t := range stackTemplates(stack.Spec) {
		image := t.spec.GetTask().GetContainer().GetImage()
		if _, asked := found[image]; asked || hasTag(has[t.key], image) || specs.ImageRegistry(image) == "" {
			continue
		}
		if pushed, ok := resolvePushed(ctx, s, image, d.Stack); ok {
			found[image] = pushed
			continue
		}
		res, err := s.Images.ResolveImage(ctx, &warrenv1.ResolveImageRequest{Image: image})
		found[image] = registryclient.Image{Name: res.GetImage(), Platforms: res.GetPlatforms()}
		// The nodes may reach a registry that does not answer the leader. But CI may not have pushed the
		// image of this commit, or an image of the stack, yet.
		fromCI := strings.Contains(image, d.Commit) || strings.HasPrefix(image, d.Stack+"/") || strings.HasPrefix(image, d.Stack+":")
		if failed, is := errors.AsType[*connect.Error](err); is && has[t.key] != image && (fromCI || failed.Code() == connect.CodeNotFound) {
			d.waits = &warrenv1.GitNext{Image: image, ImageProblem: output.OneLine(strings.TrimPrefix(failed.Message(), image+": "))}
			if strings.HasPrefix(image, d.Stack+"/") { // the error is about Docker Hub, which is hardly meant
				d.waits.ImageProblem = "it is neither pushed to the cluster, nor found in a registry"
			}
			s.Warn("the deploy waits until the image " + image + " exists")
		}
	}
	return found, nil
}
