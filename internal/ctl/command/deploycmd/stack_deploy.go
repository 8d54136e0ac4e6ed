package deploycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/command/networkcmd"
	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackDeploy is the command `stack deploy`.
type StackDeploy struct {
	stackFiles
	// The default is the same as in Docker, because pipelines often push a new image under the same
	// tag.
	imageFlags `set:"resolve=always"`
	buildFlags
	overrideFlags
	folderFlags
	Prune        bool   `help:"Remove services of the stack that are not in the files."`
	DryRun       bool   `aliases:"plan" help:"Change nothing. Show what would change."`
	Atomic       bool   `help:"Roll back the whole stack if one service fails. If the first deploy of a stack fails, there is nothing to roll back to, so Warren removes the stack."`
	AllowWaiting bool   `help:"Deploy even if no node fits a service. For example, a label may be missing. The service's tasks then wait."`
	Output       string `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`
	command.LookOn
	Stack string `arg:"" optional:"" complete:"stack" help:"Name of the stack. Default: the top-level \"name:\" in the Compose files."`

	// sender is nil while the command only checks whether the managers accept the stack.
	sender *fileSender
}

// Help returns the text below the usage line.
func (StackDeploy) Help() string {
	return "Waits until all services run. Ctrl-C stops watching; the deploy continues.\n\n" +
		"Deploying the same files again changes nothing, with two exceptions: a service is updated if its image tag now points to a " +
		"new image, and a failed migration runs again.\n\n" +
		"If a service and its depends_on services both change, the service waits until they meet their conditions. If the update of a " +
		"service fails, only this service rolls back. The other services keep the new version, and the exit code is 1." + `

Examples:

    warrenctl stack deploy -c compose.yaml shop
    warrenctl stack deploy -c compose.yaml shop --dry-run

    warrenctl stack deploy -c compose.yaml shop --build`
}

// Run runs the command.
func (c *StackDeploy) Run(ctx context.Context, s *command.Session) error {
	if c.Atomic && c.Detach {
		return failure.Usagef("--atomic cannot be combined with --detach: the command must wait for the result")
	}
	if c.Builder != "" && !c.Build {
		return failure.Usagef("--builder has an effect only with --build")
	}
	c.building = c.Build
	c.supports = func(r *warrenv1.Route) bool { return s.Supports(ctx, r) }
	stack, err := c.load(ctx, s, c.Stack, c.Quiet)
	if stack != nil {
		// Do not use the directory's name: a checkout in another directory would create a second
		// stack.
		if c.Stack == "" && !stack.NamedInFiles {
			return failure.Usagef("the stack has no name: add it to the command, as in `warrenctl stack deploy %s`, or write the key name in the file", stack.Name)
		}
		c.Stack = stack.Name
	}
	if err != nil {
		if stack != nil {
			err = errors.Join(err, c.lacking(ctx, s, stack, err))
		}
		return err
	}
	if err := c.chooseFolders(stack); err != nil {
		return err
	}
	if !c.DryRun {
		if err := c.shareLogins(ctx, s, stackImages(stackTemplates(stack.Spec))); err != nil {
			return err
		}
	}
	if err := c.build(ctx, s, stack); err != nil {
		return err
	}
	c.sender = newFileSender(s, stack, c.Quiet)
	return c.apply(ctx, s, stack)
}

