package stackops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests/planning"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// record adds a deploy to the stack, unless the current deploy has the same content.
func (p *stackPlan) record(ctx context.Context) {
	name := p.deployment.stack
	p.stack = p.before.Stack(name)
	current := p.before.StackDeploy(name, p.stack.GetDeploy())
	continues := p.part && current.GetInParts() && current.GetBy() == caller.From(ctx).Name && time.Since(current.GetMeta().GetUpdatedAt().AsTime()) < partTime
	if continues {
		p.addTo(current.GetSpec())
	}
	slices.SortFunc(p.content.GetServices(), func(a, b *warrenv1.ServiceSpec) int { return cmp.Compare(a.GetName(), b.GetName()) })
	slices.SortFunc(p.content.GetSchedules(), func(a, b *warrenv1.ScheduleSpec) int { return cmp.Compare(a.GetName(), b.GetName()) })
	slices.SortFunc(p.content.GetNetworks(), func(a, b *warrenv1.NetworkSpec) int { return cmp.Compare(a.GetName(), b.GetName()) })
	slices.SortFunc(p.content.GetVolumes(), func(a, b *warrenv1.VolumeSpec) int { return cmp.Compare(a.GetName(), b.GetName()) })
	slices.SortFunc(p.content.GetSecrets(), func(a, b *warrenv1.StackSecret) int {
		return cmp.Or(cmp.Compare(a.GetSpec().GetKind(), b.GetSpec().GetKind()), cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()))
	})
	same := current != nil && sameContent(current.GetSpec(), p.content) && !p.needsOwnDeploy(current)
	if continues && !same || same && p.transaction.Len() > 0 {
		state.Update(p.transaction, current, func(after *warrenv1.StackDeploy) {
			if p.repeat(after); !same {
				after.Spec = p.content
			}
		})
	}
	if continues || same {
		if p.transaction.Len() > 0 {
			// Write the stack, although it does not change. If it is removed at the same time, one
			// of the two transactions is then refused. Otherwise the removal could miss a service
			// that the deploy creates.
			state.Update(p.transaction, p.stack, func(*warrenv1.Stack) {})
		}
		return
	}
	number := p.stack.GetDeploy() + 1
	p.transaction.Create(&warrenv1.StackDeploy{
		Meta: &warrenv1.Meta{Id: state.StackDeployID(name, number)}, Stack: name, Number: number,
		Spec: p.content, By: caller.From(ctx).Name, RollbackOf: p.rollbackOf, InParts: p.part,
		Pending: p.revisions(), Changes: p.changeNumbers(), Commit: p.commit,
	})
	if p.stack == nil {
		p.stack = &warrenv1.Stack{Meta: &warrenv1.Meta{Id: name}, Deploy: number}
		p.transaction.Create(p.stack)
		return
	}
	state.Update(p.transaction, p.stack, func(after *warrenv1.Stack) { after.Deploy, p.stack = number, after })
}

// partTime is the longest time between two parts of the same deploy.
const partTime = time.Minute

// addTo adds the objects of earlier parts of the same deploy to the content, unless this part contains
// them too.
func (p *stackPlan) addTo(earlier *warrenv1.StackSpec) {
	c := p.content
	c.Services = union(c.GetServices(), earlier.GetServices(), (*warrenv1.ServiceSpec).GetName)
	c.Schedules = union(c.GetSchedules(), earlier.GetSchedules(), (*warrenv1.ScheduleSpec).GetName)
	c.Networks = union(c.GetNetworks(), earlier.GetNetworks(), (*warrenv1.NetworkSpec).GetName)
	c.Volumes = union(c.GetVolumes(), earlier.GetVolumes(), (*warrenv1.VolumeSpec).GetName)
	c.Secrets = union(c.GetSecrets(), earlier.GetSecrets(), secretIDOf)
	c.ExternalVolumes = union(c.GetExternalVolumes(), earlier.GetExternalVolumes(), func(name string) string { return name })
	inFiles := map[string]bool{}
	maps.Copy(inFiles, earlier.GetReplicasInFiles())
	maps.Copy(inFiles, c.GetReplicasInFiles())
	c.ReplicasInFiles = inFiles
}

