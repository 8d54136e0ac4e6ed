package serviceops

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The rollout loop uses these values for the fields that a policy does not set.
const (
	defaultMonitor          = 5 * time.Second
	defaultProgressDeadline = 10 * time.Minute
)

const (
	blueGreen = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN
	canary    = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY
)

// checkPolicies checks a service's policies for updates, rollbacks and lost nodes against the rules
// that cannot be written in the .proto files.
func checkPolicies(spec *warrenv1.ServiceSpec) []reason.Problem {
	update, rollback := spec.GetUpdate(), spec.GetRollback()
	broken := checkPolicy("update", update, update)
	broken = append(broken, checkPolicy("rollback", rollback, effectiveRollback(rollback, update))...)
	broken = append(broken, checkSideBySide(spec, "update", update, update)...)
	broken = append(broken, checkSideBySide(spec, "rollback", rollback, effectiveRollback(rollback, update))...)
	broken = append(broken, checkWeights(spec)...)
	if rollback.GetFailureAction() == warrenv1.FailureAction_FAILURE_ACTION_ROLLBACK {
		broken = append(broken, reason.NewProblem("rollback.failure_action", "a rollback that fails cannot be rolled back: use pause or continue",
			"spec", "rollback", "failure_action"))
	}
	if loss := spec.GetNodeLoss(); loss.GetWait() != nil && loss.GetAction() != warrenv1.NodeLossAction_NODE_LOSS_ACTION_WAIT {
		broken = append(broken, reason.NewProblem("node_loss.wait", "is only possible with the action wait: set the action to wait, or remove this field",
			"spec", "node_loss", "wait"))
	}
	return broken
}

// checkRestart refuses a maximum delay below the first delay: nodes would ignore the maximum.
func checkRestart(p *warrenv1.RestartPolicy) []reason.Problem {
	first, longest := p.GetDelay().AsDuration(), p.GetMaxDelay().AsDuration()
	if p.GetMaxDelay() == nil || first <= longest {
		return nil
	}
	return []reason.Problem{reason.NewProblem("restart.max_delay",
		fmt.Sprintf("the maximum delay, %s, is shorter than the first delay, %s: raise the maximum, or lower the first delay (--restart-delay)", times.FormatDuration(longest), times.FormatDuration(first)),
		"spec", "task", "restart", "max_delay")}
}

// effectiveRollback returns the policy that applies to rollbacks. If the policy for rollbacks does
// not contain a field, its value comes from the policy for updates. The result contains only the
// fields that checkPolicy needs.
func effectiveRollback(rollback, update *warrenv1.UpdatePolicy) *warrenv1.UpdatePolicy {
	return &warrenv1.UpdatePolicy{
		Order:            cmp.Or(rollback.GetOrder(), update.GetOrder()),
		Strategy:         cmp.Or(rollback.GetStrategy(), update.GetStrategy()),
		Monitor:          cmp.Or(rollback.GetMonitor(), update.GetMonitor()),
		ProgressDeadline: cmp.Or(rollback.GetProgressDeadline(), update.GetProgressDeadline()),
	}
}

