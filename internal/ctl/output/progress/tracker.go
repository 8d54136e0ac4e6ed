package progress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Target is a service that a command has changed, and whose progress is shown.
type Target struct {
	// Name is the service's name. ID identifies the service even if another service gets its name.
	Name, ID string
	// Version is the version of the service after this change. Progress of older versions is
	// ignored.
	Version uint64
	// Removal reports whether the command removes the service. Stop reports whether it stops a job.
	Removal, Stop bool
	// Revision is the revision that the command rolls out; 0 if the command does not start a
	// rollout.
	Revision uint64
	// Change is the number of the command's change in Service.changes, whose result decides; 0 if there is none.
	Change uint64
	// Moving reports whether the command moves tasks to other nodes. The tasks' records show which
	// ones are still to be moved.
	Moving bool
	// Ports are the ports that the command has added to the service, such as 8080/tcp. Running
	// reports whether the command has added them to running tasks.
	Ports   []string
	Running bool
	// Rollout reports whether the command rolls out a revision whose number it does not know: the
	// service contains this number. Reverts reports whether this revision is an earlier one.
	Rollout, Reverts bool
	// Unchanged reports whether the command has left the service as it was. If the service is in its
	// desired state, it is not monitored.
	Unchanged bool
	// Deployed reports whether the command is `stack deploy`, whose users repeat it to try again.
	Deployed bool
	// stack reports whether the target is a stack that is removed, and not one of its services.
	stack bool
}

// Limits are the time limits of a command that waits for a change.
type Limits struct {
	// Monitor is how long a service must stay in the requested state, without a change in any task,
	// until the command reports success.
	Monitor time.Duration
	// Timeout limits the whole wait. 0: no limit.
	Timeout time.Duration
	// Stall limits the time without progress towards the requested state. 0: no limit.
	Stall time.Duration
	// Undoes is set if the command rolls back when a limit is reached.
	Undoes bool
}

// Verdict is the result of watching a service up to now.
type Verdict int

// Working means that the service has not reached the requested state yet. Arrived means that it has
// reached this state.
const (
	Working Verdict = iota
	Arrived
	// Stuck means that the service will not reach the requested state, or not in time.
	Stuck
)

// Tracker processes the messages about one service. From them it computes the verdict and the texts
// that show the progress. Callers pass the current time to its methods.
type Tracker struct {
	target Target
	limits Limits
	began  time.Time

	latest  *warrenv1.WatchServiceResponse // nil before the first message with this change
	culprit *warrenv1.GetTaskResponse      // the task that caused the reason; may be outdated or nil
	lost    string                         // why the manager cannot be reached; empty if it can
	cause   *warrenv1.Cause                // why the service is stuck; nil if it is not, or if unknown
	removed bool
	rolled  bool // the rollout of the command was complete
	toMove  int  // number of tasks that are still to be moved

	steady   time.Time // since when the service is in the requested state and no task changes; else zero
	calm     time.Time // since when the newest task of each slot is unchanged; zero after an interruption
	slots    []slotState
	nearest  int // the smallest distance from the requested state so far; -1 before the first
	order    order
	advance  advance
	improved time.Time
	// restarted is the time of the last restart of a task; zero if no task has restarted.
	restarted time.Time
	impasse   impasse

	verdict Verdict
	why     string
	rests   bool   // stuck because the rollout is paused or was rolled back
	failed  bool   // stuck because its tasks have ended and are not replaced
	over    bool   // stuck because the run of a job has ended without success
	known   bool   // stuck because of a cause that will not pass by itself
	blocked bool   // stuck because it waits for a service that will never start
	gist    string // a short summary of a rollout that has stopped
	hint    string // what users can do about a service that has arrived
	ended   int    // the number of tasks that have ended with success, if the service needs no more tasks
}

// slotState is what must not change in a slot while the service is being monitored.
type slotState struct {
	task    string
	state   warrenv1.TaskState
	attempt uint32
	message string
}

// order is the requested state. Progress is measured as the distance from this state, so the
// measurement restarts when the requested state changes.
type order struct {
	desired  uint32
	revision uint64
}

// NewTracker returns the tracker of a service that a command changed at the time `now`.
func NewTracker(t Target, l Limits, now time.Time) *Tracker {
	return &Tracker{target: t, limits: l, began: now, improved: now, nearest: -1}
}

