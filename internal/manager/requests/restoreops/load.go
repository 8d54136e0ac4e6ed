package restoreops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// loaderStart limits the time until a loader serves, including the pull of its image.
	loaderStart = 15 * time.Minute
	// loaderListen limits the wait until a loader listens on the port that its image exposes. The
	// restore then continues anyway, because the program may use another port.
	loaderListen = 2 * time.Minute
	// loaderGrace is the time in which a database can write the loaded data to its disk.
	loaderGrace = 2 * time.Minute
	// killed is the exit code of a program after SIGKILL.
	killed = 137
)

// load stages a part that contains the output of a backup command. It starts a loader, which is a
// temporary copy of the service with empty volumes, and runs the restore command there. Then it
// stops the loader, and stages the files of the loader's volumes.
func (r *restore) load(ctx context.Context, part *warrenv1.BackupPart, targets []*target, repository *warrenv1.RepositoryAccess) error {
	loader, err := r.loader(part, targets)
	if err != nil {
		return err
	}
	r.report(&warrenv1.BackupProgress{Activity: "starting a temporary copy of " + part.GetService()})
	if err := r.upload(ctx, loader); err != nil {
		return err
	}
	if err := r.startLoader(context.WithoutCancel(ctx), loader, false); err != nil {
		return err
	}
	name := loader.GetSpec().GetServices()[0].GetName()
	task, err := r.awaitLoader(ctx, name)
	if err != nil {
		return refusal.NotPossible("nothing was changed, because %s does not start with empty volumes and without other services: %v; "+
			"`warrenctl logs %s` shows its logs", part.GetService(), err, name)
	}
	r.awaitPort(ctx, task)
	command := &warrenv1.RestoreCommandPurpose{Repository: repository, TaskId: task.GetMeta().GetId(), Command: r.restoreCommand(part)}
	ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_RestoreCommand{RestoreCommand: command}}
	if err := r.transfer(ctx, targets[0], ask, repository); err != nil {
		return err
	}
	r.report(&warrenv1.BackupProgress{Activity: "stopping the temporary copy of " + part.GetService()})
	if err := r.stopLoader(ctx, task, targets[0]); err != nil {
		return err
	}
	for i, to := range targets {
		from := r.Write.Store.Snapshot().VolumeByName(loader.GetSpec().GetVolumes()[i].GetName())
		if from == nil {
			return refusal.Errorf(refusal.Changed, "a temporary volume of the restore was deleted: try again")
		}
		if err := r.stageTarget(ctx, to, &warrenv1.StageRestorePurpose{FromVolumeId: from.GetMeta().GetId()}); err != nil {
			return err
		}
	}
	return r.removeLoaders(asManager(ctx), r.stack, name)
}

func (r *restore) startLoader(ctx context.Context, loader *stackops.Saved, trial bool) error {
	_, err := r.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		if s.Stack(r.stack).GetRestore().GetId() != r.id {
			return errAbandoned
		}
		t.Check(s.Stack(r.stack))
		_, err := r.deploy(ctx, s, t, loader, trial)
		return err
	})
	return err
}

// awaitLoader returns the task of a loader when it serves.
func (r *restore) awaitLoader(ctx context.Context, name string) (task *warrenv1.Task, err error) {
	ctx, cancel := context.WithTimeout(ctx, loaderStart)
	defer cancel()
	err = r.await(ctx, func(s state.Snapshot) (bool, error) {
		service := s.ServiceByName(name)
		if service == nil {
			return false, errors.New("its temporary copy was removed")
		}
		for task = range s.TasksByService(service.GetMeta().GetId()) {
			status := task.GetStatus()
			if why := reason.Of(status); lifecycle.Ended(status.GetState()) || why.GetPlacement() != nil ||
				status.GetHealth().GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY {
				return false, errors.New(cmp.Or(reason.Text(why), status.GetError(), "its program has ended"))
			}
			if !slot.Unassigned(task) && stackdata.IsLost(s, task.GetNodeId()) {
				return false, errors.New("its node is down")
			}
		}
		return slot.Serving(task), nil
	})
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("it does not serve after %v%s", loaderStart, texts.WithPrefix(": ", task.GetStatus().GetMessage()))
	}
	return task, err
}

