package stackops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/folderops"
	"github.com/cuemby/warren/internal/manager/requests/planning"
	"github.com/cuemby/warren/internal/manager/requests/serviceops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// removalTimeout limits how long a deploy waits for the end of an earlier removal. It is shorter
// than the time limit of warrenctl's calls, which is 30 s.
const removalTimeout = 25 * time.Second

// deployment is the content that a deploy or a rollback gives to a stack.
type deployment struct {
	stack string
	spec  *warrenv1.StackSpec
	// values contains a value for each secret in spec.secrets. A rollback leaves this field empty:
	// it uses stored values, and spec.secrets contains the numbers of their versions.
	values []stackValue
	// digests identify the files beside the Compose files, by path.
	digests map[string][]byte
	// answers are what the nodes have reported about the folders.
	answers folderops.Answers
	// allowWaiting is set if the deploy is accepted although its tasks must wait for a node.
	allowWaiting bool
	// prune is set if the deploy removes services that the spec does not contain.
	prune bool
	// part is set if other requests belong to the same deploy.
	part bool
	// ipv4ByDefault is the same as in DeployStackRequest.
	ipv4ByDefault bool
	// versions are the versions of services that the caller has read, by name.
	versions map[string]uint64
	// overrides are what the rollouts of the deploy do not wait for.
	overrides *warrenv1.RolloutOverrides
	// rollbackOf is the number of the deploy that a rollback restores, or 0.
	rollbackOf uint64
	// restored is the time of the deploy that a rollback restores, or the zero time.
	restored time.Time
	// replaced is the content of the current deploy, which a rollback replaces.
	replaced *warrenv1.StackSpec
	// saved is set if the content comes from a backup.
	saved *Saved
	origin
}

// prunes reports whether the deploy removes a service of the stack that the deploy's spec does not
// contain. A deploy never removes the job of a schedule. It always removes a service that has
// become a schedule, because the service would otherwise keep running beside the schedule's jobs.
// It removes other services only if the field `prune` is set.
func (d *deployment) prunes(service *warrenv1.Service) bool {
	if requests.IsScheduled(service) {
		return false
	}
	if hasSchedule(d.spec, service.GetSpec().GetName()) {
		return true
	}
	if !d.prune || d.rollbackOf == 0 {
		return d.prune
	}
	// A rollback removes only services that are part of the current deploy and were created after
	// the restored deploy. All other services come from other files, or from an earlier deploy.
	return service.GetMeta().GetCreatedAt().AsTime().After(d.restored) && hasService(d.replaced, service.GetSpec().GetName())
}

// hasService reports whether a stack has a service with this name.
func hasService(spec *warrenv1.StackSpec, name string) bool {
	return slices.ContainsFunc(spec.GetServices(), func(s *warrenv1.ServiceSpec) bool { return s.GetName() == name })
}

// keepsReplicas reports whether an existing service keeps its number of replicas, because the files
// of the deploy do not contain this number. Users then change it with `service scale`.
func (d *deployment) keepsReplicas(service *warrenv1.ServiceSpec) bool {
	if d.saved != nil {
		return false
	}
	if inFiles, known := d.spec.GetReplicasInFiles()[service.GetName()]; known {
		return !inFiles
	}
	// A deploy that an earlier version stored does not tell whether its number is from the files. 1
	// is the number that a service gets without one. It is better to keep too many replicas than
	// too few.
	return d.rollbackOf != 0 && service.GetReplicated().GetReplicas() == 1
}

// DeployStack implements warrenv1connect.StackServiceHandler.
func (h *Handler) DeployStack(ctx context.Context, req *warrenv1.DeployStackRequest) (*warrenv1.DeployStackResponse, error) {
	ctx = requests.WithChosenImages(ctx, req.GetChosenImages())
	values, err := stackValues(req)
	if err != nil {
		return nil, err
	}
	d := &deployment{
		stack: req.GetName(), spec: req.GetSpec(), values: values, prune: req.GetPrune(), part: req.GetPart(),
		versions: req.GetVersions(), overrides: req.GetOverrides(), digests: map[string][]byte{}, allowWaiting: req.GetAllowWaiting(),
		ipv4ByDefault: req.GetIpv4ByDefault(),
	}
	if !req.GetDryRun() {
		d.origin, _ = ctx.Value(commitKey{}).(origin)
	}
	for _, files := range req.GetFiles() {
		d.digests[files.GetPath()] = files.GetSha256()
	}
	plan, err := h.deploy(ctx, d, req.GetDryRun())
	if err != nil {
		return nil, err
	}
	if plan.incomplete() && !req.GetDryRun() {
		return &warrenv1.DeployStackResponse{MissingValues: plan.missingValues(), Files: plan.files, Folders: plan.folders}, nil
	}
	return &warrenv1.DeployStackResponse{
		Stack: plan.stack, Changes: plan.changes, Warnings: plan.warnings, Files: plan.files, Folders: plan.folders,
		Isolation: plan.copy.Notes(),
	}, nil
}

