package dockerapi

import (
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// `docker service inspect` asks for a spec with the parameter insertDefaults: what the user has not set
// then has the value that applies. These are the defaults of Warren, and not those of Docker.

// insertDefaults sets the same fields in a spec as Docker (moby/swarmkit: api/defaults/service.go). The
// argument `to` is the converted spec `s`.
func insertDefaults(to *swarm.ServiceSpec, s *warrenv1.ServiceSpec) {
	task, c := &to.TaskTemplate, to.TaskTemplate.ContainerSpec
	if c.StopGracePeriod == nil {
		c.StopGracePeriod = new(specs.DefaultStopGrace)
	}
	if c.DNSConfig == nil {
		c.DNSConfig = &swarm.DNSConfig{}
	}
	if task.Placement == nil {
		task.Placement = &swarm.Placement{}
	}
	if task.RestartPolicy.Delay == nil {
		task.RestartPolicy.Delay = new(time.Duration) // the first restart is immediate
	}
	to.UpdateConfig = effectivePolicy(&warrenv1.Service{Spec: s})
	to.RollbackConfig = effectivePolicy(&warrenv1.Service{
		Spec: s, Rollout: &warrenv1.Rollout{Rollback: true, State: warrenv1.RolloutState_ROLLOUT_STATE_RUNNING},
	})
}

// effectivePolicy returns the policy for the rollout of a service, with all defaults.
func effectivePolicy(s *warrenv1.Service) *swarm.UpdateConfig {
	p := rolloutpolicy.Of(s)
	to := &swarm.UpdateConfig{
		Parallelism: uint64(p.Parallelism) % allAtOnce, Delay: p.Delay, Monitor: p.Monitor, MaxFailureRatio: float32(p.MaxFailureRatio),
		FailureAction: failureActions[p.Action], Order: swarm.UpdateOrderStartFirst,
	}
	if p.StopFirst {
		to.Order = swarm.UpdateOrderStopFirst
	}
	return to
}

// removeDefaults removes the values that insertDefaults has set from a spec that a program sends back.
// Otherwise the update would store them, and replace all tasks. The argument `read` is the spec without
// defaults, and `s` the same one in Warren's format.
func removeDefaults(sent, read *swarm.ServiceSpec, s *warrenv1.ServiceSpec) {
	if sent.TaskTemplate.ContainerSpec == nil {
		return
	}
	filled := *read
	filled.TaskTemplate.ContainerSpec = new(*read.TaskTemplate.ContainerSpec)
	filled.TaskTemplate.RestartPolicy = new(*read.TaskTemplate.RestartPolicy)
	insertDefaults(&filled, s)
	restore(&sent.TaskTemplate.ContainerSpec.StopGracePeriod, filled.TaskTemplate.ContainerSpec.StopGracePeriod, read.TaskTemplate.ContainerSpec.StopGracePeriod)
	restore(&sent.TaskTemplate.RestartPolicy, filled.TaskTemplate.RestartPolicy, read.TaskTemplate.RestartPolicy)
	restore(&sent.UpdateConfig, filled.UpdateConfig, read.UpdateConfig)
	restore(&sent.RollbackConfig, filled.RollbackConfig, read.RollbackConfig)
}

// restore sets a field to the value without defaults, if the program has not changed the field.
func restore[T any](sent **T, filled, read *T) {
	if reflect.DeepEqual(*sent, filled) {
		*sent = read
	}
}
