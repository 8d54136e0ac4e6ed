package simulation

import (
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	ruleJobComplete   = "a job is complete when each of its tasks has completed"
	ruleJobFinal      = "a run of a job that has ended stays as it is, and starts no more tasks"
	ruleJobConcurrent = "a job never runs more tasks at the same time than it may"
	ruleJobOnce       = "two programs never do the same work of a job at the same time"
)

// happensToJob replaces about every sixth happening by one that concerns a job. It has its own source
// of random numbers, so that the other happenings stay the same. It returns false if the happening is
// none of these.
func (w *world) happensToJob(h happening) (words string, replaced bool) {
	random := rand.New(rand.NewPCG(h.taste, 3))
	if random.IntN(6) > 0 {
		return "", false
	}
	h.Rand = random
	switch h.IntN(8) {
	case 0:
		return w.pickJob(h, func(s *warrenv1.Service) string { s.Spec.Task.Force++; return "run again" }), true
	case 1:
		return w.pickJob(h, func(s *warrenv1.Service) string {
			s.JobOrders = &warrenv1.JobOrders{StoppedRevision: s.GetRevision(), By: "ann"}
			return "stopped"
		}), true
	case 2:
		return w.pickJob(h, func(s *warrenv1.Service) string { s.Removing = true; return "removed" }), true
	}
	return w.createJob(h), true
}

// createJob creates a job whose programs succeed, fail, or cannot be started.
func (w *world) createJob(h happening) string {
	image := fmt.Sprintf("%s:%d", []string{onceImage, onceImage, onceImage, onceImage, crashImage, badImage}[h.IntN(6)], h.number)
	edit := func(s *warrenv1.Service) {
		s.Spec.Task.Container.Image = image
		s.Spec.Task.Reservations = &warrenv1.Resources{NanoCpus: h.Int64N(4) * 1e8}
		s.Spec.Placement = h.placement()
		s.Spec.Job = &warrenv1.JobPolicy{}
		if h.once(3) {
			s.Spec.Job.Timeout = durationpb.New(time.Second + h.upTo(20*time.Second))
		}
		if h.once(2) {
			s.Spec.Job.Keep = durationpb.New(h.upTo(30 * time.Second))
		}
	}
	name := fmt.Sprintf("j%d", h.number)
	job, size := statetest.Job(name, uint32(h.IntN(8)), edit), "on each node"
	if h.once(4) {
		job = statetest.GlobalJob(name, edit)
	} else {
		job.Spec.GetReplicatedJob().MaxConcurrent = uint32(h.IntN(4))
		size = fmt.Sprintf("%d tasks, %d at a time", specs.Replicas(job.GetSpec()), job.GetSpec().GetReplicatedJob().GetMaxConcurrent())
	}
	policy := job.GetSpec().GetJob()
	return when(w.add(job), fmt.Sprintf("job %s is created: %s, image %s%s, timeout %v, kept %v", name, size, image, placementWords(job.GetSpec().GetPlacement()),
		policy.GetTimeout().AsDuration(), policy.GetKeep().AsDuration()))
}

// pickJob is like pick, but lets the happening choose a job.
func (w *world) pickJob(h happening, edit func(*warrenv1.Service) string) string {
	return w.pickAmong(h, "job", func(s *warrenv1.Service) bool { return specs.IsJob(s.GetSpec()) }, edit)
}

// calmJob makes the current run of a job able to complete. A run that has ended remains as it is.
func (w *world) calmJob(job *warrenv1.Service) {
	if specs.JobEnded(job) {
		return
	}
	w.change(job.GetMeta().GetId(), func(s *warrenv1.Service) {
		w.names++
		s.Spec.Task.Container.Image = fmt.Sprintf("%s:%d", onceImage, w.names)
		s.Spec.Task.Reservations, s.Spec.Job.Timeout, s.Spec.Placement = nil, nil, nil
		s.Spec.Labels = map[string]string{"calm": "yes"}
	})
}

// settledJob returns an error if a job's current run has not ended, or if the job should have been
// removed after its time. A run that started after the faults must be complete.
func settledJob(job *warrenv1.Service) error {
	run := job.GetJob()
	switch {
	case !specs.JobEnded(job):
		return fmt.Errorf("its run %d has not ended: %v", job.GetRevision(), run)
	case run.GetState() != warrenv1.JobState_JOB_STATE_COMPLETE && job.GetSpec().GetLabels()["calm"] != "":
		return fmt.Errorf("it ended as %v although nothing prevented it", run)
	case job.GetSpec().GetJob().GetKeep() != nil:
		return fmt.Errorf("it ended at %v and is still there", run.GetEndedAt().AsTime())
	}
	return nil
}

// checkJob checks a change of a job.
func checkJob(s state.Snapshot, before, after *warrenv1.Service) *breach {
	if !specs.IsJob(after.GetSpec()) {
		return nil
	}
	was, is := before.GetJob(), after.GetJob()
	ended := func(run *warrenv1.JobRun) bool { return run.GetState() > warrenv1.JobState_JOB_STATE_RUNNING }
	switch {
	case ended(was) && was.GetRevision() == is.GetRevision() && was.GetState() != is.GetState():
		return &breach{rule: ruleJobFinal, err: fmt.Errorf("run %d had ended as %v and became %v", is.GetRevision(), was.GetState(), is.GetState())}
	case ended(was) && was.GetRevision() == is.GetRevision() || is.GetState() != warrenv1.JobState_JOB_STATE_COMPLETE:
		return nil
	}
	done := map[slot.Key]bool{}
	for t := range s.TasksByService(after.GetMeta().GetId()) {
		if t.GetRevision() == is.GetRevision() && t.GetStatus().GetState() == warrenv1.TaskState_TASK_STATE_COMPLETE {
			done[slot.KeyOf(t)] = true
		}
	}
	if want := int(specs.Replicas(after.GetSpec())); len(done) < want || specs.IsGlobal(after.GetSpec()) && len(done) == 0 {
		return &breach{rule: ruleJobComplete, err: fmt.Errorf("run %d is complete with %d of %d tasks", is.GetRevision(), len(done), want)}
	}
	return nil
}

// checkJobTask checks a task of a job that was created or changed.
func checkJobTask(s state.Snapshot, before, after *warrenv1.Task) *breach {
	job := s.Service(after.GetServiceId())
	if !specs.IsJob(job.GetSpec()) {
		return nil
	}
	if run := job.GetJob(); before == nil && run.GetState() > warrenv1.JobState_JOB_STATE_RUNNING && run.GetRevision() == after.GetRevision() {
		return &breach{rule: ruleJobFinal, err: fmt.Errorf("a task of run %d was created after its end", run.GetRevision())}
	}
	active := func(t *warrenv1.Task) bool {
		return !lifecycle.Ended(t.GetStatus().GetState()) && (lifecycle.Wanted(t) || !slot.Unassigned(t))
	}
	if !active(after) || active(before) {
		return nil
	}
	busy := map[slot.Key]bool{}
	for t := range s.TasksByService(after.GetServiceId()) {
		if !active(t) {
			continue
		}
		if busy[slot.KeyOf(t)] {
			return &breach{rule: ruleJobOnce, err: fmt.Errorf("two tasks of slot %v have not ended", slot.KeyOf(t))}
		}
		busy[slot.KeyOf(t)] = true
	}
	if most := int(job.GetSpec().GetReplicatedJob().GetMaxConcurrent()); most > 0 && len(busy) > most {
		return &breach{rule: ruleJobConcurrent, err: fmt.Errorf("%d tasks run or wait to run, and %d may", len(busy), most)}
	}
	return nil
}
