package copyops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// removalTime limits the wait for the removal of the previous rehearsal's copy.
const removalTime = 5 * time.Minute

// stableTime is how long the tasks must run without a restart. A program may find bad data only after its start.
const stableTime = 30 * time.Second

// rehearsal is one run of a schedule with the action `rehearsal`.
type rehearsal struct {
	*Handler
	schedule       *warrenv1.ScheduleSpec
	original, name string
	backup         string                 // its id
	parts          []*warrenv1.BackupPart // with the names in the copy
	notes          []string
}

// Rehearse restores the newest backup of a stack as a copy, and tests the copy. It returns the id of the
// backup, and what it could not test. RemoveExpired removes the copy when the run has ended.
func (h *Handler) Rehearse(ctx context.Context, schedule *warrenv1.ScheduleSpec) (backup, note string, err error) {
	ctx = caller.With(ctx, caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "schedule " + schedule.GetName()})
	original := schedule.GetRehearsal().GetStack()
	r := &rehearsal{Handler: h, schedule: schedule, original: original, name: original + "-rehearsal"}
	for _, step := range []func(context.Context) error{r.prepare, r.restore, r.findImages, r.test} {
		if err = step(ctx); err != nil {
			break
		}
	}
	return r.backup, strings.Join(r.notes, "; "), err
}

// prepare removes the copy that an earlier run or leader has left, and waits until the agents have found
// a new leader.
func (r *rehearsal) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, removalTime,
		fmt.Errorf("the previous rehearsal is still there: see `warrenctl why stack %s`", r.name))
	defer cancel()
	isLeft := func(_ state.Snapshot, stack *warrenv1.Stack) bool {
		return stack.GetCopy().GetRehearsal() == r.schedule.GetName()
	}
	connects := func(n *warrenv1.Node) bool { return n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_UNKNOWN }
	for {
		changed, s := r.Store.Changed(), r.Store.Snapshot()
		if s.Stack(r.name).GetCopy().GetRehearsal() == "" && !slices.ContainsFunc(slices.Collect(s.Nodes()), connects) {
			return nil
		}
		if err := r.remove(ctx, r.name, isLeft); err != nil {
			return err
		}
		if err := awaitChange(ctx, changed, time.Time{}); err != nil {
			return err
		}
	}
}

func (r *rehearsal) restore(ctx context.Context) error {
	last := stackdata.LastBackup(r.Store.Snapshot(), r.original)
	b, err := r.Sets.Choose(ctx, r.original, nil)
	if err != nil {
		return err
	}
	defer b.Close()
	r.backup = b.Record.GetId()
	if b.Record.GetAt().AsTime().Before(last.GetAt().AsTime()) {
		return fmt.Errorf("the target has lost the newest backup, %s", last.ID)
	}
	if err := b.Verify(ctx); err != nil {
		return err
	}
	settings := &warrenv1.StackCopy{Original: r.original, Rehearsal: r.schedule.GetName()}
	req := &warrenv1.CopyStackRequest{Stack: r.original, Copy: r.name}
	return r.Restores.Copy(ctx, req, settings, restoreops.Stored(b), func(m *warrenv1.RestoreStackResponse) error {
		r.parts = append(r.parts, m.GetParts()...)
		return nil
	})
}

// services returns the services of the copy.
func (r *rehearsal) services(s state.Snapshot) []*warrenv1.Service {
	return slices.DeleteFunc(slices.Collect(s.ServicesFrom("")), func(service *warrenv1.Service) bool {
		return !requests.InStack(service.GetSpec(), r.name) || service.GetRemoving()
	})
}

func (r *rehearsal) shortName(service *warrenv1.Service) string {
	return strings.TrimPrefix(service.GetSpec().GetName(), r.name+"_")
}

// findImages checks that the registries still have the images. The copy's tasks would start even if
// an image was deleted there, because the nodes have pulled it for the original stack. But a
// restore in a new cluster would fail.
func (r *rehearsal) findImages(ctx context.Context) error {
	s, asked := r.Store.Snapshot(), map[string]bool{}
	for _, service := range r.services(s) {
		for _, image := range specs.RevisionImages(s.Revision(service.GetMeta().GetId(), service.GetRevision())) {
			tag, digest, _ := strings.Cut(image, "@")
			if asked[image] || s.PushedFor(r.name, tag) != nil || digest != "" && s.IsPushed(digest) {
				continue
			}
			asked[image] = true
			_, err := r.Restores.Images.ResolveImage(ctx, &warrenv1.ResolveImageRequest{Image: image})
			if told, is := errors.AsType[*refusal.Error](err); is && told.Kind == refusal.Missing {
				return fmt.Errorf("the image of service %s is no longer available: %s", r.shortName(service), texts.ShortDigests(told.Text))
			} else if err != nil {
				r.notes = append(r.notes, "the registry of "+tag+" could not be asked")
			}
		}
	}
	return nil
}

