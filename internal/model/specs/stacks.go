package specs

import (
	"iter"
	"slices"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackLabel is the label that contains the name of the stack to which an object belongs. It is the
// same label as Docker's, because tools such as Traefik and Portainer read it.
const StackLabel = "com.docker.stack.namespace"

// WaitingRule is the prefix of the rule ids of violations that only make tasks wait.
// DeployStackRequest.allow_waiting accepts these violations.
const WaitingRule = "waiting."

// StackTemplates returns the services of a deploy, and the jobs that its schedules start.
func StackTemplates(spec *warrenv1.StackSpec) []*warrenv1.ServiceSpec {
	all := slices.Clip(spec.GetServices())
	for _, schedule := range spec.GetSchedules() {
		if job := schedule.GetJob(); job != nil {
			all = append(all, job)
		}
	}
	return all
}

// StackSecrets iterates over the versions of secrets and configs that the content of a deploy needs.
// The same version can appear more than once.
func StackSecrets(spec *warrenv1.StackSpec) iter.Seq[SecretVersion] {
	return func(yield func(SecretVersion) bool) {
		for _, s := range spec.GetSecrets() {
			if !yield(SecretVersion{SecretID(s.GetSpec().GetKind(), s.GetSpec().GetName()), s.GetVersion()}) {
				return
			}
		}
		for _, service := range StackTemplates(spec) {
			for _, u := range service.GetTask().GetContainer().GetSecrets() {
				if !yield(SecretVersion{SecretID(u.GetKind(), u.GetName()), u.GetVersion()}) {
					return
				}
			}
		}
	}
}