// apply deploys a stack whose files were read, and shows the result.
func (c *StackDeploy) apply(ctx context.Context, s *command.Session, stack *compose.Stack) error {
	was, res, err := c.send(ctx, s, stack)
	if err != nil {
		return located(stack, err)
	}
	s.Warn(res.GetWarnings()...)
	datacmd.ShowIsolation(s.Err, res)
	noteFiles(s, res.GetFiles(), c.DryRun)
	warnOfLeftFiles(s, stack, res.GetFolders())
	if stack.WantsIPv6 {
		networkcmd.WarnWithoutIPv6(ctx, s)
	}
	changes := res.GetChanges()
	switch {
	case c.Output != "text":
		err = output.Document(s.Out, c.Output, res)
	case c.DryRun:
		err = errors.Join(showFolders(s, res.GetFolders(), res.GetFiles(), true), showStackPlan(s, changes))
	default:
		if err = showStackChanges(s, c.Stack, changes, c.Quiet); !c.Quiet {
			err = errors.Join(err, showFolders(s, res.GetFolders(), res.GetFiles(), false))
			noteKeptJobs(s, stack.Spec.GetServices(), changes)
		}
	}
	if err != nil || c.DryRun || c.Detach {
		return err
	}

	limits := c.Limits(s)
	if limits.Undoes = c.Atomic; c.Atomic && limits.Timeout == 0 {
		limits.Stall = command.StallLimit // otherwise a crash loop would never be rolled back
	}
	continues := fmt.Sprintf("Stopped watching; the deploy of %s continues. The same command watches it again.", c.Stack)
	if c.Atomic {
		continues += fmt.Sprintf(" If it fails, undo it with `warrenctl stack rollback %s`.", c.Stack)
	}
	err = progress.FollowStack(ctx, s.Client, c.Streams(s), progress.Stack{
		Name: c.Stack, Services: stackTargets(res.GetStack(), changes, false), Continues: continues,
	}, limits)
	switch {
	case err == nil:
		warnOfStackPorts(ctx, s, c.Stack, changes)
		datacmd.WarnOfLateWrites(ctx, s, res.GetFolders(), changes)
		return nil
	case errors.Is(err, failure.ErrInterrupted):
		return err
	case deployedAgain(ctx, s, res.GetStack()):
		s.Err.Printf("Another deploy or a rollback has changed %s in the meantime: see `warrenctl stack history %[1]s`.", c.Stack)
	case c.Atomic:
		return errors.Join(err, c.undo(ctx, s, was, res))
	case deployBefore(was) > 0 && deployBefore(was) < res.GetStack().GetDeploy() && keepsChanges(ctx, s, c.Stack, changes):
		back := fmt.Sprintf("`warrenctl stack rollback %s` returns all of them to deploy %d.", c.Stack, deployBefore(was))
		if len(was.GetDeploy().GetFailures()) > 0 {
			back = fmt.Sprintf("Deploy %d has failed, too: choose one from `warrenctl stack history %s` for `warrenctl stack rollback %[2]s --to`.",
				deployBefore(was), c.Stack)
		}
		s.Err.Printf("The other services of %s keep the new version. %s", c.Stack, back)
	}
	return err
}

// deployedAgain reports whether a stack has a later deploy, which a rollback would undo.
func deployedAgain(ctx context.Context, s *command.Session, deployed *warrenv1.Stack) bool {
	now, err := getStack(ctx, s, deployed.GetMeta().GetId())
	return err == nil && now.GetEntry().GetStack().GetDeploy() > deployed.GetDeploy()
}

// keepsChanges reports whether a change of a failed deploy may still apply, because its service has not
// rolled back.
func keepsChanges(ctx context.Context, s *command.Session, name string, changes []*warrenv1.StackChange) bool {
	stack, err := getStack(ctx, s, name)
	return err != nil || slices.ContainsFunc(changes, func(x *warrenv1.StackChange) bool {
		return view.StackDone(x) != "" && !slices.ContainsFunc(stack.GetEntry().GetServices(), func(e *warrenv1.ServiceEntry) bool {
			return e.GetService().GetSpec().GetName() == x.GetName() && e.GetService().GetReverted()
		})
	})
}

// send sends the stack to the managers. It returns the stack as it was before, and the response.
func (c *StackDeploy) send(ctx context.Context, s *command.Session, stack *compose.Stack) (was *warrenv1.GetStackResponse, res *warrenv1.DeployStackResponse, err error) {
	templates := stackTemplates(stack.Spec)
	images := stackImages(templates)
	for _, t := range templates {
		chooseImages(s, specs.Images(t.spec.GetTask())...)
	}
	datacmd.WarnOfUnknownMirrors(ctx, s, stack.Spec.GetVolumes()...)
	err = command.Retry(func() (err error) {
		if was, err = getStack(ctx, s, c.Stack); err != nil && connect.CodeOf(err) != connect.CodeNotFound {
			return err
		}
		c.pin(ctx, s, templates, images, was)
		req := &warrenv1.DeployStackRequest{
			Name: c.Stack, Spec: stack.Spec, Prune: c.Prune, DryRun: c.DryRun, AllowWaiting: c.AllowWaiting, Overrides: c.overrides(),
			ChosenImages: s.ChosenImages, Ipv4ByDefault: true,
		}
		res, err = c.sender.deploy(ctx, req, func() (*warrenv1.DeployStackResponse, error) {
			return deployStack(ctx, s.Stacks, req, stack.SecretValues, uploading(s, c.Quiet))
		})
		return err
	})
	return was, res, err
}