// Observe processes a message about the service. The parameter `culprit` is the task that caused
// the reason in the message; nil if there is none or it is not known.
func (t *Tracker) Observe(m *warrenv1.WatchServiceResponse, culprit *warrenv1.GetTaskResponse, now time.Time) {
	t.lost = ""
	if m.GetRemoved() {
		t.removed = true
		t.decide(now)
		return
	}
	if m.GetService().GetMeta().GetVersion() < t.target.Version {
		return
	}
	first := t.latest == nil
	p, before := m.GetProgress(), t.latest.GetProgress()
	t.latest, t.culprit = m, culprit
	if first {
		t.start(m)
	}
	t.observeImpasse(first, now)

	states := make([]slotState, len(p.GetSlots()))
	for i, s := range p.GetSlots() {
		states[i] = slotState{s.GetTaskId(), s.GetState(), s.GetAttempt(), s.GetMessage()}
	}
	listed := len(states) >= int(p.GetDesired()) // the list of slots has a limit
	if t.calm.IsZero() || !listed || !slices.Equal(states, t.slots) || p.GetUpdated() != before.GetUpdated() {
		t.calm = now
	}
	sameTask := func(a, b slotState) bool { return a.task == b.task && a.state == b.state && a.attempt == b.attempt }
	switch {
	case !p.GetConverged() || t.target.Removal || t.toMove > 0:
		t.steady = time.Time{}
	case t.steady.IsZero() && t.target.Revision != 0:
		t.steady = t.calm // the new tasks have already run while the rollout watched them
	case t.steady.IsZero() || !slices.EqualFunc(states, t.slots, sameTask):
		t.steady = now
	}
	if restarted(t.slots, states) {
		t.restarted = now
	}
	t.slots = states

	if o := (order{p.GetDesired(), m.GetService().GetRevision()}); o != t.order {
		t.order, t.nearest = o, -1
	}
	if d := t.distance() + t.toMove; t.nearest < 0 || d < t.nearest {
		t.nearest, t.improved = d, now
	}
	if a := advanceOf(m.GetService().GetRollout()); a != t.advance {
		t.advance, t.improved = a, now
	}
	t.decide(now)
}

// start sets the fields of the target that the command could not know. They depend on the first
// message about the service.
func (t *Tracker) start(m *warrenv1.WatchServiceResponse) {
	s := m.GetService()
	if m.GetProgress().GetRunsToEnd() {
		t.limits.Monitor = 0 // a program that has succeeded cannot fail later
	}
	// A deploy also waits for an unfinished rollout if it changes only labels or replicas.
	r := s.GetRollout()
	repeated := t.target.Unchanged ||
		t.target.Deployed && t.target.Running && r != nil && r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
	own, _ := t.changes()
	switch {
	case own != nil:
		t.target.Revision = own.GetRevision()
	case t.target.Unchanged && m.GetProgress().GetConverged():
		t.limits.Monitor = 0
	case t.inferFailedRevision() != 0:
		t.target.Revision = t.inferFailedRevision()
	case t.target.Rollout, repeated && s.GetRevision() > 1 && !s.GetReverted():
		// If the command is repeated, the first command has started the rollout.
		t.target.Revision = s.GetRevision()
		if t.rolling() {
			t.target.Change = CurrentChange(s)
		}
	}
}

// Move sets how many tasks are still to be moved. Call it before Observe with the message that this
// number belongs to.
func (t *Tracker) Move(left int) { t.toMove = left }

// distance returns how far the service is from the requested state: the number of tasks that must
// still start, be updated or stop. For a job, it is the number of tasks that have not completed.
func (t *Tracker) distance() int {
	p := t.latest.GetProgress()
	if t.isJob() {
		return apart(p.GetDesired(), t.latest.GetService().GetJob().GetCompleted())
	}
	return apart(p.GetDesired(), p.GetRunning()) + apart(p.GetDesired(), p.GetUpdated()) + int(p.GetStopping())
}

func apart(a, b uint32) int { return int(max(a, b) - min(a, b)) }

// Lose records that the manager cannot be reached. The given text is shown to users. It is empty
// while the interruption is too short to show it.
func (t *Tracker) Lose(why string) {
	t.lost = why
	// Without messages, it is not known whether the tasks still run unchanged.
	t.steady, t.calm = time.Time{}, time.Time{}
}

// Gone records that the service no longer exists.
func (t *Tracker) Gone(now time.Time) {
	t.removed = true
	t.decide(now)
}

// Verdict returns the verdict at the time `now` and, if the service is stuck, the reason.
func (t *Tracker) Verdict(now time.Time) (Verdict, string) {
	t.decide(now)
	return t.verdict, t.why
}

