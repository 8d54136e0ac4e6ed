package alertops

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxReceivers is the limit of ClusterSpec.alerts.
	maxReceivers = 50
	// maxSecretName is the limit of AlertReceiver.secret, in bytes.
	maxSecretName = 64

	secretKind = warrenv1.SecretKind_SECRET_KIND_SECRET
)

// Admit checks the receivers in the new settings of the cluster, and makes the transaction reserve their
// secrets for the managers. It accepts all receivers that are stored already: earlier versions had no
// rules, and such a receiver must not prevent other changes. Receivers may have equal names, as in
// those versions.
func Admit(a *authority.Authority, s state.Snapshot, t *state.Transaction, receivers []*warrenv1.AlertReceiver) error {
	stored := slices.Clone(s.Cluster().GetSpec().GetAlerts())
	var broken []reason.Problem
	reserved := map[string]bool{}
	for i, r := range receivers {
		if j := slices.IndexFunc(stored, func(old *warrenv1.AlertReceiver) bool { return sameTarget(old, r) }); j >= 0 {
			stored = slices.Delete(stored, j, j+1)
			continue
		}
		path := fmt.Sprintf("spec.alerts[%d]", i)
		broken = append(broken, clusterspec.CheckReceiver(r, path)...)
		problem, err := checkSecret(a, s, r)
		if err != nil {
			return err
		}
		if problem != "" {
			broken = append(broken, reason.NewProblem("alerts", problem, path, "secret"))
		} else if secret := secretOf(s, r); secret != nil && !reserved[r.GetSecret()] {
			// The write also conflicts with a request that deletes or begins to use the secret now.
			reserved[r.GetSecret()] = true
			state.Update(t, secret, func(after *warrenv1.Secret) { after.Spec.ForBackups = true })
		}
	}
	if len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	return nil
}

// sameTarget reports whether two receivers have the same name, and send their messages to the same place.
func sameTarget(a, b *warrenv1.AlertReceiver) bool {
	return a.GetName() == b.GetName() && a.GetKind() == b.GetKind() && a.GetSecret() == b.GetSecret() &&
		proto.Equal(a.GetEmail(), b.GetEmail())
}

// checkSecret returns why a new receiver cannot use the secret that it names, or "".
func checkSecret(a *authority.Authority, s state.Snapshot, r *warrenv1.AlertReceiver) (problem string, err error) {
	if r.GetSecret() == "" {
		return clusterspec.CheckReceiverValue(r, nil), nil
	}
	if r.GetSecret() == specs.DashboardSecret {
		return fmt.Sprintf("the name %s is reserved for the sign-in of the dashboard: choose another secret", r.GetSecret()), nil
	}
	secret := secretOf(s, r)
	if secret == nil {
		return fmt.Sprintf("secret %s does not exist: create it with `warrenctl secret create %[1]s FILE`", r.GetSecret()), nil
	}
	id := secret.GetMeta().GetId()
	if users := requests.SecretUsers(s, id); len(users) > 0 {
		return fmt.Sprintf("secret %s is used by %s: create another secret for the receiver", r.GetSecret(), strings.Join(users, ", ")), nil
	}
	value, err := a.OpenSecret(s, id, specs.CurrentVersion(secret).GetNumber())
	return clusterspec.CheckReceiverValue(r, value), err
}

// checkNew checks a request for a new receiver, whose secret the managers create.
func checkNew(spec *warrenv1.ClusterSpec, r *warrenv1.AlertReceiver, value []byte) error {
	broken := clusterspec.CheckReceiver(r, "receiver")
	if r.GetSecret() != "" {
		broken = append(broken, reason.NewProblem("alerts", "must be empty: the managers create the secret from the value", "receiver.secret"))
	}
	if problem := clusterspec.CheckReceiverValue(r, value); problem != "" {
		broken = append(broken, reason.NewProblem("alerts", problem, "value"))
	}
	switch {
	case len(broken) > 0:
		return refusal.Invalid(broken...)
	case clusterspec.Receiver(spec, r.GetName()) != nil:
		return refusal.Errorf(refusal.Exists,
			"there is a receiver %s already: choose another name, or run `warrenctl alert rm %[1]s`", r.GetName())
	case len(spec.GetAlerts()) >= maxReceivers:
		return refusal.Errorf(refusal.Full, "a cluster is limited to %d receivers: remove one with `warrenctl alert rm`", maxReceivers)
	}
	return nil
}

// secretOf returns the secret that a receiver names, or nil.
func secretOf(s state.Snapshot, r *warrenv1.AlertReceiver) *warrenv1.Secret {
	return s.Secret(specs.SecretID(secretKind, r.GetSecret()))
}

// freeSecretName returns the name for the secret of a new receiver: alert-NAME, or with a number if this
// name is taken. An existing secret is never reused, because its owner may be able to read it.
func freeSecretName(s state.Snapshot, receiver string) string {
	name := "alert-" + receiver
	for n := 2; ; n++ {
		if id := specs.SecretID(secretKind, name); len(name) <= maxSecretName && s.Secret(id) == nil && s.SettingOf(id) == nil {
			return name
		}
		suffix := fmt.Sprintf("-%d", n)
		name = texts.Head("alert-"+receiver, maxSecretName-len(suffix)) + suffix
	}
}