// RollBackStack implements warrenv1connect.StackServiceHandler. Unlike a deploy, a rollback does
// not fail if the cluster now lacks a label, a platform or a directory: the deploy was accepted
// before.
func (h *Handler) RollBackStack(ctx context.Context, req *warrenv1.RollBackStackRequest) (*warrenv1.RollBackStackResponse, error) {
	s, name := h.Store.Snapshot(), req.GetName()
	stack, err := FindStack(s, name)
	if err != nil {
		return nil, err
	}
	if stack.GetRemoving() {
		return nil, refusal.NotPossible("stack %s is being removed and cannot be changed", name)
	}
	to, err := earlierDeploy(s, stack, req.GetDeploy())
	if err != nil {
		return nil, err
	}
	d := &deployment{
		stack: name, spec: withoutFailures(s, contentAfter(s, to), req.GetDeploy() != 0), prune: true,
		rollbackOf: to.GetNumber(), restored: to.GetMeta().GetCreatedAt().AsTime(),
		replaced: s.StackDeploy(name, stack.GetDeploy()).GetSpec(), allowWaiting: true, origin: origin{commit: to.GetCommit()},
	}
	plan, err := h.deploy(ctx, d, req.GetDryRun())
	if err != nil {
		return nil, err
	}
	if failures := to.GetFailures(); req.GetDeploy() == 0 && len(failures) > 0 {
		plan.warnings = append(plan.warnings, fmt.Sprintf("the rollback goes to deploy %d, which had not succeeded for %s. "+
			"This version starts again only if a later deploy had merely interrupted it. With --to, you can choose "+
			"another deploy of `warrenctl stack history %s`", to.GetNumber(), failures[0].GetService(), name))
	}
	if f := stack.GetFollow(); f != nil && !f.GetPaused() {
		plan.warnings = append(plan.warnings, "any next commit undoes this rollback: to keep it, run `warrenctl stack follow "+name+" --pause`")
	}
	return &warrenv1.RollBackStackResponse{Stack: plan.stack, Changes: plan.changes, Warnings: plan.warnings, Folders: plan.folders}, nil
}

// withoutFailures returns the content of a deploy without the versions of services that have failed.
// Such a service gets the version to which it would roll back by itself. Otherwise the rollback of the
// stack would start the failing version again. The same applies to aborted versions, unless the user has
// named the deploy. If a secret of the earlier version was deleted, the service keeps its version of the
// deploy, because the rollback of the whole stack would fail.
func withoutFailures(s state.Snapshot, content *warrenv1.StackSpec, named bool) *warrenv1.StackSpec {
	content = proto.CloneOf(content)
	for i, spec := range content.GetServices() {
		service := s.ServiceByName(spec.GetName())
		if service == nil || specs.IsJob(spec) {
			continue
		}
		rejected := changes.Of(s, service).Rejection(revisionWith(s, service, spec.GetTask()))
		if rejected == nil || named && rejected.GetResult() == changes.Aborted {
			continue
		}
		if to := changes.Target(s, service, rejected.GetRevision()); to != nil && requests.HasSecrets(s, to.GetTask()) {
			earlier := proto.CloneOf(admission.WithoutImagePlatforms(spec))
			earlier.Task = proto.CloneOf(to.GetTask())
			earlier.Task.Force = spec.GetTask().GetForce()
			specs.ReplacePorts(earlier, service, rejected.GetRevision(), to.GetNumber())
			// Other settings of the service may have changed together with its template.
			if serviceops.CheckService(service.GetSpec(), earlier) == nil {
				content.Services[i] = earlier
			}
		}
	}
	return content
}

