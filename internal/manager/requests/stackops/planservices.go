package stackops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/serviceops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/model/traceparent"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// plannedService is a service that the deploy contains.
type plannedService struct {
	path   string                // of the service in the request, such as spec.services[2]
	given  *warrenv1.ServiceSpec // the spec in the deploy
	spec   *warrenv1.ServiceSpec // the same, but with the number of replicas that the service gets
	before *warrenv1.Service     // nil for a new service
	id     string
	valid  bool
	change *warrenv1.StackChange
	// revision is the current revision after the deploy.
	revision uint64
}

// inFiles replaces the remedy of an error about a port or route that is taken. It returns one for
// users who change the services of the stack in their files.
func (p *stackPlan) inFiles(err error) error {
	told := new(refusal.Error)
	if !errors.As(err, &told) || told.Taken == nil {
		return err
	}
	taken, holder := told.Taken, told.Taken.Holder
	switch {
	case holder == nil, slices.ContainsFunc(p.services, func(s *plannedService) bool { return s.id == holder.GetMeta().GetId() }):
		return refusal.NotPossible("%s: %s", taken.Conflict, taken.Instead)
	case requests.InStack(holder.GetSpec(), p.deployment.stack):
		return refusal.NotPossible("%s, which is no longer in the files: remove it with --prune, or %s", taken.Conflict, taken.Instead)
	}
	return err
}

// inspectServices finds the services that exist already, and checks the specs.
func (p *stackPlan) inspectServices() {
	planned := map[string]bool{}
	for i, spec := range p.spec.GetServices() {
		spec = proto.CloneOf(spec)
		spec.Labels = p.labelled(spec.GetLabels())
		for _, m := range spec.GetTask().GetContainer().GetMounts() {
			if slices.Contains(p.changedVolumes, m.GetSource()) && m.GetVolume() != nil {
				m.Volume.Options = nil // planVolumes has refused them
			}
		}
		service := &plannedService{path: fmt.Sprintf("spec.services[%d]", i), given: spec, spec: spec, before: p.before.ServiceByName(spec.GetName())}
		name, problems := spec.GetName(), len(p.problems)
		switch {
		case planned[name]:
			p.refuse("stack.twice", service.path+".name", "the service %s appears twice: remove one of them", name)
			continue
		case service.before == nil:
			service.id = id.New()
		case !requests.InStack(service.before.GetSpec(), p.deployment.stack):
			p.refuse("stack.owner", service.path+".name", "service %s already exists and %s: choose another name, or remove it with `warrenctl service rm %[1]s`", name, ownedBy(service.before.GetSpec()))
			continue
		default:
			service.id = service.before.GetMeta().GetId()
			if now := service.before.GetSpec().GetReplicated(); now != nil && spec.GetReplicated() != nil && p.keepsReplicas(spec) {
				spec = proto.CloneOf(spec)
				spec.GetReplicated().Replicas = now.GetReplicas()
				service.spec = spec
			}
			// refuseError returns nil here, because both checks return only mistakes of the user.
			_ = p.refuseError(service.path, serviceops.CheckImmutable(service.before.GetSpec(), spec))
		}
		planned[name] = true
		_ = p.refuseError(service.path, serviceops.CheckService(service.before.GetSpec(), spec))
		service.valid = len(p.problems) == problems
		p.services = append(p.services, service)
	}
	for _, problem := range specs.CheckDependencies(p.spec.GetServices(), func(name string) bool {
		other := p.before.ServiceByName(name)
		return other != nil && !p.removes(other)
	}) {
		p.refuse(problem.Rule, "spec."+problem.Field, "%s", problem.Message)
	}
}

// removes reports whether the deploy removes a service, or the service is already being removed.
func (p *stackPlan) removes(service *warrenv1.Service) bool {
	return requests.InStack(service.GetSpec(), p.deployment.stack) && (service.GetRemoving() || p.prunes(service) && !slices.ContainsFunc(p.services, func(planned *plannedService) bool {
		return planned.spec.GetName() == service.GetSpec().GetName()
	}))
}

