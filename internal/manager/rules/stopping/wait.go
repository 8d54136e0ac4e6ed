package stopping

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Situation is a reason not to stop or replace a task now.
type Situation int

// The situations that MayStop reports.
const (
	AtWork          Situation = iota // the task runs a migration, or a step of pre_start
	NodeFault                        // after the stop, a fault of the node would keep the slot without a working task
	InUse                            // a migration is at work, and depends on the task's service
	MemberMissing                    // too many other tasks of the service are unavailable
	DependentRuns                    // a task that depends on the service is being removed too, and has not ended
	DependentOnNode                  // a task that depends on the service has not left the drained node
	MirrorBehind                     // the next task could not start before a mirrored volume is copied
)

// The situations that MayReplace reports.
const (
	BoundToNode Situation = MirrorBehind + 1 + iota // by the policy for lost nodes, or by data on the node
	NoOtherNode                                     // no other node could take a replacement
	MayRun                                          // the program may run already, and must not run twice
)

// Wait explains why a task is not stopped or replaced now.
type Wait struct {
	Situation Situation
	// Task is the task that stays.
	Task *warrenv1.Task
	// Other is the task that is at work, is missing, is stopping, or is on the node with the fault.
	Other *warrenv1.Task
	// Fault is set if a fault of the node of Other causes the wait.
	Fault *warrenv1.NodeFault
	// Until is when the answer can change although the state does not, or the zero time.
	Until time.Time
	// Lasting is set if an update can do nothing to end the wait. Its progress deadline then does not run.
	Lasting bool

	rule         *Rule
	volume, node string // for MirrorBehind
}

// ErrBusy marks the error of a command that has not stopped a task because of a Wait that is Busy.
var ErrBusy = errors.New("try again later")

// Busy reports whether the wait ends by itself: a migration or a step is at work, or the missing member is
// stopped for a command on its volume.
func (w *Wait) Busy() bool {
	if w.Situation != MemberMissing {
		return w.Situation == AtWork || w.Situation == InUse
	}
	s := w.rule.s
	for _, v := range slot.Volumes(s, w.Other, w.rule.service.GetSpec().GetTask()) {
		held := func(c *warrenv1.VolumeCopy) bool { return c.GetHold() != nil }
		if id := v.GetMeta().GetId(); s.Mirror(id).GetHold() != nil || slices.ContainsFunc(slices.Collect(s.VolumeCopies(id)), held) {
			return true
		}
	}
	return false
}

// Precedes reports whether users should see w instead of another wait.
func (w *Wait) Precedes(other *Wait) bool {
	return w.Lasting && (!other.Lasting || w.Situation < other.Situation)
}

func (r *Rule) name(t *warrenv1.Task) string { return lifecycle.Name(t, r.s.Hostname(t.GetNodeId())) }

// While returns the end of the sentence "The task is not stopped while …", for a result of MayStop.
func (w *Wait) While() string {
	r := w.rule
	switch {
	case w.Fault != nil:
		return "node " + r.s.Hostname(w.Other.GetNodeId()) + " could not restart " + r.name(w.Other) + ": " + w.fault()
	case w.Situation == AtWork:
		return "it runs " + work(w.Other)
	case w.Situation == InUse:
		return r.name(w.Other) + ", which depends on it, runs " + work(w.Other)
	case w.Situation == DependentRuns:
		return r.name(w.Other) + ", which depends on it, is stopping"
	case w.Situation == DependentOnNode:
		return r.name(w.Other) + ", which depends on it, has not left the node"
	case w.Situation == MirrorBehind:
		if m := mirroring.BundleOf(r.s, w.volume).Undecided(w.node); m != nil {
			return "the copies of volume " + m.GetVolumeName() + " differ"
		}
		return "node " + r.s.Hostname(w.node) + " has no current copy of volume " + w.volume
	case slot.Serving(w.Other) && lifecycle.Wanted(w.Other) && !slot.Silent(r.s.Node(w.Other.GetNodeId())):
		return r.name(w.Other) + " may still be joining the others"
	}
	return r.name(w.Other) + " is unavailable"
}

// String returns a sentence that names the task, and why it stays.
func (w *Wait) String() string { return w.rule.name(w.Task) + " is not stopped while " + w.While() }

func (w *Wait) fault() string {
	return reason.Fault(w.Fault, specs.FileSystemOf(w.rule.s.Node(w.Other.GetNodeId()), w.Fault))
}

// work names what a task at work runs.
func work(t *warrenv1.Task) string {
	if step := t.GetStatus().GetRunningStep(); step > 0 {
		return reason.HookName(reason.PreStart, step)
	}
	return "a migration"
}

// Flag returns the flag with which an update does not wait.
func (w *Wait) Flag() string {
	if w.Situation == AtWork || w.Situation == InUse {
		return "--no-deps"
	}
	return "--ignore-unavailable"
}

// Reason returns a lasting wait as the reason of a rollout.
func (w *Wait) Reason() *warrenv1.Reason {
	r, node := w.rule, w.rule.s.Hostname(w.Other.GetNodeId())
	if w.Fault != nil {
		// Clients of earlier versions show the text of a code that they do not know only if it has no details.
		return &warrenv1.Reason{
			Code: warrenv1.ReasonCode_REASON_CODE_ROLLOUT_NODE_FAULT,
			Text: reason.Clip("does not stop " + r.name(w.Other) + ", because a new task could not start on node " + node + ": " + w.fault()),
		}
	}
	d := &warrenv1.RolloutReason{Task: r.name(w.Other), TaskId: w.Other.GetMeta().GetId()}
	why := &warrenv1.Reason{Details: &warrenv1.Reason_Rollout{Rollout: d}}
	if w.Situation != MemberMissing {
		why.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_AWAITS_SERVICE
		why.Text = reason.Clip("does not stop " + r.name(w.Task) + " while " + w.While())
		d.Dependency = &warrenv1.DependencyReason{
			Service: w.Other.GetServiceName(), Condition: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED,
		}
		d.TaskProblem = fmt.Sprintf("still runs revision %d", w.Other.GetRevision())
		return why
	}
	why.Code = warrenv1.ReasonCode_REASON_CODE_ROLLOUT_UNAVAILABLE
	d.Unavailable, d.Slots = uint32(r.Away()), specs.Replicas(r.service.GetSpec())
	switch n := r.s.Node(w.Other.GetNodeId()); {
	case n == nil:
		d.TaskProblem = "was lost with its node, and fits on no other node"
	case n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN:
		d.TaskProblem = "node " + node + " is down"
	default:
		d.TaskProblem = "node " + node + " does not answer"
	}
	return why
}
