package dispatch

import (
	"fmt"
	"iter"
	"log/slog"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// If the assignments for an agent reach one of these limits, they are divided into several
// messages.
const (
	maxMessageTasks = 1000
	maxMessageBytes = 1 << 20
)

// sentState is the data of a task that must be sent to its agent again if it changes. All other
// changes of a task come from reports of the agent itself, so they are not sent back.
type sentState struct {
	desired warrenv1.DesiredState
	held    bool
	lost    bool // the managers have marked the task as lost
	// image is the digest of the revision's image. A change of the digest is sent only if the task
	// has not started or will restart.
	image string
	// secrets lists the versions of the secrets that the task follows (see secretVersions).
	secrets string
	// steps describes Revision.steps. Only tasks that have not started receive its changes.
	steps string
	// files is Assignment.files_since, in nanoseconds.
	files int64
	// dependsOn lists the names in Assignment.depends_on.
	dependsOn string
}

func stateToSend(s state.Snapshot, t *warrenv1.Task) sentState {
	now := stateWithoutImage(t)
	revision := s.Revision(t.GetServiceId(), t.GetRevision())
	now.image = revision.GetImageDigest()
	if p := revision.GetSteps(); p != nil {
		now.steps = fmt.Sprintln(p.GetDone(), p.GetRunner(), p.GetFailedAt().AsTime().UnixNano(), len(p.GetDigests()))
	}
	if !lifecycle.Ended(t.GetStatus().GetState()) {
		now.secrets = versionsKey(secretVersions(s, revision.GetTask()))
		now.files = filesSince(s, t, revision.GetTask()).AsTime().UnixNano()
		now.dependsOn = strings.Join(dependsOn(s, t), " ")
	}
	return now
}

// stateWithoutImage returns the fields of sentState that depend only on the task.
func stateWithoutImage(t *warrenv1.Task) sentState {
	return sentState{desired: t.GetDesired(), held: t.GetHeld(), lost: t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_LOST}
}

// assigned reports whether t belongs to its node's assignments. A task that was created for a
// certain node is not assigned until the scheduler has accepted it.
func assigned(t *warrenv1.Task) bool {
	return t.GetNodeId() != "" && t.GetStatus().GetState() >= warrenv1.TaskState_TASK_STATE_ASSIGNED
}

// affectsAgent reports whether a change of a task may have to be sent to the task's node.
func affectsAgent(c state.Change) bool {
	before, _ := c.Before.(*warrenv1.Task)
	after, _ := c.After.(*warrenv1.Task)
	return assigned(before) != assigned(after) || stateWithoutImage(before) != stateWithoutImage(after)
}

// sentAssignments records the assignments that were sent in one session and computes the next
// messages.
type sentAssignments struct {
	node string
	// holds is set if the agent has AGENT_FEATURE_HELD_TASKS.
	holds bool
	// mayStop reports whether the agent may already receive the order to stop a task. It returns
	// false while a node may still send connections to the task. As soon as the task may stop, it
	// is marked as changed again, so that the agent receives the order.
	mayStop    func(state.Snapshot, *warrenv1.Task) bool
	openSecret OpenSecret
	logger     *slog.Logger
	sent       map[string]sentState // by task
	// secretUsers records which values of secrets the agent has received.
	secretUsers specs.SecretUsers
}

func newSentAssignments(node string, mayStop func(state.Snapshot, *warrenv1.Task) bool, open OpenSecret, logger *slog.Logger) *sentAssignments {
	return &sentAssignments{
		node: node, mayStop: mayStop, openSecret: open, logger: logger,
		sent: map[string]sentState{},
	}
}

// taskForAgent returns the task as the agent may see it now. If the task should stop but may not
// stop yet, the returned task still has the desired state running. The result is nil for a held task if the
// agent would start it at once.
func (l *sentAssignments) taskForAgent(s state.Snapshot, t *warrenv1.Task) *warrenv1.Task {
	if t.GetHeld() && !l.holds && lifecycle.Wanted(t) {
		return nil
	}
	if t == nil || lifecycle.Wanted(t) || l.mayStop(s, t) {
		return t
	}
	running := proto.CloneOf(t)
	running.Desired = warrenv1.DesiredState_DESIRED_STATE_RUNNING
	return running
}

// fullSet yields all assignments of the node in one or more messages.
func (l *sentAssignments) fullSet(s state.Snapshot) iter.Seq[*warrenv1.Assignments] {
	return func(yield func(*warrenv1.Assignments) bool) {
		clear(l.sent)
		piece, size := &warrenv1.Assignments{Full: true}, 0
		for t := range s.TasksByNode(l.node) {
			if !assigned(t) {
				continue
			}
			if t = l.taskForAgent(s, t); t == nil {
				continue
			}
			a := l.assignment(s, t)
			if size += proto.Size(a); len(piece.Tasks) > 0 && (len(piece.Tasks) >= maxMessageTasks || size > maxMessageBytes) {
				piece.More = true
				if !yield(piece) {
					return
				}
				piece, size = &warrenv1.Assignments{}, proto.Size(a)
			}
			piece.Tasks = append(piece.Tasks, a)
			l.sent[t.GetMeta().GetId()] = stateToSend(s, t)
		}
		yield(piece)
	}
}

// changedAssignments yields messages with those of the given tasks that have changed since the
// agent last received them.
func (l *sentAssignments) changedAssignments(s state.Snapshot, ids map[string]struct{}) iter.Seq[*warrenv1.Assignments] {
	return func(yield func(*warrenv1.Assignments) bool) {
		piece, size := &warrenv1.Assignments{}, 0
		for id := range ids {
			t := l.taskForAgent(s, s.Task(id))
			before, known := l.sent[id]
			switch {
			case t.GetNodeId() != l.node || !assigned(t):
				if !known {
					continue
				}
				delete(l.sent, id)
				piece.Removed = append(piece.Removed, id)
				size += len(id)
			case known && before == stateToSend(s, t):
				continue
			default:
				a := l.assignment(s, t)
				l.sent[id] = stateToSend(s, t)
				piece.Tasks = append(piece.Tasks, a)
				size += proto.Size(a)
			}
			if len(piece.Tasks)+len(piece.Removed) >= maxMessageTasks || size >= maxMessageBytes {
				if !yield(piece) {
					return
				}
				piece, size = &warrenv1.Assignments{}, 0
			}
		}
		if len(piece.Tasks)+len(piece.Removed) > 0 {
			yield(piece)
		}
	}
}

func (l *sentAssignments) assignment(s state.Snapshot, t *warrenv1.Task) *warrenv1.Assignment {
	revision := s.Revision(t.GetServiceId(), t.GetRevision())
	spec := revision.GetTask()
	if spec == nil {
		l.logger.Error("revision of a task is missing, its node receives an empty template",
			"task", t.GetMeta().GetId(), "service", t.GetServiceId(), "revision", t.GetRevision())
		spec = &warrenv1.TaskSpec{}
	}
	service := s.Service(t.GetServiceId())
	job := specs.IsJob(service.GetSpec())
	if job {
		spec = specs.JobTask(service.GetSpec(), spec, t.GetSlot())
	}
	volumes := slot.Volumes(s, t, spec)
	return &warrenv1.Assignment{
		Task: t, Spec: spec, ImageDigest: revision.GetImageDigest(), SecretVersions: secretVersions(s, spec),
		Volumes: volumes, StoredVolumes: storedVolumes(s, t.GetNodeId(), volumes), ServiceLabels: templateLabels(s, t, spec),
		Kill: mustKill(s, t, spec, volumes), Stack: service.GetSpec().GetLabels()[specs.StackLabel], Job: job,
		Steps: revision.GetSteps(), Internal: netconfig.IsInternal(s, service.GetSpec()), FilesSince: filesSince(s, t, spec),
		InCopy:    stackcopy.Contains(s, service.GetSpec()),
		DependsOn: dependsOn(s, t),
	}
}
