package condition

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The states of conditions.
const (
	Working   = warrenv1.ConditionState_CONDITION_STATE_WORKING
	Changing  = warrenv1.ConditionState_CONDITION_STATE_CHANGING
	Degraded  = warrenv1.ConditionState_CONDITION_STATE_DEGRADED
	Down      = warrenv1.ConditionState_CONDITION_STATE_DOWN
	Completed = warrenv1.ConditionState_CONDITION_STATE_COMPLETED
	Failed    = warrenv1.ConditionState_CONDITION_STATE_FAILED
)

// maxAffected limits the length of Condition.affected.
const maxAffected = 20

// Judge computes the conditions of the objects in one snapshot, at one time. It keeps intermediate
// results, so use one Judge for a whole list. It is not safe for concurrent use.
type Judge struct {
	state.Snapshot
	now   time.Time
	known *cache
}

type cache struct {
	own map[string]*warrenv1.Condition // by the id of the service: see Judge.own
	// lostCopies reports whether a schedule is paused because a volume has lost its data. It is nil until
	// it is needed.
	lostCopies *bool
	// Both indexes are nil until they are needed.
	dependents map[string][]*warrenv1.Service // by the name in depends_on
	stacks     map[string][]*warrenv1.Service // by the name of the stack
}

// New returns a judge of the snapshot s at the time `now`.
func New(s state.Snapshot, now time.Time) Judge {
	return Judge{s, now, &cache{own: map[string]*warrenv1.Condition{}}}
}

func (s Judge) indexes() *cache {
	if k := s.known; k.stacks == nil {
		k.dependents, k.stacks = map[string][]*warrenv1.Service{}, map[string][]*warrenv1.Service{}
		for service := range s.Services() {
			k.stacks[stackOf(service)] = append(k.stacks[stackOf(service)], service)
			for _, d := range service.GetSpec().GetDependsOn() {
				k.dependents[d.GetService()] = append(k.dependents[d.GetService()], service)
			}
		}
	}
	return s.known
}

func stackOf(service *warrenv1.Service) string {
	return service.GetSpec().GetLabels()[specs.StackLabel]
}

// severity orders states from good to bad.
func severity(state warrenv1.ConditionState) int {
	return slices.Index([]warrenv1.ConditionState{Completed, Working, Changing, Degraded, Failed, Down}, state)
}

// condition returns a condition with the first cause as its reason. It omits a zero time.
func (s Judge) condition(state warrenv1.ConditionState, since time.Time, why []*warrenv1.Cause) *warrenv1.Condition {
	c := &warrenv1.Condition{State: state}
	if since.Unix() > 0 && !since.After(s.now) { // the time can come from the clock of a node
		c.Since = timestamppb.New(since)
	}
	if len(why) > 0 {
		c.Reason, c.Remedy = why[0].GetMessage(), why[0].GetRemedy()
	}
	return c
}

// because returns a list with one cause.
func because(message, remedy string) []*warrenv1.Cause {
	return []*warrenv1.Cause{{Message: message, Remedy: remedy}}
}

// fromCauses returns the condition that the worst cause gives its object. If no cause has a state,
// the object works, since the given time.
func (s Judge) fromCauses(all causes, since time.Time) *warrenv1.Condition {
	state := Working
	for _, c := range all {
		if severity(c.state) > severity(state) {
			state = c.state
		}
	}
	worst := slices.DeleteFunc(slices.Clone(all), func(c cause) bool { return c.state != state })
	why := worst.list()
	if len(worst) > 0 {
		since = time.Unix(0, worst[0].at)
	}
	return s.condition(state, since, why)
}

// validUntil sets c.ValidUntil to `at`, unless `at` is in the past or c already expires earlier.
func (s Judge) validUntil(c *warrenv1.Condition, at time.Time) {
	if at.After(s.now) && (c.GetValidUntil() == nil || at.Before(c.GetValidUntil().AsTime())) {
		c.ValidUntil = timestamppb.New(at)
	}
}

// affect sets c.Affected to the objects that are degraded, down or failed, the worst first.
func affect(c *warrenv1.Condition, objects []*warrenv1.AffectedObject) {
	objects = slices.DeleteFunc(objects, func(o *warrenv1.AffectedObject) bool { return !specs.IsProblem(o.GetState()) })
	slices.SortFunc(objects, func(a, b *warrenv1.AffectedObject) int {
		return cmp.Or(severity(b.GetState())-severity(a.GetState()),
			cmp.Compare(a.GetObject(), b.GetObject()), cmp.Compare(a.GetName(), b.GetName()))
	})
	c.Affected, c.AffectedCount = objects[:min(len(objects), maxAffected)], uint32(len(objects))
}