// planService creates a service, or changes it if its spec differs.
func (p *stackPlan) planService(ctx context.Context, service *plannedService) error {
	if missing := p.refuseMissing(service); missing || !service.valid {
		return nil
	}
	if service.before.GetRemoving() { // the removal started after awaitRemoval
		return admission.NameTaken(service.before)
	}
	if p.saved != nil {
		return p.planSavedService(ctx, service)
	}
	platforms := service.spec.GetPlacement().GetImagePlatforms()
	spec, err := p.keepVersions(service.before, admission.WithoutImagePlatforms(service.spec))
	if err != nil {
		return err
	}
	spec, kept := keepNewerImage(p.before, service.before, spec, p.rollbackOf != 0)
	if kept != "" {
		p.warnings = append(p.warnings, service.spec.GetName()+": "+kept)
	}
	// Compose files do not contain the number that `service update --force` increases. If the deploy
	// set it to 0, all tasks would be replaced again.
	if force := service.before.GetSpec().GetTask().GetForce(); force > spec.GetTask().GetForce() {
		spec = proto.CloneOf(spec)
		spec.Task.Force = force
	}
	if err := requests.Unwritten("service "+spec.GetName(), service.before, p.versions[spec.GetName()]); err != nil {
		return err
	}
	touched := state.New(time.Now())
	if spec, err = serviceops.Admit(p.next, touched, service.before, spec); err != nil {
		return p.refuseError(service.path, p.inFiles(requests.HideHolder(ctx, p.before, err)))
	}
	spec = p.keepTemplate(service, spec)
	if spec.GetTask().GetContainer().GetImage() != service.spec.GetTask().GetContainer().GetImage() {
		platforms = nil // those of the other image
	}
	if p.rollbackOf == 0 { // a rollback must not fail: the deploy was accepted before
		if err := serviceops.CheckAlerts(p.before, service.before.GetSpec(), spec); err != nil {
			return p.refuseError(service.path, err)
		}
		if err := serviceops.CheckSecretSizes(p.next, service.before.GetSpec(), spec, p.readSecret); err != nil {
			return p.refuseError(service.path, err)
		}
		if err := serviceops.CheckRouteUsers(service.before.GetSpec(), spec, p.newVersions, p.readSecret); err != nil {
			return p.refuseError(service.path, err)
		}
	}
	spec, succeeded := p.planMigration(service.before, spec)
	p.touch(touched)
	if err := p.claim(service, spec); err != nil {
		return err
	}
	by, trace := caller.From(ctx).Name, traceparent.From(ctx)
	action := warrenv1.StackAction_STACK_ACTION_KEEP
	var after *warrenv1.Service
	if service.before == nil {
		action = warrenv1.StackAction_STACK_ACTION_CREATE
		after = admission.NewService(service.id, spec, by, trace)
		changes.Begin(p.before, after, changes.Deploy, p.transaction.Now())
		serviceops.Override(after, p.overrides, by)
		p.transaction.Create(after)
		p.transaction.Create(admission.NewRevision(p.before, after, admission.Image{Platforms: platforms}))
	} else {
		reverts := p.rollbackOf != 0
		to := serviceops.Edit{
			By: by, Trace: trace, OfStack: true, Reverts: reverts, Resume: reverts && requests.Unfinished(service.before),
			Overrides: p.overrides, Retry: !reverts && pausedByDependency(service.before), Succeeded: succeeded,
		}
		after = to.Replace(p.before, p.transaction, service.before, spec, platforms)
		if after != service.before {
			action = warrenv1.StackAction_STACK_ACTION_UPDATE
		}
	}
	service.change = p.add(warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE, spec.GetName(), action)
	service.change.Before, service.change.After = service.before.GetSpec(), spec
	service.written(after)
	if given := specs.Replicas(service.given); given > 0 && specs.Replicas(service.spec) == 0 {
		p.warnings = append(p.warnings, fmt.Sprintf("%s: the service keeps 0 replicas, because the files contain no other number: start it with `warrenctl service scale %[1]s=%d`", spec.GetName(), given))
	}
	if action != warrenv1.StackAction_STACK_ACTION_KEEP {
		fresh := serviceops.DeployWarnings(p.before, p.next, service.before.GetSpec(), spec)
		for _, warning := range append(serviceops.Warnings(p.before, service.spec), fresh...) {
			p.warnings = append(p.warnings, spec.GetName()+": "+warning)
		}
	}
	p.content.Services = append(p.content.Services, service.content(spec))
	return nil
}