// test waits until all services work, and then runs the checks.
func (r *rehearsal) test(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, specs.RehearsalTimeout(r.schedule.GetRehearsal()))
	defer cancel()
	if err := r.awaitServices(ctx, 0); err != nil {
		return err
	}
	_, err := r.Restores.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		for _, service := range r.services(s) {
			if err := r.checkData(s, service); err != nil {
				return err
			}
			if spec := service.GetSpec(); spec.GetBackup().GetRehearsalCheck() && spec.GetReplicated() != nil {
				state.Update(t, service, func(after *warrenv1.Service) {
					after.Spec = proto.CloneOf(spec)
					after.GetSpec().GetReplicated().Replicas, after.SucceededRevisions = 1, nil
				})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return r.awaitServices(ctx, stableTime)
}

// awaitServices waits until all services are stable, or until one has failed.
func (r *rehearsal) awaitServices(ctx context.Context, stable time.Duration) error {
	for {
		changed, s := r.Store.Changed(), r.Store.Snapshot()
		if stack := s.Stack(r.name); stack == nil || stack.GetRemoving() {
			return errors.New("a user has removed the copy")
		}
		var wake time.Time
		var open *warrenv1.Service
		for _, service := range r.services(s) {
			outcome := outcomeOf(s, service, stable)
			if outcome.Message != "" {
				return fmt.Errorf("service %s has failed: %s%s", r.shortName(service), outcome.Message, lastLines(s, service))
			}
			if outcome.Result != changes.Succeeded && (open == nil || len(open.GetSpec().GetDependsOn()) > 0 && !open.GetDependenciesMet()) {
				open = service
			}
			wake = times.Earlier(wake, outcome.Wake)
		}
		if open == nil {
			return nil
		}
		if err := awaitChange(ctx, changed, wake); errors.Is(err, context.DeadlineExceeded) {
			why := condition.New(s, time.Now()).OfService(open, nil).GetReason()
			return fmt.Errorf("service %s has not succeeded within %s (--rehearse-timeout)%s%s", r.shortName(open),
				texts.Age(specs.RehearsalTimeout(r.schedule.GetRehearsal())), texts.WithPrefix(": ", why), lastLines(s, open))
		} else if err != nil {
			return err
		}
	}
}

// outcomeOf evaluates a service by the same rules as a deploy, except that a rehearsal check must
// also run to completion. The outcome has a message only if the service has failed.
func outcomeOf(s state.Snapshot, service *warrenv1.Service, stable time.Duration) progress.Outcome {
	if progress.Completed(s, service) {
		return progress.Outcome{Result: changes.Succeeded}
	}
	if service.GetSpec().GetBackup().GetRehearsalCheck() && specs.Replicas(service.GetSpec()) > 0 {
		return progress.Outcome{Message: progress.TaskFailure(s, service)}
	}
	outcome := progress.OutcomeOf(s, service, time.Now())
	if outcome.Result != changes.Succeeded {
		return outcome
	}
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		// The clock of its node may be ahead.
		until := times.Earlier(t.GetStatus().GetStartedAt().AsTime(), t.GetMeta().GetUpdatedAt().AsTime()).Add(stable)
		if slot.Running(t) && until.After(time.Now()) {
			return progress.Outcome{Wake: until}
		}
	}
	return progress.Outcome{Result: changes.Succeeded}
}

// lastLines returns the end of the logs of a failed task. The logs themselves disappear with the copy.
func lastLines(s state.Snapshot, service *warrenv1.Service) string {
	for t := range s.TasksByService(service.GetMeta().GetId()) {
		if output := strings.TrimSpace(t.GetStatus().GetExit().GetLastOutput()); output != "" {
			return "; last lines: " + texts.Clean(strings.ReplaceAll(texts.Tail(output, 400), "\n", " | "), false)
		}
	}
	return ""
}

// checkData returns an error if a service runs without restored data. Health checks cannot detect
// this, because a database is also healthy on an empty volume.
func (r *rehearsal) checkData(s state.Snapshot, service *warrenv1.Service) error {
	spec := service.GetSpec()
	running := slices.DeleteFunc(slices.Collect(s.TasksByService(service.GetMeta().GetId())), func(t *warrenv1.Task) bool { return !slot.Running(t) })
	if len(running) == 0 || spec.GetBackup().GetRehearsalEmpty() {
		return nil
	}
	var restored int64
	var unsaved string
	if !running[0].GetStatus().GetNoImageVolumes() {
		unsaved = "the volume that its image declares"
	}
	for _, m := range specs.ForProgram(spec.GetTask()).GetContainer().GetMounts() {
		if m.GetType() != warrenv1.MountType_MOUNT_TYPE_VOLUME || m.GetReadOnly() || !specs.IsLocalVolume(m.GetVolume().GetOptions()) {
			continue
		}
		size, saved := r.sizeOf(spec, m)
		restored += size
		if !saved {
			unsaved = m.GetTarget()
		}
		if !saved && specs.BackupMethod(spec, m) != warrenv1.BackupMethod_BACKUP_METHOD_NONE {
			restored = 0 // other data is no excuse, because the user has not excluded this mount
			break
		}
	}
	if unsaved == "" || restored > 0 {
		return nil
	}
	return fmt.Errorf("service %s has started empty, because the backup lacks %s: make a backup with a named volume there, "+
		"or accept this with `x-warren: {rehearsal-empty: true}`", r.shortName(service), unsaved)
}

// sizeOf returns how much the programs had written to a mount, and whether the backup contains it.
func (r *rehearsal) sizeOf(spec *warrenv1.ServiceSpec, m *warrenv1.Mount) (size int64, saved bool) {
	for _, part := range r.parts {
		for _, name := range stackdata.Names(part) {
			_, uses := specs.UsesVolume(m, spec.GetName(), name)
			if saved = saved || uses; uses && !part.GetUnwritten() {
				size += part.GetSizeBytes()
			}
		}
	}
	return size, saved
}