// revisionWith returns the newest revision of a service that has the template of a deploy, or 0.
func revisionWith(s state.Snapshot, service *warrenv1.Service, template *warrenv1.TaskSpec) uint64 {
	template = proto.CloneOf(template)
	for _, r := range admission.Revisions(s, service) {
		template.Force = r.GetTask().GetForce() // deploys do not contain the number of `service update --force`
		if proto.Equal(r.GetTask(), template) {
			return r.GetNumber()
		}
	}
	return 0
}

// earlierDeploy returns the deploy with the given number, or the deploy before the current one if
// the number is 0.
func earlierDeploy(s state.Snapshot, stack *warrenv1.Stack, number uint64) (*warrenv1.StackDeploy, error) {
	name := stack.GetMeta().GetId()
	var others []string
	for _, d := range stackDeploys(s, name) {
		if d.GetNumber() == stack.GetDeploy() {
			continue
		}
		if d.GetNumber() == cmp.Or(number, d.GetNumber()) {
			return d, nil
		}
		others = append(others, strconv.FormatUint(d.GetNumber(), 10))
	}
	kept := "no other deploy is kept"
	if len(others) > 0 {
		kept = "available deploys: " + strings.Join(others, ", ")
	}
	switch number {
	case 0:
		return nil, refusal.NotPossible("stack %s has no earlier deploy than %d to roll back to", name, stack.GetDeploy())
	case stack.GetDeploy():
		return nil, refusal.NotPossible("stack %s already has deploy %d: %s", name, number, kept)
	}
	return nil, refusal.NotPossible("stack %s has no deploy %d any more: %s", name, number, kept)
}