// keepTemplate calls keepSameTemplate, and warns if the service keeps a digest that the deploy lacks, or
// does not get ipc: shareable yet.
func (p *stackPlan) keepTemplate(service *plannedService, spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	given := spec.GetTask().GetContainer().GetImage()
	if private := p.withoutUnusedShareable(service.before, spec); private != nil {
		private = keepSameTemplate(p.before, service.before, private, p.rollbackOf != 0)
		if proto.Equal(private.GetTask(), service.before.GetSpec().GetTask()) {
			spec = private
			p.warnings = append(p.warnings, fmt.Sprintf("%s: ipc: shareable applies when the tasks change next, "+
				"or at once with `warrenctl service update %[1]s --ipc shareable`", spec.GetName()))
		}
	}
	spec = keepSameTemplate(p.before, service.before, spec, p.rollbackOf != 0)
	if image := spec.GetTask().GetContainer().GetImage(); digestOf(given) == "" && digestOf(image) != "" {
		service.given = proto.CloneOf(service.given)
		service.given.Task.Container.Image = image                // a rollback to this deploy needs the digest
		if p.before.PushedFor(p.deployment.stack, given) == nil { // sameImage has checked the tag of a pushed image
			p.warnings = append(p.warnings, spec.GetName()+": the tasks keep their image, because the deploy has no digest for "+given+
				": if the tag has moved, add its digest, or deploy with `warrenctl stack deploy --resolve-image always`")
		}
	}
	return spec
}

// content returns the spec of the service that the state stores with the deploy. The argument is the
// spec that the service gets. Users can also replace tasks, run a job again or change the number of
// replicas without a deploy. This does not change the stack.
func (s *plannedService) content(applied *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	spec := proto.CloneOf(applied)
	if platforms := s.given.GetPlacement().GetImagePlatforms(); len(platforms) > 0 {
		if spec.Placement == nil {
			spec.Placement = &warrenv1.Placement{}
		}
		spec.Placement.ImagePlatforms = platforms
	}
	spec.Task.Force = s.given.GetTask().GetForce()
	spec.Task.Container.Image = s.given.GetTask().GetContainer().GetImage() // see keepNewerImage
	if spec.GetReplicated() != nil {
		spec.GetReplicated().Replicas = s.given.GetReplicated().GetReplicas()
	}
	return spec
}

// refuseMissing adds a problem for each secret and config that a service uses and that does not
// exist. It reports whether there are any.
func (p *stackPlan) refuseMissing(service *plannedService) bool {
	missing := false
	for i, u := range service.spec.GetTask().GetContainer().GetSecrets() {
		if p.next.Secret(requests.SecretIDOf(u)) != nil {
			continue
		}
		missing = true
		// If the secret belongs to the stack, the problem that prevents its creation is already
		// reported.
		if !slices.ContainsFunc(p.spec.GetSecrets(), func(own *warrenv1.StackSecret) bool {
			return specs.SecretID(own.GetSpec().GetKind(), own.GetSpec().GetName()) == requests.SecretIDOf(u)
		}) {
			p.refuse("secret.missing", fmt.Sprintf("%s.task.container.secrets[%d].name", service.path, i), "%s %s does not exist: create it with `warrenctl %[1]s create %[2]s FILE`", specs.SecretKindName(u.GetKind()), u.GetName())
		}
	}
	return missing
}