// awaitPort waits until a task listens on the port that its image exposes. A health check is not
// enough: database images first start a temporary server without networking, which creates the
// files and then exits, and this server can pass health checks. No event reports an open port, so
// this function polls it.
func (r *restore) awaitPort(ctx context.Context, task *warrenv1.Task) {
	ctx, cancel := context.WithTimeout(ctx, loaderListen)
	defer cancel()
	probes := time.NewTicker(500 * time.Millisecond)
	defer probes.Stop()
	port, taskID := task.GetStatus().GetExposedPort(), task.GetMeta().GetId()
	for port != 0 && slot.Running(r.Write.Store.Snapshot().Task(taskID)) {
		forward := &warrenv1.ForwardPurpose{TaskId: taskID, Start: &warrenv1.ForwardStart{Port: port}}
		stream, err := r.Exchange.Open(ctx, task.GetNodeId(), &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Forward{Forward: forward}})
		if err == nil {
			_, err = stream.Receive(ctx) // the first message confirms the connection
			stream.Close()
		}
		if err == nil {
			return
		}
		select {
		case <-probes.C:
		case <-ctx.Done():
			return
		}
	}
}

// stopLoader stops the task of a loader, so that its program writes all data to the disk.
func (r *restore) stopLoader(ctx context.Context, task *warrenv1.Task, to *target) error {
	failed := refusal.NotPossible("nothing was changed, because the temporary copy of %s has not stopped cleanly: "+
		"`warrenctl logs %s` shows its logs", to.part.GetService(), task.GetServiceName())
	_, err := r.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		now := s.Task(task.GetMeta().GetId())
		if !slot.Running(now) {
			return failed
		}
		stopping.ForTask(s, now, t.Now()).Stop(t, now, stopping.UserOrder)
		// Mark the revision as succeeded, so that the slot gets no new task. Scaling the service
		// down would delete the task with its exit status, which is needed below.
		state.Update(t, s.Service(now.GetServiceId()), func(after *warrenv1.Service) { after.SucceededRevisions = []uint64{now.GetRevision()} })
		return nil
	})
	if err != nil {
		return err
	}
	return r.await(ctx, func(s state.Snapshot) (bool, error) {
		status := s.Task(task.GetMeta().GetId()).GetStatus()
		ended := lifecycle.Ended(status.GetState())
		if status == nil || ended && (status.GetState() == warrenv1.TaskState_TASK_STATE_FAILED || status.GetExit().GetOomKilled()) {
			return false, failed
		}
		// Only warn about a kill. If it were an error, the data of a program that ignores its stop
		// signal could never be restored.
		if ended && status.GetExit().GetCode() == killed {
			r.warn("the temporary copy of %s has ignored its stop signal, and was killed: check that its data is complete", to.part.GetService())
		}
		return ended, checkTarget(s, to.RestoreTarget)
	})
}

// removeLoaders removes the loader with this name, or all loaders whose names begin with it and a hyphen,
// and deletes their volumes. The stacks loop then deletes their networks and secrets.
func (f Finisher) removeLoaders(ctx context.Context, stack, name string) error {
	_, err := f.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) (err error) {
		for service := range s.Services() {
			if spec := service.GetSpec(); requests.InStack(spec, stack) && strings.HasPrefix(spec.GetName()+"-", name+"-") {
				state.Update(t, service, func(after *warrenv1.Service) { after.Removing = true })
			}
		}
		for volume := range s.Volumes() {
			if spec := volume.GetSpec(); requests.InStack(spec, stack) && strings.HasPrefix(spec.GetName(), stack+"_"+name+"-") {
				err = cmp.Or(err, volumeops.Discard(s, t, volume))
			}
		}
		return err
	})
	return err
}