// deploy changes the content of a stack. It first waits until an earlier removal of the stack or
// its services has ended. If `dryRun` is set, it only plans the changes, and does not wait. If only
// the client has one of the values, deploy writes nothing: see stackPlan.incomplete.
func (h *Handler) deploy(ctx context.Context, d *deployment, dryRun bool) (*stackPlan, error) {
	s := h.Store.Snapshot()
	if dryRun {
		s = withoutRemoved(s, d)
	} else if err := h.awaitRemoval(ctx, d); err != nil {
		return nil, err
	} else {
		s = h.Store.Snapshot()
	}
	d.answers = h.askAboutFolders(ctx, s, d)
	plan, err := h.plan(ctx, s, state.New(time.Now()), d)
	if err != nil {
		return nil, err
	}
	problems := plan.problems
	if !d.allowWaiting {
		problems = append(problems, plan.unmetRequirements(ctx)...)
	}
	if len(problems) > 0 {
		return nil, refusal.Invalid(problems...)
	}
	if err := requests.CheckRights(ctx, s, plan.transaction); err != nil {
		return nil, err
	}
	if dryRun {
		return plan, plan.warnOfWaits()
	}
	if plan.transaction.Len() == 0 || plan.incomplete() {
		return plan, nil
	}
	for _, v := range plan.unstored {
		if err := h.upload(ctx, v.secretID, v.stackValue); err != nil {
			return nil, err
		}
	}
	after, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) (err error) {
		plan, err = h.plan(ctx, s, t, d)
		switch {
		case err != nil:
			return err
		case len(plan.problems) > 0:
			return refusal.Invalid(plan.problems...)
		case len(plan.unstored) > 0, plan.incomplete():
			return refusal.Errorf(refusal.Changed, "secrets or configs of stack %s were changed during the deploy: deploy it again", d.stack)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	plan.stack = plan.written(after)
	plan.warnOfServices(after, planning.WaitsForNodes)
	return plan, nil
}

// written returns the stack as the deploy has written it. `after` is a state after this write. It
// may also contain later deploys, which have changed the stack and some of its services again.
// Clients wait until each service that the deploy has changed has at least the version of the
// returned stack. So this version is never above those of the services.
func (p *stackPlan) written(after state.Snapshot) *warrenv1.Stack {
	stored := after.Stack(p.deployment.stack)
	if stored == nil { // removed since then
		return p.stack
	}
	stack := proto.CloneOf(stored)
	stack.Deploy = p.stack.GetDeploy()
	for _, c := range p.changes {
		if c.GetKind() != warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE {
			continue
		}
		switch c.GetAction() {
		case warrenv1.StackAction_STACK_ACTION_CREATE, warrenv1.StackAction_STACK_ACTION_UPDATE, warrenv1.StackAction_STACK_ACTION_REMOVE:
			if service := after.ServiceByName(c.GetName()); service != nil {
				stack.Meta.Version = min(stack.GetMeta().GetVersion(), service.GetMeta().GetVersion())
			}
		}
	}
	return stack
}

// leaving returns the services whose removal must end before the deploy can start. If the stack is
// being removed, these are all services of the stack. A service that is being removed also counts
// if a service of the deploy has the same name.
func leaving(s state.Snapshot, d *deployment) []*warrenv1.Service {
	var services []*warrenv1.Service
	if s.Stack(d.stack).GetRemoving() {
		services = slices.Collect(stackServices(s, d.stack))
	}
	for _, spec := range d.spec.GetServices() {
		if service := s.ServiceByName(spec.GetName()); service.GetRemoving() && !slices.Contains(services, service) {
			services = append(services, service)
		}
	}
	return services
}

// awaitRemoval waits until an earlier removal of the stack or its services has ended.
func (h *Handler) awaitRemoval(ctx context.Context, d *deployment) error {
	limited, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	for {
		s, feed := h.Store.Watch()
		services := leaving(s, d)
		if len(services) == 0 && !s.Stack(d.stack).GetRemoving() {
			return nil
		}
		if _, err := feed.Next(limited); err == nil {
			continue
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if len(services) == 0 {
			return refusal.NotPossible("stack %s is still being removed: deploy it again when `warrenctl stack ls` no longer shows it", d.stack)
		}
		name := services[0].GetSpec().GetName()
		return refusal.NotPossible("service %s is still being removed: `warrenctl service ps %s` shows what it waits for; deploy again when it is gone", name, name)
	}
}

// withoutRemoved returns the state as it will be when an earlier removal of the stack or its
// services has ended.
func withoutRemoved(s state.Snapshot, d *deployment) state.Snapshot {
	t := state.New(time.Now())
	for _, service := range leaving(s, d) {
		t.Delete(service)
	}
	if stack := s.Stack(d.stack); stack.GetRemoving() {
		t.Delete(stack)
		for deploy := range s.StackDeploys(d.stack) {
			t.Delete(deploy)
		}
	}
	if after, _, err := s.DryRun(t); err == nil {
		return after
	}
	return s
}

// usedElsewhere returns an error if a service or schedule outside the removed stacks uses a
// network, a secret or a config of the given stack, which is one of them. Such an object cannot be
// deleted together with the stack. If `volumes` is set, the same applies to the stack's volumes.
func usedElsewhere(s state.Snapshot, stack string, removed []string, volumes bool) error {
	for service := range s.ServicesFrom("") {
		if requests.InOneOf(service.GetSpec(), removed) || service.GetRemoving() || requests.HoldsNothing(s, service) {
			continue
		}
		name := service.GetSpec().GetName()
		for network := range specs.Networks(service.GetSpec()) {
			if requests.InStack(s.Network(network).GetSpec(), stack) {
				return refusal.NotPossible("stack %s cannot be removed: service %s is on its network %s: remove this service first, or run `warrenctl service update %[2]s --network-rm %[3]s`", stack, name, network)
			}
		}
		for _, u := range service.GetSpec().GetTask().GetContainer().GetSecrets() {
			if kind := specs.SecretKindName(u.GetKind()); requests.InStack(s.Secret(requests.SecretIDOf(u)).GetSpec(), stack) {
				return refusal.NotPossible("stack %s cannot be removed: service %s uses its %s %s: remove this service first, or run `warrenctl service update %[2]s --%[3]s-rm %[4]s`", stack, name, kind, u.GetName())
			}
		}
		for id := range specs.RouteSecretIDs(service.GetSpec()) {
			if secret := s.Secret(id).GetSpec(); requests.InStack(secret, stack) {
				return refusal.NotPossible("stack %s cannot be removed: a route of service %s uses its %s %s: remove this service first, "+
					"or run `warrenctl service update %[2]s --route-rm ROUTE`", stack, name, specs.SecretKindName(secret.GetKind()), secret.GetName())
			}
		}
	}
	for volume := range s.Volumes() {
		if !volumes || !requests.InStack(volume.GetSpec(), stack) || volume.GetSpec().GetFolder() != nil {
			continue
		}
		if err := mirroring.Delete(s, state.New(time.Time{}), volume); err != nil {
			return err // the stacks loop could not delete the volume either
		}
		for service := range requests.VolumeUsers(s, volume.GetSpec().GetName()) {
			if !requests.InOneOf(service.GetSpec(), removed) && !service.GetRemoving() && !requests.HoldsNothing(s, service) {
				return refusal.NotPossible("volume %s of stack %s cannot be deleted: service %s uses it: remove this service first, or remove the stack without its volumes",
					volume.GetSpec().GetName(), stack, service.GetSpec().GetName())
			}
		}
	}
	return requests.ScheduledElsewhere(s, stack, removed, volumes)
}

// partOf returns the kind and the name of an object that belongs to a stack, or an empty string. It ignores
// volumes, and services that are being removed.
func partOf(s state.Snapshot, stack string) string {
	for service := range stackServices(s, stack) {
		if !service.GetRemoving() {
			return "service " + service.GetSpec().GetName()
		}
	}
	for schedule := range stackSchedules(s, stack) {
		return "schedule " + schedule.GetSpec().GetName()
	}
	for network := range s.Networks() {
		if requests.InStack(network.GetSpec(), stack) {
			return "network " + network.GetSpec().GetName()
		}
	}
	for _, kind := range []warrenv1.SecretKind{warrenv1.SecretKind_SECRET_KIND_SECRET, warrenv1.SecretKind_SECRET_KIND_CONFIG} {
		for secret := range s.Secrets(kind) {
			if requests.InStack(secret.GetSpec(), stack) {
				return specs.SecretKindName(kind) + " " + secret.GetSpec().GetName()
			}
		}
	}
	return ""
}

// DeleteStack implements warrenv1connect.StackServiceHandler. The stacks loop removes the rest of
// the stack when its services are gone.
func (h *Handler) DeleteStack(ctx context.Context, req *warrenv1.DeleteStackRequest) (*warrenv1.DeleteStackResponse, error) {
	res, name := &warrenv1.DeleteStackResponse{}, req.GetName()
	removed := append([]string{name}, req.GetTogetherWith()...)
	after, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		stack, volumes := s.Stack(name), stackVolumes(s, name)
		if stack == nil && (!req.GetVolumes() || len(volumes) == 0) {
			_, err := FindStack(s, name)
			return err
		}
		if err := CheckNoRestore(stack); err != nil && stack.GetRestore().GetProblem() == "" {
			return err
		}
		if part := partOf(s, name); req.GetOnlyEmpty() && part != "" {
			return refusal.NotPossible("stack %s still has the %s", name, part)
		}
		for _, other := range removed {
			if err := usedElsewhere(s, other, removed, req.GetVolumes() || s.Stack(other).GetCopy() != nil); err != nil {
				return err
			}
		}
		res.KeptVolumes, res.KeptFolders = volumes, folderVolumes(s, name)
		if req.GetVolumes() || stack.GetRemovingVolumes() {
			res.KeptVolumes = slices.Sorted(maps.Keys(res.GetKeptFolders()))
		}
		if stack.GetCopy() != nil {
			res.KeptVolumes, res.KeptFolders = nil, nil
		}
		res.Stack = Remove(s, t, name, req.GetVolumes())
		return nil
	})
	if err != nil {
		return nil, err
	}
	res.Stack = cmp.Or(after.Stack(name), res.GetStack())
	return res, nil
}