// lackingTimeout limits how long the user waits for the function `lacking`. The problems of the files
// are known before.
const lackingTimeout = 10 * time.Second

// lacking returns what the cluster lacks for a stack whose files have the given problems, so that the
// user sees everything at once. It returns nil if the managers do not answer.
func (c *StackDeploy) lacking(ctx context.Context, s *command.Session, stack *compose.Stack, problems error) error {
	ctx, cancel := context.WithTimeout(ctx, lackingTimeout)
	defer cancel()
	check := *c
	check.DryRun, check.Quiet = true, true
	_, _, err := check.send(ctx, s, stack)
	reported := "\n" + problems.Error()
	return errors.Join(describeViolations(stack, slices.DeleteFunc(failure.Violations(err), func(v failure.Violation) bool {
		// Leave out the consequences of the known problems. For example, a secret has no value if its
		// file does not exist.
		at := stack.Position(v.Field)
		return at.File == "" || v.Rule == "secret.value" || strings.Contains(reported, "\n"+at.String()+": ")
	}))...)
}

// shareLogins stores the user's logins for the registries of the given images in the cluster, if
// the user has requested this.
func (c *StackDeploy) shareLogins(ctx context.Context, s *command.Session, images []string) error {
	var done []string
	for _, image := range images {
		if name := specs.ImageRegistry(image); !slices.Contains(done, name) {
			done = append(done, name)
			if err := c.shareLogin(ctx, s, image); err != nil {
				return err
			}
		}
	}
	return nil
}

// stackTemplate is a service of a stack, the job that a schedule of the stack starts, or a step of
// pre_start with its own image.
type stackTemplate struct {
	key  string // identifies the service or the schedule
	spec *warrenv1.ServiceSpec
}

func stackTemplates(spec *warrenv1.StackSpec) []stackTemplate {
	var all []stackTemplate
	for _, service := range spec.GetServices() {
		all = append(all, stackTemplate{"service " + service.GetName(), service})
	}
	for _, schedule := range spec.GetSchedules() {
		if job := schedule.GetJob(); job != nil {
			all = append(all, stackTemplate{"schedule " + schedule.GetName(), job})
		}
	}
	for _, t := range all { // the range ends before the added templates
		for i, step := range t.spec.GetTask().GetPreStart() {
			if step.GetContainer().GetImage() != "" {
				own := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: step.GetContainer()}}
				all = append(all, stackTemplate{fmt.Sprintf("%s step %d", t.key, i+1), own})
			}
		}
	}
	return all
}

func stackImages(templates []stackTemplate) []string {
	images := make([]string, len(templates))
	for i, t := range templates {
		images[i] = t.spec.GetTask().GetContainer().GetImage()
	}
	return images
}

// currentImages returns the images that a stack has, by stackTemplate.key.
func currentImages(was *warrenv1.GetStackResponse) map[string]string {
	has := map[string]string{}
	for _, t := range stackTemplates(was.GetDeploy().GetSpec()) {
		has[t.key] = t.spec.GetTask().GetContainer().GetImage()
	}
	for _, e := range was.GetEntry().GetServices() { // a service may have changed since the deploy
		has["service "+e.GetService().GetSpec().GetName()] = e.GetService().GetSpec().GetTask().GetContainer().GetImage()
	}
	return has
}

// pin adds a digest to the image of each service and schedule. Usually this is the digest that the
// registry has now. But without --resolve-image always, an unchanged image keeps the digest that
// the cluster already uses. The parameter `images` contains the images in the files.
func (c *StackDeploy) pin(ctx context.Context, s *command.Session, templates []stackTemplate, images []string, was *warrenv1.GetStackResponse) {
	c.stack = c.Stack
	has := currentImages(was)
	same := func(i int) bool {
		if built, ok := c.built[images[i]]; ok {
			return built.Digest == "" && hasTag(has[templates[i].key], images[i])
		}
		return (c.ResolveImage != "always" || c.NoResolveImage) && hasTag(has[templates[i].key], images[i])
	}
	if !c.NoResolveImage && c.ResolveImage != "never" {
		var changed []string
		for i, image := range images {
			if _, built := c.built[image]; !built && !same(i) && image != "" {
				changed = append(changed, image)
			}
		}
		c.lookUp(ctx, s, changed, c.Quiet)
	}
	for i, t := range templates {
		switch now := has[t.key]; {
		case images[i] == "": // the manager refuses it
		case same(i):
			setImage(t.spec, registryclient.Image{Name: now})
		default:
			setImage(t.spec, c.updated(ctx, s, &images[i], now, c.Quiet))
		}
	}
}

