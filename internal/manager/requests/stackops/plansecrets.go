package stackops

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func (p *stackPlan) planSecrets(ctx context.Context) error {
	planned := map[string]bool{}
	for i, secret := range p.spec.GetSecrets() {
		path, spec := fmt.Sprintf("spec.secrets[%d].spec", i), proto.CloneOf(secret.GetSpec())
		spec.Labels = p.labelled(spec.GetLabels())
		if spec.GetKind() == warrenv1.SecretKind_SECRET_KIND_UNSPECIFIED {
			spec.Kind = warrenv1.SecretKind_SECRET_KIND_SECRET
		}
		what, name, secretID := specs.SecretKindName(spec.GetKind()), spec.GetName(), specs.SecretID(spec.GetKind(), spec.GetName())
		value, err := p.secretValue(i, secretID)
		if err != nil {
			return err
		}
		if spec.GetKind() == secretops.LoginKind {
			p.refuse("secret.kind", path+".kind", "a stack cannot contain the login for a registry: run `warrenctl registry login %s`", name)
			continue
		}
		if spec.GetKind() == specs.FilesKind && p.rollbackOf == 0 && p.saved == nil {
			p.refuse("secret.kind", path+".kind", "the managers create the secrets for files: list their paths in spec.folders")
			continue
		}
		if err := secretops.CheckSize(spec.GetKind(), value.size); err != nil {
			p.refuse("secret.value", path, "the value of %s %s %s", what, name, err.(*refusal.Error).Problems[0].Message) //nolint:errorlint // CheckSize returns no other errors
			continue
		}
		if err := secretops.CompleteSpec(spec, nil); err != nil {
			if err := p.refuseError(path, err); err != nil {
				return err
			}
			continue
		}
		if planned[secretID] {
			p.refuse("stack.twice", path+".name", "the %s %s appears twice: remove one of them", what, name)
			continue
		}
		planned[secretID] = true
		existing := p.before.Secret(secretID)
		if existing != nil && !requests.InStack(existing.GetSpec(), p.deployment.stack) {
			p.refuse("stack.owner", path+".name", "%s %s already exists and %s: choose another name, or use this %[1]s with `external: true`", what, name, ownedBy(existing.GetSpec()))
			continue
		}
		version, err := p.planSecret(ctx, existing, spec, value)
		if err != nil {
			if err := p.refuseError(path, err); err != nil {
				return err
			}
			continue
		}
		p.content.Secrets = append(p.content.Secrets, &warrenv1.StackSecret{Spec: spec, Version: version})
	}
	return nil
}

// secretValue returns the value that the deploy gives to one of its secrets.
func (p *stackPlan) secretValue(index int, secretID string) (stackValue, error) {
	if p.rollbackOf == 0 {
		return p.values[index], nil
	}
	version := p.spec.GetSecrets()[index].GetVersion()
	if requests.VersionOf(p.before.Secret(secretID), version) == nil {
		kind, name, _ := strings.Cut(secretID, "/")
		return stackValue{}, refusal.NotPossible("stack %s cannot return to deploy %d: %s %s, which it needs, was deleted", p.deployment.stack, p.rollbackOf, kind, name)
	}
	content, err := p.handler.Authority.OpenSecret(p.before, secretID, version)
	p.warnOfLostFiles(secretID, content)
	return p.storedValue(index, secretID, content), err
}

// planSecret creates a secret, or adds a new version if the value differs. It returns the number of
// the version that has the value.
func (p *stackPlan) planSecret(ctx context.Context, existing *warrenv1.Secret, spec *warrenv1.SecretSpec, value stackValue) (version uint64, err error) {
	kind, name := warrenv1.StackObjectKind_STACK_OBJECT_KIND_SECRET, spec.GetName()
	switch spec.GetKind() {
	case warrenv1.SecretKind_SECRET_KIND_CONFIG:
		kind = warrenv1.StackObjectKind_STACK_OBJECT_KIND_CONFIG
	case specs.FilesKind:
		kind, name = warrenv1.StackObjectKind_STACK_OBJECT_KIND_FILES, spec.GetLabels()[specs.FilesPathLabel]
	}
	secretID := specs.SecretID(spec.GetKind(), spec.GetName())
	values := append(p.olderValues(secretID), value)
	if existing == nil {
		p.add(kind, name, warrenv1.StackAction_STACK_ACTION_CREATE)
		created := &warrenv1.Secret{Meta: &warrenv1.Meta{Id: secretID}, Spec: spec}
		if version, err = p.addValues(ctx, created, requests.LastVersion(p.before, secretID), values); err != nil {
			return 0, err
		}
		p.transaction.Create(created)
		return version, nil
	}
	spec.ForBackups = spec.GetForBackups() || existing.GetSpec().GetForBackups() // it stays set
	version = specs.CurrentVersion(existing).GetNumber()
	current, err := p.handler.Authority.OpenSecret(p.before, secretID, version)
	if err != nil {
		return 0, err
	}
	// If the value becomes a template, or is no longer a template, the tasks receive a file with
	// another content.
	changed := !value.is(current) || existing.GetSpec().GetTemplate() != spec.GetTemplate() || len(values) > 1
	if !changed && proto.Equal(existing.GetSpec(), spec) {
		p.add(kind, name, warrenv1.StackAction_STACK_ACTION_KEEP)
		return version, nil
	}
	p.add(kind, name, warrenv1.StackAction_STACK_ACTION_UPDATE)
	state.Update(p.transaction, existing, func(after *warrenv1.Secret) {
		after.Spec = spec
		if changed {
			p.newVersions = append(p.newVersions, secretID)
			version, err = p.addValues(ctx, after, version, values)
		}
	})
	return version, err
}

// readSecret returns the value that a secret has after the deploy, or nil if only the client has
// it.
func (p *stackPlan) readSecret(id string) []byte {
	version := specs.CurrentVersion(p.next.Secret(id)).GetNumber()
	if v := p.newValues[specs.SecretVersion{ID: id, Version: version}]; v.content != nil {
		return v.content
	}
	value, err := p.handler.Authority.OpenSecret(p.before, id, version)
	if err != nil {
		return nil
	}
	return value
}
