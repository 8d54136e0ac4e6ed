// Package rolloutpolicy returns the rules by which a service's tasks are replaced now: the users'
// settings, and defaults for what users have not set. The rules come from the service's update
// policy, or during a rollback from its rollback policy.
//
// Start with Of. The package makes no decisions and reads only the service. So the control loops,
// the shares of connections and the API all use the same rules.
package rolloutpolicy

import (
	"cmp"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Defaults of an update policy.
const (
	DefaultMonitor          = 5 * time.Second
	DefaultProgressDeadline = 10 * time.Minute
	DefaultKeep             = 5 * time.Minute
	DefaultWeight           = 10
)

// Policy is an update policy with all defaults filled in.
type Policy struct {
	Parallelism int
	Delay       time.Duration
	// Monitor is the monitor time: how long a new task must serve before the rollout counts it as
	// good.
	Monitor          time.Duration
	MaxFailureRatio  float64
	Action           warrenv1.FailureAction
	ProgressDeadline time.Duration
	MaxUnavailable   int
	// Order is what the service's own spec requires. stopping.ModeOf also looks at other services.
	Order
	// With stop-first order, Strategy is always rolling, because the other strategies need old and
	// new tasks side by side.
	Strategy warrenv1.RolloutStrategy
	Canary   []*warrenv1.CanaryStep
	// Keep is how long a blue-green rollout keeps the old tasks. A rollback does not keep the tasks
	// that it replaces.
	Keep   time.Duration
	Manual bool
}

// Of returns the policy that applies to a service now: its rollback policy during a rollback, else
// its update policy.
func Of(service *warrenv1.Service) Policy {
	update, back := service.GetSpec().GetUpdate(), service.GetSpec().GetRollback()
	rollback := rollingBack(service)
	p := Policy{
		Parallelism:      int(pick(rollback, back.GetParallelism(), update.GetParallelism())),
		Delay:            specs.Duration(pick(rollback, back.GetDelay(), update.GetDelay()), 0),
		Monitor:          specs.Duration(pick(rollback, back.GetMonitor(), update.GetMonitor()), DefaultMonitor),
		MaxFailureRatio:  pick(rollback, back.GetMaxFailureRatio(), update.GetMaxFailureRatio()),
		ProgressDeadline: specs.Duration(pick(rollback, back.GetProgressDeadline(), update.GetProgressDeadline()), DefaultProgressDeadline),
		MaxUnavailable:   int(pick(rollback, back.GetMaxUnavailable(), update.GetMaxUnavailable())),
		Order:            order(service.GetSpec(), rollback),
		Keep:             specs.Duration(update.GetKeep(), DefaultKeep),
	}
	p.Parallelism = max(1, p.Parallelism)
	p.MaxUnavailable = cmp.Or(p.MaxUnavailable, p.Parallelism)
	if rollback {
		p.Action, p.Manual = rollbackAction(back.GetFailureAction()), back.GetManual()
	} else {
		p.Action, p.Manual = cmp.Or(update.GetFailureAction(), warrenv1.FailureAction_FAILURE_ACTION_ROLLBACK), update.GetManual()
	}
	p.Strategy, p.Canary = strategy(update, back, rollback)
	if p.StopFirst {
		p.Strategy = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING
	}
	return p
}

// Underway reports whether a rollout is neither complete nor abandoned.
func Underway(r *warrenv1.Rollout) bool {
	switch r.GetState() {
	case warrenv1.RolloutState_ROLLOUT_STATE_RUNNING, warrenv1.RolloutState_ROLLOUT_STATE_PAUSED, warrenv1.RolloutState_ROLLOUT_STATE_WAITING:
		return true
	}
	return false
}

// Replacing reports whether a rollout may replace tasks now: it is running, and waits for no other
// service.
func Replacing(r *warrenv1.Rollout) bool {
	return r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_RUNNING && len(r.GetAwaited()) == 0
}

// SideBySide reports whether a service's rollout now keeps tasks of two revisions side by side.
// With blue-green, this lasts until the old tasks stop. With canary, it lasts until the last step
// has ended.
func SideBySide(service *warrenv1.Service) bool {
	r := service.GetRollout()
	if !Underway(r) && r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED || r.GetFrom() == r.GetTo() {
		return false
	}
	switch p := Of(service); p.Strategy {
	case warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN:
		// A rollback does not keep the tasks of the revision that it replaces. These tasks can stop
		// as soon as the other revision receives all connections.
		return !r.GetRollback() || r.GetWeight() < 100
	case warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY:
		return int(r.GetStep()) < len(p.Canary)
	}
	return false
}

// rollingBack reports whether the rollback policy applies to a service.
func rollingBack(service *warrenv1.Service) bool {
	r := service.GetRollout()
	return r.GetRollback() && (Underway(r) || r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED)
}

// Order says how the old and the new task of a slot follow each other.
type Order struct {
	// StopFirst is set if the old task stops before the new one starts.
	StopFirst bool
	// Overlap is set if it does no harm when both tasks run at the same time.
	Overlap bool
	// InPlace is set if the tasks only read volumes of their node. They cannot leave this node, so a drain
	// must stop them first. But an update starts the new task first if the node has room for both.
	InPlace bool
}

// order returns the order of a service's updates or rollbacks. Users can set it, except for jobs. By
// default, the old task stops first if both tasks could damage the same files, such as those of a database,
// or if the new task may not fit beside the old one.
func order(spec *warrenv1.ServiceSpec, rollback bool) Order {
	task, chosen := spec.GetTask(), pick(rollback, spec.GetRollback().GetOrder(), spec.GetUpdate().GetOrder())
	// The other strategies must run old and new tasks side by side. Who chooses one needs free devices, and
	// a program that allows two writers.
	rolling := Strategy(spec, rollback) == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING
	switch {
	case specs.IsJob(spec), chosen == warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST:
		return Order{StopFirst: true}
	case chosen == warrenv1.UpdateOrder_UPDATE_ORDER_START_FIRST:
		return Order{Overlap: true}
	case writesSharedFiles(task) && (rolling || specs.HasLocalVolumes(task)), len(specs.Providers(task)) > 0:
		return Order{StopFirst: true}
	case task.GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_HOST, takesFixedPorts(task),
		len(task.GetReservations().GetDevices()) > 0 && (rolling || specs.HasLocalVolumes(task)):
		return Order{StopFirst: true, Overlap: !writesSharedFiles(task)}
	}
	return Order{StopFirst: specs.HasLocalVolumes(task), InPlace: specs.HasLocalVolumes(task), Overlap: true}
}

// writesSharedFiles reports whether two tasks of a slot would write to the same files.
func writesSharedFiles(t *warrenv1.TaskSpec) bool {
	for range specs.WrittenMounts(t) {
		return true
	}
	return false
}

// takesFixedPorts reports whether two tasks of a template would need the same port of their node,
// because the template specifies the port's number. Ports that the node chooses never conflict.
func takesFixedPorts(t *warrenv1.TaskSpec) bool {
	return slices.ContainsFunc(t.GetHostPorts(), func(p *warrenv1.PortSpec) bool { return p.GetPublished() != 0 })
}

// rollbackAction returns what happens when a rollback fails. Another rollback might start an
// endless series of rollbacks, so the rollout pauses instead.
func rollbackAction(a warrenv1.FailureAction) warrenv1.FailureAction {
	if a == warrenv1.FailureAction_FAILURE_ACTION_CONTINUE {
		return a
	}
	return warrenv1.FailureAction_FAILURE_ACTION_PAUSE
}

// Strategy returns the strategy of a service's updates or rollbacks. With stop-first order, the
// rollout is nevertheless a rolling update: see Policy.Strategy.
func Strategy(spec *warrenv1.ServiceSpec, rollback bool) warrenv1.RolloutStrategy {
	s, _ := strategy(spec.GetUpdate(), spec.GetRollback(), rollback)
	return s
}

// strategy returns the strategy and the steps of a canary. By default, the rollback of a blue-green
// update is also blue-green, and the rollback of a canary is a rolling update, which is the fastest
// way. The rollback policy can specify another strategy.
func strategy(update, back *warrenv1.UpdatePolicy, rollback bool) (warrenv1.RolloutStrategy, []*warrenv1.CanaryStep) {
	s, steps := update.GetStrategy(), update.GetCanary()
	if rollback {
		if s == warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_CANARY {
			s = warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING
		}
		s = cmp.Or(back.GetStrategy(), s)
		if len(back.GetCanary()) > 0 {
			steps = back.GetCanary()
		}
	}
	if len(steps) == 0 {
		steps = []*warrenv1.CanaryStep{{Weight: DefaultWeight}}
	}
	return cmp.Or(s, warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_ROLLING), steps
}

// pick returns the value of a setting that both policies have. During a rollback, it returns the
// rollback policy's value, if this is set. In all other cases, it returns the update policy's
// value.
func pick[T comparable](rollback bool, back, update T) T {
	if !rollback {
		return update
	}
	return cmp.Or(back, update)
}

// Shares returns the share of each revision in a service's new connections, or nil if all serving
// tasks receive connections equally. The result includes revisions with a share of 0: they receive
// connections only if no other revision can.
func Shares(service *warrenv1.Service) []*warrenv1.RevisionShare {
	r := service.GetRollout()
	switch {
	case SideBySide(service):
	case Replacing(r) && !r.GetRollback() && r.GetWeight() == 100:
		// A rolling update of files switches at once. The old task is the reserve.
	case r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE && r.GetKeepUntil() != nil:
		// A completed blue-green rollout keeps the old tasks for some time. They receive no
		// connections.
	default:
		return nil
	}
	weight := min(r.GetWeight(), 100)
	return []*warrenv1.RevisionShare{
		{Revision: r.GetFrom(), Percent: 100 - weight},
		{Revision: r.GetTo(), Percent: weight},
	}
}