// Next returns the time at which the verdict can change although nothing new was observed. It
// returns the zero time if there is no such time.
func (t *Tracker) Next() time.Time {
	var next time.Time
	for _, at := range []time.Time{
		t.arrivesAt(),
		t.stuckAt(),
		after(t.improved, t.limits.Stall, t.limits.Stall > 0),
		after(t.began, t.limits.Timeout, t.limits.Timeout > 0),
	} {
		if !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	return next
}

func after(t time.Time, d time.Duration, counts bool) time.Time {
	if !counts {
		return time.Time{}
	}
	return t.Add(d)
}

// decide sets the verdict. Once the verdict is Arrived or Stuck, it does not change.
func (t *Tracker) decide(now time.Time) {
	reached := func(since time.Time, d time.Duration) bool { return !now.Before(since.Add(d)) }
	switch {
	case t.verdict != Working:
	case t.removed && t.target.Removal:
		t.verdict = Arrived
	case t.removed:
		t.verdict, t.why = Stuck, "it was removed in the meantime"
	case t.decideReplaced():
	case t.isJob() && t.decideJob():
	case !t.isJob() && (t.decideRollout() || t.decideFailed()):
	case !t.isJob() && !t.steady.IsZero() && reached(t.arrivesAt(), 0) && !t.rolling():
		t.settle()
	case !t.isJob() && t.decideEnded():
	case t.decideStuck(now):
	case t.limits.Timeout > 0 && reached(t.began, t.limits.Timeout):
		t.verdict, t.why = Stuck, "not complete within "+t.limits.Timeout.String()
	case t.limits.Stall > 0 && (t.holding() || t.awaitsOther() || (t.isJob() || t.runsToEnd()) && t.works(now)):
		t.improved = now // the service waits on purpose or works, so this time does not count as a stall
	case t.limits.Stall > 0 && reached(t.improved, t.limits.Stall):
		t.verdict, t.why = Stuck, "no progress for "+t.limits.Stall.String()
	}
}

// decideEnded sets the verdict of a service whose tasks end by themselves and are not replaced. It
// reports whether it has set the verdict.
func (t *Tracker) decideEnded() bool {
	m := t.latest
	condition := m.GetService().GetSpec().GetTask().GetRestart().GetCondition()
	restarts := condition != warrenv1.RestartCondition_RESTART_CONDITION_NONE // after a failure
	if t.target.Removal || restarts && condition != warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE {
		return false
	}
	if t.runsToEnd() && t.rolling() {
		return false // the rollout decides, and may roll back
	}
	slots := m.GetProgress().GetSlots()
	if len(slots) == 0 || len(slots) != int(m.GetProgress().GetDesired()) {
		return false
	}
	failed := 0
	for _, s := range slots {
		if !s.GetCurrent() || !view.Ended(s.GetState()) {
			return false
		}
		if s.GetState() != warrenv1.TaskState_TASK_STATE_COMPLETE {
			failed++
		}
	}
	if failed > 0 && restarts {
		return false
	}
	t.verdict, t.ended = Arrived, len(slots)-failed
	if failed > 0 {
		t.failed = true
		t.verdict, t.why = Stuck, fmt.Sprintf("%d of %d tasks ended without success, and its restart condition is none", failed, len(slots))
		if t.runsToEnd() {
			t.why = "has failed"
		}
	}
	return true
}

// Counts returns a short summary of the service's progress.
func (t *Tracker) Counts() string {
	p := t.latest.GetProgress()
	switch {
	case t.removed:
		return "removed"
	case t.latest == nil:
		return "waiting for the manager"
	case t.target.Removal:
		if left := p.GetRunning() + p.GetStopping(); left > 0 {
			return fmt.Sprintf("removing, %d not deleted yet", left)
		}
		return "removing"
	case t.isJob():
		return t.jobCounts()
	case t.runsToEnd():
		return t.endCounts()
	}
	if t.ended > 0 {
		return fmt.Sprintf("%d/%d complete", t.ended, p.GetDesired())
	}
	var said string
	if t.underWay() {
		said = fmt.Sprintf("%d/%d updated", p.GetUpdated(), p.GetDesired())
		if p.GetRunning() != p.GetDesired() {
			said += fmt.Sprintf(", %d running", p.GetRunning())
		}
	} else {
		said = fmt.Sprintf("%d/%d running", p.GetRunning(), p.GetDesired())
		if p.GetUpdated() != p.GetRunning() {
			said += fmt.Sprintf(", %d updated", p.GetUpdated())
		}
	}
	if n := p.GetUnhealthy(); n > 0 {
		said += fmt.Sprintf(", %d unhealthy", n)
	}
	if t.toMove > 0 {
		said += fmt.Sprintf(", %d to move", t.toMove)
	}
	if n := p.GetStopping(); n > 0 {
		said += fmt.Sprintf(", %d stopping", n)
	}
	return said
}

// ending returns the text that follows the numbers when a service has reached the requested state,
// such as ", done".
func (t *Tracker) ending() string {
	switch {
	case t.target.Removal:
		return ""
	case t.gist != "":
		return ", " + t.gist
	}
	return ", done"
}

// Stages returns how many tasks are in each state before running: "2 preparing, 1 starting".
func (t *Tracker) Stages() string {
	number, prepared := map[warrenv1.TaskState]int{}, 0
	for _, s := range t.latest.GetProgress().GetSlots() {
		switch {
		case s.GetState() >= warrenv1.TaskState_TASK_STATE_RUNNING:
		case s.GetHeld() && s.GetPrepared():
			prepared++
		default:
			number[s.GetState()]++
		}
	}
	var said []string
	for state := warrenv1.TaskState_TASK_STATE_PENDING; state < warrenv1.TaskState_TASK_STATE_RUNNING; state++ {
		if n := number[state]; n > 0 {
			said = append(said, fmt.Sprintf("%d %s", n, view.State(state)))
		}
	}
	if prepared > 0 {
		said = append(said, fmt.Sprintf("%d prepared", prepared))
	}
	return strings.Join(said, ", ")
}

// Doing returns the message of the first task that is being prepared, such as the progress of its
// image pull.
func (t *Tracker) Doing() string {
	for _, s := range t.latest.GetProgress().GetSlots() {
		if s.GetState() == warrenv1.TaskState_TASK_STATE_PREPARING && s.GetMessage() != "" {
			return t.slotName(s) + ": " + output.OneLine(s.GetMessage())
		}
	}
	return ""
}

func (t *Tracker) slotName(s *warrenv1.SlotProgress) string {
	if s.GetSlot() != 0 {
		return fmt.Sprintf("%s.%d", t.target.Name, s.GetSlot())
	}
	return t.target.Name + "." + view.ShortID(cmp.Or(s.GetNodeId(), s.GetTaskId()))
}

// Reason returns why the service has not reached the requested state: the task, how it ended, its
// node and the error.
func (t *Tracker) Reason() string {
	if t.lost != "" {
		return t.lost
	}
	p := t.latest.GetProgress()
	reason := output.OneLine(p.GetReason())
	ofRollout := p.GetReasonTaskId() == ""
	required, _ := t.closedPorts()
	switch {
	case reason == "" || t.verdict == Arrived:
		return ""
	case t.waitCode() != 0:
		return "" // the phase says for what the rollout waits
	case p.GetConverged() && len(required) == 0:
		return "" // only ports are closed that the program may open later
	case ofRollout && t.target.Removal:
		return "" // removing a service does not wait for a rollout
	case ofRollout && t.verdict == Working && t.Phase(time.Time{}) != "":
		return "" // the phase already shows the reason
	}
	task := t.culprit.GetEntry().GetTask()
	if ofRollout || task.GetMeta().GetId() != p.GetReasonTaskId() {
		return reason
	}
	where := view.TaskName(task, t.culprit.GetEntry().GetNodeHostname())
	if state := task.GetStatus().GetState(); view.Ended(state) {
		where += ": " + view.State(state)
	}
	if host := t.culprit.GetEntry().GetNodeHostname(); host != "" {
		where += " on " + host
	}
	return where + ": " + reason
}

// LastOutput returns the last lines of output of the task that caused the reason.
func (t *Tracker) LastOutput(lines int) []string {
	if t.Reason() == "" || t.lost != "" || t.culprit.GetEntry().GetTask().GetMeta().GetId() != t.latest.GetProgress().GetReasonTaskId() {
		return nil
	}
	return lastLines(t.culprit.GetEntry().GetTask().GetStatus().GetExit().GetLastOutput(), lines)
}

// reasonAge returns how long ago the reason arose.
func (t *Tracker) reasonAge(now time.Time) string {
	if at := t.latest.GetProgress().GetReasonAt(); at != nil && t.lost == "" {
		return view.Ago(at, now)
	}
	return ""
}