// located converts a manager's error about a stack. The result names the file and the line of each
// wrong value.
func located(stack *compose.Stack, err error) error {
	if all := describeViolations(stack, failure.Violations(err)); all != nil {
		return errors.Join(all...)
	}
	return err
}

// describeViolations returns an error for each value that a manager has refused, with the file and the
// line, in the order of the lines. If several lines have the same problem, such as the same missing
// network, the error names the first line and their number.
func describeViolations(stack *compose.Stack, violations []failure.Violation) []error {
	type problem struct {
		compose.Position
		text  string
		lines []int
	}
	var all []*problem
	for _, v := range violations {
		text := stack.Describe(v.Field, v.Text)
		if strings.HasPrefix(v.Rule, specs.WaitingRule) {
			text += "; with --allow-waiting, the tasks wait until a node does"
		}
		at := stack.Position(v.Field)
		i := slices.IndexFunc(all, func(p *problem) bool { return p.text == text && p.File == at.File })
		if i < 0 {
			i, all = len(all), append(all, &problem{Position: at, text: text})
		}
		if p := all[i]; !slices.Contains(p.lines, at.Line) {
			p.lines = append(p.lines, at.Line)
			p.Line = slices.Min(p.lines)
		}
	}
	slices.SortStableFunc(all, func(a, b *problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	var errs []error
	for _, p := range all {
		text := p.text
		if len(p.lines) > 1 {
			text += fmt.Sprintf(" (%d times)", len(p.lines))
		}
		if p.File != "" {
			text = p.Position.String() + ": " + text
		}
		errs = append(errs, failure.Usagef("%s", text))
	}
	return errs
}

// deployBefore returns the number of the deploy to which the stack returns if the current deploy
// fails, or 0 if there is none. `was` is the stack before the current deploy. If it was being
// removed at that time, its earlier deploys have been deleted.
func deployBefore(was *warrenv1.GetStackResponse) uint64 {
	if was.GetEntry().GetStack().GetRemoving() {
		return 0
	}
	return was.GetDeploy().GetNumber()
}

// undo returns the stack to the deploy before a failed one. If there was none, it removes the stack.
func (c *StackDeploy) undo(ctx context.Context, s *command.Session, was *warrenv1.GetStackResponse, failed *warrenv1.DeployStackResponse) error {
	switch before := deployBefore(was); {
	case before == failed.GetStack().GetDeploy():
		s.Err.Printf("Nothing is rolled back, because %s had the same content before this command.", c.Stack)
		return nil
	case before > 0:
		return rollBackStack(ctx, c.LookOn, s, c.Stack, before, false, "text")
	}
	if slices.ContainsFunc(failed.GetChanges(), func(x *warrenv1.StackChange) bool {
		return x.GetKind() == warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE && x.GetAction() != warrenv1.StackAction_STACK_ACTION_CREATE
	}) {
		return fmt.Errorf("stack %s cannot return to an earlier deploy, because this is its first deploy", c.Stack)
	}
	if !c.Quiet {
		s.Err.Printf("This was the first deploy of %s, so the stack is removed again.", c.Stack)
	}
	removal, err := removeStack(ctx, s, c.Stack, false)
	if err != nil {
		return err
	}
	return followRemovals(ctx, c.LookOn, s, []stackRemoval{removal})
}

// showStackPlan prints what a deploy or a rollback would do.
func showStackPlan(s *command.Session, changes []*warrenv1.StackChange) error {
	for _, x := range changes {
		if x.GetBefore() == nil || x.GetAfter() == nil || x.GetAction() != warrenv1.StackAction_STACK_ACTION_UPDATE {
			continue
		}
		diff, err := view.Diff(s.Out, x.GetName()+" now", x.GetName()+" after the deploy", x.GetBefore(), x.GetAfter())
		if err != nil {
			return err
		}
		if diff != "" {
			if err := s.Print(strings.TrimSuffix(diff, "\n") + "\n"); err != nil {
				return err
			}
		}
	}
	if err := (output.ListFlags{}).List(s.Out, view.StackPlan(changes)); err != nil {
		return err
	}
	return s.Print("\n" + view.StackCounts(changes) + ". Nothing has changed.")
}

// showStackChanges prints what a deploy has done.
func showStackChanges(s *command.Session, name string, changes []*warrenv1.StackChange, quiet bool) error {
	changed := false
	var left []string
	for _, x := range changes {
		if x.GetAction() == warrenv1.StackAction_STACK_ACTION_LEAVE {
			left = append(left, x.GetName())
		}
		if line := view.StackDone(x); line != "" {
			changed = true
			if err := s.Print(line); err != nil {
				return err
			}
		}
	}
	if !changed && !quiet {
		s.Err.Printf("%s: nothing changes.", name)
	}
	if left != nil {
		s.Warn("no longer in the files, but still there: " + strings.Join(left, ", ") + "; --prune removes them")
	}
	return nil
}

// As in Swarm, a deploy starts only new and changed jobs. noteKeptJobs prints how to run the
// unchanged jobs again.
func noteKeptJobs(s *command.Session, services []*warrenv1.ServiceSpec, changes []*warrenv1.StackChange) {
	for _, spec := range services {
		kept := func(x *warrenv1.StackChange) bool {
			return x.GetKind() == warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE && x.GetName() == spec.GetName() && x.GetAction() == warrenv1.StackAction_STACK_ACTION_KEEP
		}
		if specs.IsJob(spec) && slices.ContainsFunc(changes, kept) {
			s.Err.Printf("The job %s has not changed, so it does not run again. `warrenctl job rerun %[1]s` runs it.", spec.GetName())
		}
	}
}

// stackTargets returns a progress.Target for each service of a stack that a command has just
// changed. The parameter `reverts` reports whether the command returns to an earlier deploy.
func stackTargets(stack *warrenv1.Stack, changes []*warrenv1.StackChange, reverts bool) []progress.Target {
	var all []progress.Target
	for _, x := range changes {
		if x.GetKind() != warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE {
			continue
		}
		t := progress.Target{Name: x.GetName(), Version: stack.GetMeta().GetVersion(), Deployed: !reverts}
		switch x.GetAction() {
		case warrenv1.StackAction_STACK_ACTION_CREATE:
			t.Ports = progress.AddedPorts(nil, x.GetAfter())
		case warrenv1.StackAction_STACK_ACTION_UPDATE:
			t.Ports, t.Running = progress.AddedPorts(x.GetBefore(), x.GetAfter()), !x.GetReplacesTasks()
			t.Rollout, t.Reverts = x.GetReplacesTasks(), reverts
			t.Unchanged = !t.Rollout && proto.Equal(x.GetBefore(), x.GetAfter()) // an earlier rollout no longer waits
			if t.Rollout || t.Unchanged {                                        // a change without a new spec resumes a rollout
				t.Change = x.GetChange()
			}
		case warrenv1.StackAction_STACK_ACTION_REMOVE:
			t.Removal = true
		case warrenv1.StackAction_STACK_ACTION_KEEP:
			t.Version, t.Unchanged = 0, true
		default:
			continue
		}
		all = append(all, t)
	}
	return all
}

// warnOfStackPorts prints warnings about published ports of changed services that do not work.
func warnOfStackPorts(ctx context.Context, s *command.Session, name string, changes []*warrenv1.StackChange) {
	var changed []string
	for _, x := range changes {
		if len(progress.AddedPorts(x.GetBefore(), x.GetAfter())) > 0 {
			changed = append(changed, x.GetName())
		}
	}
	if changed == nil {
		return
	}
	stack, err := getStack(ctx, s, name)
	if err != nil {
		return // the warnings are only additional information
	}
	nodes, err := s.ListNodes(ctx)
	if err != nil {
		return
	}
	for _, e := range stack.GetEntry().GetServices() {
		if slices.Contains(changed, e.GetService().GetSpec().GetName()) {
			warnOfTaken(s, e.GetService(), nodes)
		}
	}
}
