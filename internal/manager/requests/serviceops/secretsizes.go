package serviceops

import (
	"slices"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxSecretBytes limits the secrets and configs of one task together. Their files are in the node's
// memory, and 256 short templates could fill 1 GiB.
const maxSecretBytes = 64 << 20

// CheckSecretSizes refuses a spec whose secrets and configs exceed maxSecretBytes, unless those of the
// stored spec `before` do, too. Agents have no such limit, so stored services keep running. The function
// `read` returns the current value of the secret with an id, or nil.
func CheckSecretSizes(s state.Snapshot, before, spec *warrenv1.ServiceSpec, read func(secretID string) []byte) error {
	same := func(a, b *warrenv1.SecretUse) bool { return requests.SecretIDOf(a) == requests.SecretIDOf(b) }
	had, has := before.GetTask().GetContainer().GetSecrets(), spec.GetTask().GetContainer().GetSecrets()
	if slices.EqualFunc(had, has, same) || !secretsTooLarge(s, spec, read) || secretsTooLarge(s, before, read) {
		return nil
	}
	tooLarge := inputlimit.TooLarge("the sum of the task's secrets and configs", maxSecretBytes)
	return refusal.Invalid(reason.NewProblem("secrets", tooLarge.Error()+"; keep large files in the image or in a volume",
		"spec.task.container.secrets"))
}

// secretsTooLarge reports whether the files of the first task of a spec would exceed maxSecretBytes.
func secretsTooLarge(s state.Snapshot, spec *warrenv1.ServiceSpec, read func(secretID string) []byte) bool {
	container := spec.GetTask().GetContainer()
	if len(container.GetSecrets())*inputlimit.MaxTemplateResult <= maxSecretBytes {
		return false
	}
	names := specs.Names{ServiceName: spec.GetName(), Slot: 1, ServiceLabels: spec.GetLabels()}
	value := func(u *warrenv1.SecretUse) ([]byte, error) { return read(requests.SecretIDOf(u)), nil }
	sum := 0
	for _, u := range container.GetSecrets() {
		id := requests.SecretIDOf(u)
		size := int(specs.CurrentVersion(s.Secret(id)).GetSizeBytes())
		if s.Secret(id).GetSpec().GetTemplate() {
			if template, err := specs.ParseSecretTemplate(id, string(read(id))); err == nil {
				text, _ := template.ExecuteFor(container, names, value) // the task reports errors
				size = max(size, len(text))                             // so the limit also bounds the time for parsing
			}
		}
		sum += size
		if sum > maxSecretBytes {
			return true
		}
	}
	return false
}

// SecretReader returns a function that returns the current value of the secret with an id, or nil if the
// managers cannot read it.
func SecretReader(a *authority.Authority, s state.Snapshot) func(secretID string) []byte {
	return func(id string) []byte {
		value, err := a.OpenSecret(s, id, specs.CurrentVersion(s.Secret(id)).GetNumber())
		if err != nil {
			return nil
		}
		return value
	}
}