func secretIDOf(s *warrenv1.StackSecret) string {
	return specs.SecretID(s.GetSpec().GetKind(), s.GetSpec().GetName())
}

// sameContent reports whether two deploys have the same content. The platforms of the images do not
// count, because the client does not always know them. Clients and managers of earlier versions do not
// know whether the numbers of replicas are from the files.
func sameContent(a, b *warrenv1.StackSpec) bool {
	services := func(a, b *warrenv1.ServiceSpec) bool {
		return proto.Equal(admission.WithoutImagePlatforms(a), admission.WithoutImagePlatforms(b))
	}
	return slices.EqualFunc(a.GetServices(), b.GetServices(), services) && slices.EqualFunc(a.GetNetworks(), b.GetNetworks(), equal) &&
		slices.EqualFunc(a.GetVolumes(), b.GetVolumes(), equal) && slices.EqualFunc(a.GetSecrets(), b.GetSecrets(), equal) &&
		slices.EqualFunc(a.GetSchedules(), b.GetSchedules(), equal) && slices.Equal(a.GetExternalVolumes(), b.GetExternalVolumes()) &&
		slices.Equal(a.GetUnmirroredVolumes(), b.GetUnmirroredVolumes()) &&
		(len(a.GetReplicasInFiles()) == 0 || len(b.GetReplicasInFiles()) == 0 || maps.Equal(a.GetReplicasInFiles(), b.GetReplicasInFiles()))
}

func equal[M proto.Message](a, b M) bool { return proto.Equal(a, b) }

// findReplacedTasks finds out for which services the deploy replaces tasks. This can include a
// service whose spec does not change, if it uses a secret that has a new value.
func (p *stackPlan) findReplacedTasks() error {
	if p.transaction.Len() == 0 || p.saved != nil {
		return nil
	}
	after, _, err := p.before.DryRun(p.transaction)
	if err != nil {
		return fmt.Errorf("plan stack %s: %w", p.deployment.stack, err)
	}
	for _, c := range p.changes {
		before := p.before.ServiceByName(c.GetName())
		if c.GetKind() != warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE || before == nil || c.GetAction() == warrenv1.StackAction_STACK_ACTION_REMOVE {
			continue
		}
		service := after.Service(before.GetMeta().GetId())
		spec := service.GetSpec()
		if c.After = spec; !proto.Equal(before.GetSpec().GetTask(), spec.GetTask()) || !proto.Equal(before.GetSpec().GetPlacement(), spec.GetPlacement()) {
			c.ReplacesTasks = planning.ReplacesTasks(after, before.GetMeta().GetId(), time.Now())
			for _, warning := range planning.Interruption(after, before.GetMeta().GetId(), time.Now()) {
				p.warnings = append(p.warnings, c.GetName()+": "+warning)
			}
		}
		if service.GetRevision() != before.GetRevision() && p.isMigration(c.GetName()) { // its tasks have usually ended
			c.ReplacesTasks = !slices.Contains(service.GetSucceededRevisions(), service.GetRevision()) && !specs.JobEnded(service)
		}
	}
	return nil
}

// warnOfWaits adds a warning for each rollout of a dry run that would wait.
func (p *stackPlan) warnOfWaits() error {
	after, _, err := p.before.DryRun(p.transaction)
	if err != nil {
		return fmt.Errorf("plan stack %s: %w", p.deployment.stack, err)
	}
	p.warnOfServices(after, planning.Waits)
	return nil
}

// warnOfServices adds the warnings that `find` has for each service in the state after the deploy.
func (p *stackPlan) warnOfServices(after state.Snapshot, find func(state.Snapshot, string) []string) {
	for _, service := range p.services {
		for _, warning := range find(after, service.id) {
			p.warnings = append(p.warnings, service.spec.GetName()+": "+warning)
		}
	}
}