// checkPolicy checks one policy. The argument p contains only the fields that the user has set. The
// argument `whole` also contains the values that a policy for rollbacks inherits from the policy
// for updates.
func checkPolicy(name string, p, whole *warrenv1.UpdatePolicy) []reason.Problem {
	if p == nil {
		return nil
	}
	var broken []reason.Problem
	in := func(path ...string) []string {
		return append([]string{"spec", name}, path...)
	}
	if math.IsNaN(p.GetMaxFailureRatio()) {
		broken = append(broken, reason.NewProblem("max_failure_ratio", "must be a number from 0 to 1, such as 0.2", in("max_failure_ratio")...))
	}
	monitor, deadline := specs.Duration(whole.GetMonitor(), defaultMonitor), specs.Duration(whole.GetProgressDeadline(), defaultProgressDeadline)
	if deadline <= monitor {
		broken = append(broken, reason.NewProblem("progress_deadline",
			fmt.Sprintf("the deadline, %s, is shorter than the monitor time, %s, so no task could become good in time: raise the deadline or lower the monitor time", times.FormatDuration(deadline), times.FormatDuration(monitor)),
			in("progress_deadline")...))
	}
	for i := 1; i < len(p.GetCanary()); i++ {
		if was, now := p.GetCanary()[i-1].GetWeight(), p.GetCanary()[i].GetWeight(); now <= was {
			broken = append(broken, reason.NewProblem("canary.weight", fmt.Sprintf("each step needs a higher weight than the one before: use more than %d, or remove this step", was),
				in(fmt.Sprintf("canary[%d]", i), "weight")...))
		}
	}
	if len(p.GetCanary()) > 0 && whole.GetStrategy() != canary {
		broken = append(broken, reason.NewProblem("canary", "is only possible with the strategy canary: set the strategy to canary, or remove the steps", in("canary")...))
	}
	if p.GetKeep() != nil && whole.GetStrategy() != blueGreen {
		broken = append(broken, reason.NewProblem("keep", "is only possible with the strategy blue-green: set the strategy to blue-green, or remove this field", in("keep")...))
	}
	if p.GetManual() && whole.GetStrategy() != blueGreen {
		broken = append(broken, reason.NewProblem("manual", "is only possible with the strategy blue-green: set the strategy to blue-green, or remove this field", in("manual")...))
	}
	return broken
}

// checkSideBySide refuses a strategy that runs tasks of two revisions at the same time if these
// tasks need the same port of their node.
func checkSideBySide(spec *warrenv1.ServiceSpec, name string, p, whole *warrenv1.UpdatePolicy) []reason.Problem {
	strategy := rolloutpolicy.Strategy(spec, name == "rollback")
	if strategy != blueGreen && strategy != canary || name == "rollback" && p == nil {
		// The service has no policy for rollbacks, so it uses its policy for updates. The error is
		// already reported for that policy.
		return nil
	}
	what := "the strategy " + texts.Enum(strategy) + " runs tasks of both revisions at the same time"
	var broken []reason.Problem
	if whole.GetOrder() == warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST {
		broken = append(broken, reason.NewProblem("strategy", what+", which the order stop-first does not allow: use start-first, or the strategy rolling",
			"spec", name, "order"))
	}
	if name == "rollback" && staged(spec.GetUpdate()) {
		return broken // reported above
	}
	if spec.GetTask().GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_HOST {
		broken = append(broken, reason.NewProblem("strategy", what+", but they would use the same ports of their node: use the strategy rolling, or another network mode",
			"spec", name, "strategy"))
	}
	// The rule also applies to ports that Warren chooses, because all tasks of a service publish the
	// same port.
	if len(spec.GetTask().GetHostPorts()) > 0 {
		broken = append(broken, reason.NewProblem("strategy", what+", but both would need this port of their node: publish it with mode=ingress, or use the strategy rolling",
			"spec", "task", fmt.Sprintf("host_ports[%d]", 0), "published"))
	}
	return broken
}

// checkWeights refuses the strategy canary in endpoint mode dnsrr. Canary sends a percentage of the
// connections to the new revision, but in this mode clients choose among the tasks' addresses
// themselves. Blue-green is possible: the service's name first resolves only to tasks of the old
// revision, and then only to tasks of the new revision.
func checkWeights(spec *warrenv1.ServiceSpec) []reason.Problem {
	if spec.GetEndpoint().GetMode() != warrenv1.EndpointMode_ENDPOINT_MODE_DNSRR {
		return nil
	}
	for name, p := range map[string]*warrenv1.UpdatePolicy{"update": spec.GetUpdate(), "rollback": spec.GetRollback()} {
		if p.GetStrategy() == canary && (name == "update" || spec.GetUpdate().GetStrategy() != canary) {
			return []reason.Problem{reason.NewProblem("strategy",
				"the strategy canary sends a percentage of the connections to the new tasks, which is not possible in endpoint mode dnsrr, where clients choose an address themselves: "+
					"use endpoint mode vip, or the strategy blue-green or rolling", "spec", name, "strategy")}
		}
	}
	return nil
}