// keepVersions keeps the versions of secrets and configs that a service uses now, if the current
// versions have the same values. This prevents a needless replacement of tasks: after a rollback,
// the version that the service uses and the current version can have the same value.
func (p *stackPlan) keepVersions(before *warrenv1.Service, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	used := map[string]uint64{}
	for _, u := range before.GetSpec().GetTask().GetContainer().GetSecrets() {
		used[requests.SecretIDOf(u)] = u.GetVersion()
	}
	for i, u := range spec.GetTask().GetContainer().GetSecrets() {
		secret := p.next.Secret(requests.SecretIDOf(u))
		version, current := used[requests.SecretIDOf(u)], specs.CurrentVersion(secret).GetNumber()
		if u.GetVersion() != 0 || specs.FollowsSecret(u) || version == current || requests.VersionOf(secret, version) == nil {
			continue
		}
		if p.before.Secret(requests.SecretIDOf(u)).GetSpec().GetTemplate() != secret.GetSpec().GetTemplate() {
			continue // the tasks receive another file: see planSecret
		}
		old, err := p.handler.Authority.OpenSecret(p.before, requests.SecretIDOf(u), version)
		if err != nil {
			return nil, err
		}
		value, err := p.valueOf(requests.SecretIDOf(u), current)
		if err != nil {
			return nil, err
		}
		if value.is(old) {
			spec = proto.CloneOf(spec)
			spec.GetTask().GetContainer().GetSecrets()[i].Version = version
		}
	}
	return spec, nil
}

// touch adds to the transaction the writes that the function `admit` has requested for a service.
// These writes change nothing, but prevent other users from deleting the service's networks,
// secrets and volumes at the same time. Objects that the transaction already writes need no second
// write.
func (p *stackPlan) touch(touched *state.Transaction) {
	if touched.Len() == 0 {
		return
	}
	for _, op := range p.transaction.Message().GetOperations()[p.counted:] {
		key, _ := state.Target(op)
		p.touched[key] = true
	}
	p.counted = p.transaction.Len()
	for _, op := range touched.Message().GetOperations() {
		if key, _ := state.Target(op); !p.touched[key] {
			p.transaction.Message().Operations = append(p.transaction.Message().GetOperations(), op)
		}
	}
}

// claim adds the published ports and the routes of a service to the state in the field `next`, so
// that the services that are planned later cannot have them, too.
func (p *stackPlan) claim(service *plannedService, spec *warrenv1.ServiceSpec) (err error) {
	if len(specs.Publications(spec)) == 0 && len(spec.GetRoutes()) == 0 {
		return nil
	}
	t := state.New(time.Now())
	state.Update(t, p.next.Service(service.id), func(after *warrenv1.Service) { after.Spec = spec })
	if p.next, _, err = p.next.DryRun(t); err != nil {
		return fmt.Errorf("plan the ports and routes of service %s: %w", spec.GetName(), err)
	}
	return nil
}

// planOtherServices plans what happens to the stack's services that the deploy does not contain. It
// removes the services for which `prunes` returns true. The response lists all of these services,
// except the jobs of schedules.
func (p *stackPlan) planOtherServices() {
	planned := map[string]bool{}
	for _, spec := range p.spec.GetServices() {
		planned[spec.GetName()] = true
	}
	for service := range stackServices(p.before, p.deployment.stack) {
		name := service.GetSpec().GetName()
		if planned[name] || service.GetRemoving() || requests.IsScheduled(service) {
			continue
		}
		action := warrenv1.StackAction_STACK_ACTION_LEAVE
		if p.prunes(service) {
			action = warrenv1.StackAction_STACK_ACTION_REMOVE
			state.Update(p.transaction, service, func(after *warrenv1.Service) { after.Removing = true })
		}
		p.add(warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE, name, action).Before = service.GetSpec()
	}
}