// Remove adds the start of a stack's removal to t, and returns the changed stack.
func Remove(s state.Snapshot, t *state.Transaction, name string, volumes bool) *warrenv1.Stack {
	stack := s.Stack(name)
	result := stack
	folderops.Remove(s, t, name)
	for service := range stackServices(s, name) {
		if !service.GetRemoving() {
			state.Update(t, service, func(after *warrenv1.Service) { after.Removing = true })
		}
	}
	for schedule := range stackSchedules(s, name) {
		t.Delete(schedule)
	}
	switch all := volumes || stack.GetCopy() != nil; {
	case stack == nil:
		// An earlier removal has kept the volumes. The stacks loop deletes the volumes of a
		// stack only together with the stack.
		result = &warrenv1.Stack{Meta: &warrenv1.Meta{Id: name}, Removing: true, RemovingVolumes: true}
		t.Create(result)
	case !stack.GetRemoving(), all && !stack.GetRemovingVolumes():
		state.Update(t, stack, func(after *warrenv1.Stack) {
			after.Removing, after.RemovingVolumes, after.Restore, result = true, all, nil, after
			after.Follow = nil
		})
		SetGitToken(s, t, name, nil)
	}
	if restore := stack.GetRestore(); restore != nil {
		volumeops.StackHold(restore.GetId()).Release(s, t)
	}
	return result
}
