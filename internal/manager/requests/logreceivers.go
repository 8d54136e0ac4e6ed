package requests

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"
	"sync"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/logdriver"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkLogReceivers returns an error if a program of the user's stacks would send its logs to an
// address that none of them uses yet. The agent connects to receivers from the network of the node, so
// it reaches what the stack's networks do not, such as the node's loopback address. `before` and
// `after` are the states around a request.
func (u StackUser) checkLogReceivers(before, after state.Snapshot) error {
	used := map[string]bool{}
	for spec := range u.logSenders(before) {
		used[receiverKey(before, spec)] = true
		// A rollback may return to the address of an earlier revision, unless its options use secrets:
		// the user may have changed their values since.
		service := before.ServiceByName(spec.GetName())
		if service.GetSpec() != spec { // the job of a schedule
			continue
		}
		for r := range before.Revisions(service.GetMeta().GetId()) {
			plain := true
			logdriver.Options(r.GetTask().GetLog().GetOptions()).Fill(func(logdriver.Placeholder) string {
				plain = false
				return ""
			})
			if plain {
				used[receiverKey(before, &warrenv1.ServiceSpec{Task: r.GetTask()})] = true
			}
		}
	}
	for spec := range u.logSenders(after) {
		if key := receiverKey(after, spec); key != "" && !used[key] {
			return u.refuse("and %s may not send its logs to a new address (%s), also not with a new path or proxy: "+
				"ask an operator of the whole cluster to make this change; later deploys may contain it",
				spec.GetName(), strings.Join(logdriver.Origins(spec.GetTask().GetLog()), ", "))
		}
	}
	return nil
}

// logSenders yields the services and scheduled jobs of the user's stacks whose log driver sends logs.
func (u StackUser) logSenders(s state.Snapshot) iter.Seq[*warrenv1.ServiceSpec] {
	return func(yield func(*warrenv1.ServiceSpec) bool) {
		for _, o := range u.programs(s) {
			var spec *warrenv1.ServiceSpec
			switch o := o.(type) {
			case *warrenv1.Service:
				spec = o.GetSpec()
			case *warrenv1.Schedule:
				spec = &warrenv1.ServiceSpec{Name: o.GetSpec().GetName(), Labels: o.GetSpec().GetJob().GetLabels(), Task: o.GetSpec().GetJob().GetTask()}
			}
			if logdriver.Forwards(spec.GetTask().GetLog().GetDriver()) && !yield(spec) {
				return
			}
		}
	}
}

// receiverKey returns a text that is equal for services that send their logs with the same driver to the
// same addresses. It is empty if the driver has no address. A secret can be a part of an address, so
// the key contains a digest in its place that changes with the value.
func receiverKey(s state.Snapshot, spec *warrenv1.ServiceSpec) string {
	task := spec.GetTask()
	digest := func(inputs []any) string { return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", inputs))) }
	// What a template can read has up to 4 MiB, and the options can have thousands of placeholders.
	readable := sync.OnceValue(func() string {
		inputs := []any{spec.GetName(), spec.GetLabels(), task.GetContainer().GetEnv()}
		for _, other := range task.GetContainer().GetSecrets() {
			inputs = append(inputs, other.GetTarget(), other.GetEnv(), valueKey(s, other))
		}
		return digest(inputs)
	})
	options := logdriver.Options(task.GetLog().GetOptions()).Fill(func(p logdriver.Placeholder) string {
		use := specs.LogSecret(task, p)
		inputs := []any{valueKey(s, use)}
		if s.Secret(SecretIDOf(use)).GetSpec().GetTemplate() {
			inputs = append(inputs, readable())
		}
		return digest(inputs)
	})
	receivers := logdriver.Receivers(task.GetLog().GetDriver(), options)
	if len(receivers) == 0 {
		return ""
	}
	return fmt.Sprintf("%q", receivers)
}

// valueKey identifies the value that tasks receive for a secret or config. It also contains the newest
// version, which the next job of a schedule receives.
func valueKey(s state.Snapshot, use *warrenv1.SecretUse) string {
	secret := s.Secret(SecretIDOf(use))
	newest := specs.CurrentVersion(secret).GetNumber()
	received := cmp.Or(use.GetVersion(), newest)
	if specs.FollowsSecret(use) {
		received = newest
	}
	return fmt.Sprintf("%s %v %d %d", SecretIDOf(use), secret.GetMeta().GetCreatedAt().AsTime(), received, newest)
}
