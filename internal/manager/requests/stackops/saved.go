package stackops

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/serviceops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Saved is content from a backup that a restore gives to a stack.
type Saved struct {
	*statev1.StackContent
	Stack string
	// Temporary is set if the content is only added for a while. It then does not count as a deploy.
	Temporary bool
}

// PlanSaved adds the deploy of saved content to t, which must be empty. No task of the stack may run,
// because all services start like new ones. `unstored` contains the ids of the secrets whose values
// UploadSaved must store before t can be written.
func (h *Handler) PlanSaved(
	ctx context.Context, s state.Snapshot, t *state.Transaction, saved *Saved,
) (_ *warrenv1.DeployStackResponse, unstored []string, _ error) {
	d := &deployment{stack: saved.Stack, spec: proto.CloneOf(saved.GetSpec()), saved: saved, prune: !saved.Temporary}
	for i, secret := range d.spec.GetSecrets() {
		values := saved.ValuesOf(secretIDOf(secret))
		if len(values) == 0 {
			return nil, nil, refusal.NotPossible("the backup lacks the value of %s: choose another backup", secretIDOf(secret))
		}
		d.values = append(d.values, newStackValue(i, values[len(values)-1].GetValue()))
	}
	p, err := h.plan(ctx, s, t, d)
	if err != nil {
		return nil, nil, err
	}
	if len(p.problems) > 0 {
		return nil, nil, refusal.NotPossible("the cluster cannot accept this content for stack %s:%s", saved.Stack, p.listProblems())
	}
	for _, v := range p.unstored {
		unstored = append(unstored, v.secretID)
	}
	for _, service := range p.services {
		for _, problem := range unmetPlacement(slices.Collect(s.Nodes()), service) {
			p.warnings = append(p.warnings, service.spec.GetName()+": its tasks will wait: "+problem.Message)
		}
	}
	return &warrenv1.DeployStackResponse{Stack: p.stack, Changes: p.changes, Warnings: p.warnings}, unstored, nil
}

// listProblems returns a line for each problem. The user has no file to which their paths could refer.
func (p *stackPlan) listProblems() string {
	var text strings.Builder
	for _, problem := range p.problems {
		field := problem.Field
		for _, service := range p.services {
			field = strings.Replace(field, service.path, service.spec.GetName(), 1)
		}
		fmt.Fprintf(&text, "\n  %s: %s", field, problem.Message)
	}
	return text.String()
}

// UploadSaved stores a value for PlanSaved. The blob of large files must be on a node.
func (h *Handler) UploadSaved(ctx context.Context, v *statev1.SavedValue, withBlob bool) error {
	if withBlob {
		_, err := h.uploadFiles(ctx, path.Base(v.GetSecret()), v.GetValue())
		return err
	}
	return h.upload(ctx, v.GetSecret(), newStackValue(0, v.GetValue()))
}

// ValuesOf returns the saved versions of a secret, oldest first.
func (s *Saved) ValuesOf(secretID string) []*statev1.SavedValue {
	return slices.DeleteFunc(slices.Clone(s.GetValues()), func(v *statev1.SavedValue) bool { return v.GetSecret() != secretID })
}

// versionWith returns the newest version of a secret that has this value after the deploy, or 0.
func (p *stackPlan) versionWith(secret *warrenv1.Secret, content []byte) uint64 {
	for _, v := range slices.Backward(secret.GetVersions()) {
		if value, err := p.valueOf(secret.GetMeta().GetId(), v.GetNumber()); err == nil && bytes.Equal(value.content, content) {
			return v.GetNumber()
		}
	}
	return 0
}

// olderValues returns the values that saved services need, and that are not the current value of their
// secret in the backup. It leaves out those that the secret still has.
func (p *stackPlan) olderValues(secretID string) (older []stackValue) {
	if p.saved == nil {
		return nil
	}
	values := p.saved.ValuesOf(secretID)
	for _, v := range values[:len(values)-1] {
		if p.versionWith(p.before.Secret(secretID), v.GetValue()) == 0 {
			older = append(older, newStackValue(0, v.GetValue()))
		}
	}
	return older
}

// renumberVersions gives saved services and jobs the numbers that their values have in this cluster.
// They get the current value of an external secret, unless a user has chosen the version.
func (p *stackPlan) renumberVersions() {
	templates := stackTemplates(&warrenv1.StackSpec{Schedules: p.spec.GetSchedules()})
	for _, service := range p.services {
		templates = append(templates, service.spec.GetTask())
	}
	for _, template := range templates {
		for _, u := range template.GetContainer().GetSecrets() {
			secret, values := p.next.Secret(requests.SecretIDOf(u)), p.saved.ValuesOf(requests.SecretIDOf(u))
			if i := slices.IndexFunc(values, func(v *statev1.SavedValue) bool { return v.GetVersion() == u.GetVersion() }); i >= 0 {
				u.Version = p.versionWith(secret, values[i].GetValue())
			} else if !u.GetPinned() || requests.VersionOf(secret, u.GetVersion()) == nil {
				u.Version, u.Pinned = 0, false
			}
		}
	}
}

// planSavedFolders writes what the paths in the Compose files stood for. Records of other paths stay,
// like their volumes.
func (p *stackPlan) planSavedFolders() {
	for _, folder := range p.saved.GetFolders() {
		folder = proto.CloneOf(folder)
		folder.Stack, folder.Meta = p.saved.Stack, &warrenv1.Meta{Id: state.FolderID(p.saved.Stack, folder.GetPath())}
		if stored := p.before.Folder(p.saved.Stack, folder.GetPath()); stored != nil {
			folder.Meta = stored.GetMeta()
			state.Update(p.transaction, folder, func(*warrenv1.Folder) {})
		} else {
			p.transaction.Create(folder)
		}
	}
	// A rollback to this deploy would refuse them.
	p.content.Volumes = slices.DeleteFunc(p.content.GetVolumes(), func(v *warrenv1.VolumeSpec) bool { return v.GetFolder() != nil })
}

// planSavedService is like planService. The service always gets a new revision, and no rollout: a rollout
// and its automatic rollback would start tasks of the replaced deploy on the restored data.
func (p *stackPlan) planSavedService(ctx context.Context, service *plannedService) error {
	before, by, touched := service.before, caller.From(ctx).Name, state.New(time.Now())
	spec, err := serviceops.Admit(p.next, touched, before, admission.WithoutImagePlatforms(service.spec))
	if err == nil {
		err = serviceops.CheckSecretSizes(p.next, before.GetSpec(), spec, p.readSecret)
	}
	if err != nil {
		return p.refuseError(service.path, requests.HideHolder(ctx, p.before, err))
	}
	if serviceops.CheckAlerts(p.before, nil, spec) != nil {
		p.warnings = append(p.warnings, spec.GetName()+": a receiver of its alerts does not exist: see `warrenctl alert create`")
	}
	p.touch(touched)
	saved, action := p.saved.GetRevisions()[spec.GetName()], warrenv1.StackAction_STACK_ACTION_CREATE
	image := admission.Image{Platforms: saved.GetImagePlatforms(), Chosen: saved.GetChosenImage()}
	after := admission.NewService(service.id, spec, by, "")
	if before == nil {
		changes.Restore(p.before, after, saved.GetEnded(), p.transaction.Now())
		p.transaction.Create(after)
	} else {
		author := requests.AuthorOf(p.before.Revision(service.id, before.GetRevision()))
		action, image.RightsOf = warrenv1.StackAction_STACK_ACTION_UPDATE, requests.RightsAfter(p.before, author, before.GetSpec(), spec, by)
		state.Update(p.transaction, before, func(edited *warrenv1.Service) {
			after, edited.Spec, edited.WrittenBy, edited.Trace = edited, spec, by, ""
			changes.Restore(p.before, after, saved.GetEnded(), p.transaction.Now())
		})
	}
	revision := admission.NewRevision(p.before, after, image)
	if saved.GetImageDigest() != "" {
		revision.ImageDigest, revision.ImagePlatforms = saved.GetImageDigest(), image.Platforms
	}
	p.transaction.Create(revision)
	service.change = p.add(warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE, spec.GetName(), action)
	service.change.Before, service.change.After = before.GetSpec(), spec
	service.change.ReplacesTasks = before != nil && !saved.GetEnded()
	service.written(after)
	p.content.Services = append(p.content.Services, service.content(spec))
	return p.claim(service, spec)
}

// CheckNoRestore returns an error if a stack is being restored.
func CheckNoRestore(stack *warrenv1.Stack) error {
	if stack.GetRestore() == nil {
		return nil
	}
	return refusal.NotPossible("stack %s is being restored from a backup: try again when that has finished; "+
		"`warrenctl why stack %[1]s` shows what it waits for", stack.GetMeta().GetId())
}
