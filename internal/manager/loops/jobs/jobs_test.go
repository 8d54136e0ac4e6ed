package jobs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	pending  = warrenv1.TaskState_TASK_STATE_PENDING
	complete = warrenv1.TaskState_TASK_STATE_COMPLETE
	failed   = warrenv1.TaskState_TASK_STATE_FAILED
	shutdown = warrenv1.TaskState_TASK_STATE_SHUTDOWN
	rejected = warrenv1.TaskState_TASK_STATE_REJECTED
	lost     = warrenv1.TaskState_TASK_STATE_LOST

	toShutDown = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN

	running = warrenv1.JobState_JOB_STATE_RUNNING
	drain   = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
)

// ran sets the current run of a job, which started at the epoch.
func ran(s warrenv1.JobState, edits ...func(*warrenv1.JobRun)) func(*warrenv1.Service) {
	return func(service *warrenv1.Service) {
		service.Job = &warrenv1.JobRun{Revision: service.GetRevision(), State: s, StartedAt: timestamppb.New(statetest.Epoch)}
		if s != running {
			service.Job.EndedAt = timestamppb.New(statetest.Epoch)
		}
		for _, edit := range edits {
			edit(service.Job)
		}
	}
}

func concurrent(n uint32) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Spec.GetReplicatedJob().MaxConcurrent = n }
}

func policy(timeout, keep time.Duration) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		s.Spec.Job = &warrenv1.JobPolicy{Timeout: durationpb.New(timeout), Keep: durationpb.New(keep)}
	}
}

func stopped(s *warrenv1.Service) {
	s.JobOrders = &warrenv1.JobOrders{StoppedRevision: s.GetRevision(), By: "ann"}
}

func rerun(s *warrenv1.Service) { s.Revision = 2 }

func attached(s *warrenv1.Service) { s.Spec.Task.Attached = true }

func dependent(s *warrenv1.Service) { s.Spec.DependsOn = []*warrenv1.Dependency{{Service: "db"}} }

func available(a warrenv1.NodeAvailability) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { n.Spec.Availability = a }
}

func in(s warrenv1.NodeState) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { n.Status.State = s }
}

const (
	noImage    = warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND
	noProgram  = warrenv1.ReasonCode_REASON_CODE_PROGRAM_NOT_FOUND
	noRegistry = warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE
)

func unstartable(why warrenv1.ReasonCode) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		statetest.Ended(rejected, statetest.Epoch)(t)
		t.Status.Error, t.Status.Reason = "cannot start", &warrenv1.Reason{Code: why}
	}
}

func scheduled(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.ScheduleLabel: "report"} }

func exited(code uint32) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		statetest.In(failed)(t)
		t.Status.Exit, t.Status.Error = &warrenv1.TaskExit{Code: code}, fmt.Sprintf("exit code %d", code)
	}
}

// describe returns the writes of a transaction, and the result of the run that it writes.
func describe(s state.Snapshot, t *state.Transaction) string {
	var written []string
	for _, text := range statetest.Describe(s, t) {
		if text != "update job" {
			written = append(written, text)
		}
	}
	for _, op := range t.Message().GetOperations() {
		service := op.GetUpdate().GetService()
		if service == nil {
			continue
		}
		run := service.GetJob()
		text := fmt.Sprintf("%s %d/%d", strings.ToLower(strings.TrimPrefix(run.GetState().String(), "JOB_STATE_")), run.GetCompleted(), run.GetFailed())
		if run.GetExitCode() != 0 {
			text += fmt.Sprint(" code ", run.GetExitCode())
		}
		if run.GetInterrupted() != 0 {
			text += fmt.Sprint(" interrupted ", run.GetInterrupted())
		}
		if run.GetMessage() != "" {
			text += " (" + run.GetMessage() + ")"
		}
		if service.GetRemoving() {
			text += " removing"
		}
		written = append(written, text)
	}
	return strings.Join(written, "; ")
}

func TestJobRunDecisions(t *testing.T) {
	now := statetest.Epoch.Add(time.Minute)
	job := func(n uint32, edits ...func(*warrenv1.Service)) *warrenv1.Service {
		return statetest.Job("job", n, edits...)
	}
	everywhere := func(edits ...func(*warrenv1.Service)) *warrenv1.Service { return statetest.GlobalJob("job", edits...) }
	task := func(id string, slot uint32, node string, edits ...func(*warrenv1.Task)) *warrenv1.Task {
		return statetest.Task(id, "job", slot, node, edits...)
	}
	ended := func(s warrenv1.TaskState, at time.Time) func(*warrenv1.Task) {
		return func(t *warrenv1.Task) {
			statetest.Created(at.Add(-100 * time.Millisecond))(t)
			statetest.Ended(s, at)(t)
		}
	}
	for _, c := range []struct {
		name    string
		objects []state.Object
		want    string
		wake    time.Duration // after the epoch
	}{
		{"a new job starts all its tasks", []state.Object{job(3)}, "create job.1@1; create job.2@1; create job.3@1; running 0/0", 0},
		{"at most as many as allowed", []state.Object{job(3, concurrent(2))}, "create job.1@1; create job.2@1; running 0/0", 0},
		{"the next task starts when one is complete", []state.Object{job(3, concurrent(2), ran(running)), task("a", 1, "n1"), task("b", 2, "n1", statetest.In(complete))},
			"create job.3@1; running 1/0", 0},
		{"a task that is being stopped still counts", []state.Object{job(3, concurrent(2), ran(running)), task("a", 1, "n1"), task("b", 2, "n1", statetest.Desired(toShutDown))}, "", 0},
		{"all tasks are complete", []state.Object{job(2, ran(running)), task("a", 1, "n1", statetest.In(complete)), task("b", 2, "n1", statetest.In(complete))},
			"complete 2/0", 24*time.Hour + time.Minute},
		{"a job without tasks is complete", []state.Object{job(0)}, "complete 0/0", 24*time.Hour + time.Minute},
		{"a complete job stays complete", []state.Object{job(5, ran(warrenv1.JobState_JOB_STATE_COMPLETE)), task("a", 1, "n1", statetest.In(complete))}, "", 24 * time.Hour},

		{"no task starts after a failure, and running tasks continue", []state.Object{job(4, concurrent(3), ran(running)),
			task("a", 1, "n1", exited(3)), task("b", 2, "n1"), task("c", 3, "", statetest.In(pending))},
			"remove c; running 0/1 code 3 (job.1 failed: exit code 3)", 0},
		{"a job fails when the last task has ended", []state.Object{job(3, ran(running)), task("a", 1, "n1", exited(3)), task("b", 2, "n1", statetest.In(complete))},
			"failed 1/1 code 3 (job.1 failed: exit code 3)", 24*time.Hour + time.Minute},
		{"a failure without an exit code", []state.Object{job(1, ran(running)), task("a", 1, "n1", statetest.In(failed))}, "failed 0/1 code 124 (job.1 failed)", 24*time.Hour + time.Minute},

		{"a timeout that has not passed", []state.Object{job(1, ran(running), policy(2*time.Minute, 0)), task("a", 1, "n1")}, "", 2 * time.Minute},
		{"a timeout that has passed", []state.Object{job(2, ran(running), policy(time.Minute, time.Hour)), task("a", 1, "n1"), task("b", 2, "", statetest.In(pending))},
			"shutdown a; remove b; failed 0/0 code 124 (did not complete within its timeout of 1m0s)", time.Hour + time.Minute},
		{"a run that started in the future", []state.Object{job(1, ran(running, func(r *warrenv1.JobRun) { r.StartedAt = timestamppb.New(now.AddDate(1, 0, 0)) }), policy(time.Minute, 0)), task("a", 1, "n1")},
			"running 0/0", 2 * time.Minute},
		{"a run that ended in the future", []state.Object{job(0, ran(warrenv1.JobState_JOB_STATE_COMPLETE, func(r *warrenv1.JobRun) { r.EndedAt = timestamppb.New(now.AddDate(1, 0, 0)) }))},
			"complete 0/0", 24*time.Hour + time.Minute},
		{"a job that waits for a service has not started", []state.Object{job(1, dependent, policy(time.Second, 0))}, "create job.1@1; running 0/0", 0},
		{"a user stops a job", []state.Object{job(2, ran(running), stopped), task("a", 1, "n1")}, "shutdown a; stopped 0/0 code 143 (stopped by ann)", 24*time.Hour + time.Minute},
		{"a request to stop an earlier run", []state.Object{job(1, stopped, rerun)}, "create job.1@2; running 0/0", 0},

		{"a rejected task is tried again at once", []state.Object{job(1, ran(running)), task("a", 1, "n1", ended(rejected, now))}, "create job.1@1", 0},
		{"a task that was rejected twice waits", []state.Object{job(1, ran(running)), task("a", 1, "n1", ended(rejected, now)), task("b", 1, "n1", ended(rejected, now))},
			"", time.Minute + time.Second},
		{"a job whose image does not exist fails", []state.Object{job(1, ran(running)), task("a", 1, "n1", unstartable(noImage)), task("b", 1, "n1", unstartable(noImage)), task("c", 1, "n1", unstartable(noImage))},
			"failed 0/1 code 125 (job.1 failed: cannot start)", 24*time.Hour + time.Minute},
		{"a job whose program does not exist fails", []state.Object{job(1, ran(running)), task("a", 1, "n1", unstartable(noProgram)), task("b", 1, "n1", unstartable(noProgram)), task("c", 1, "n1", unstartable(noProgram))},
			"failed 0/1 code 127 (job.1 failed: cannot start)", 24*time.Hour + time.Minute},
		{"a missing image is tried as often as the restart policy allows", []state.Object{job(1, ran(running), func(s *warrenv1.Service) { s.Spec.Task.Restart = &warrenv1.RestartPolicy{MaxAttempts: new(uint32(4))} }),
			task("a", 1, "n1", unstartable(noImage)), task("b", 1, "n1", unstartable(noImage)), task("c", 1, "n1", unstartable(noImage))}, "create job.1@1", 0},
		{"a registry that cannot be reached is tried again", []state.Object{job(1, ran(running)), task("a", 1, "n1", unstartable(noRegistry)), task("b", 1, "n1", unstartable(noRegistry)), task("c", 1, "n1", unstartable(noRegistry))},
			"create job.1@1", 0},
		{"a scheduled job waits until the previous one has stopped", []state.Object{job(1, scheduled), statetest.Job("old", 1, scheduled, stopped), statetest.Task("a", "old", 1, "n1", statetest.Desired(toShutDown))},
			"running 0/0 (waits until the tasks of old have stopped)", 0},
		{"a scheduled job starts when the previous one has stopped", []state.Object{job(1, scheduled, func(s *warrenv1.Service) { s.Job = &warrenv1.JobRun{Revision: 1, State: running, Message: "waits"} }),
			statetest.Job("old", 1, scheduled, stopped), statetest.Task("a", "old", 1, "n1", statetest.In(shutdown))}, "create job.1@1; running 0/0", 0},
		{"a job that was stopped before its start keeps its result", []state.Object{job(1, func(s *warrenv1.Service) {
			s.Job = &warrenv1.JobRun{Revision: 1, State: warrenv1.JobState_JOB_STATE_STOPPED, EndedAt: timestamppb.New(statetest.Epoch), Message: "stopped by ann"}
		})}, "", 24 * time.Hour},
		{"runs that may overlap do not wait", []state.Object{job(1, scheduled), statetest.Job("old", 1, scheduled, stopped), statetest.Task("a", "old", 1, "n1", statetest.Desired(toShutDown)),
			&warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "report"}, Spec: &warrenv1.ScheduleSpec{Name: "report", Overlap: warrenv1.OverlapPolicy_OVERLAP_POLICY_ALLOW}}}, "create job.1@1; running 0/0", 0},
		{"a lost task runs again", []state.Object{job(1, ran(running)), task("a", 1, "n1", statetest.In(lost), statetest.Desired(toShutDown), func(t *warrenv1.Task) { t.Status.Error = "node n1 is down" })},
			"create job.1@1; running 0/0 interrupted 1 (job.1 was interrupted: node n1 is down)", 0},
		{"a drained node stops its task", []state.Object{job(1, ran(running)), task("a", 1, "n1"), statetest.Node("n1", available(drain))}, "shutdown a", 0},
		{"the task of a drained node runs again", []state.Object{job(1, ran(running)), task("a", 1, "n1", statetest.In(shutdown), statetest.Desired(toShutDown)), statetest.Node("n1", available(drain))},
			"create job.1@1; running 0/0 interrupted 1 (job.1 was interrupted: node n1 is drained)", 0},
		{"the task of a user does not run again", []state.Object{job(1, ran(running), attached), task("a", 1, "n1", statetest.In(shutdown), statetest.Desired(toShutDown)), statetest.Node("n1", available(drain))},
			"failed 0/1 code 124 (job.1 was interrupted: node n1 is drained)", 24*time.Hour + time.Minute},
		{"a task that never ran was not interrupted", []state.Object{job(1, ran(running)),
			task("a", 1, "n1", statetest.In(shutdown), statetest.Desired(toShutDown), func(t *warrenv1.Task) { t.Status.StartedAt = nil })}, "create job.1@1", 0},

		{"a new run stops the old tasks first", []state.Object{job(2, ran(running), rerun), task("a", 1, "n1"), task("b", 2, "n1", statetest.In(complete))},
			"create job.2@2; shutdown a; running 0/0", 0},
		{"fewer tasks", []state.Object{job(1, ran(running)), task("a", 1, "n1"), task("b", 2, "n1")}, "remove b", 0},

		{"a job is removed after its time", []state.Object{job(1, ran(warrenv1.JobState_JOB_STATE_FAILED), policy(0, time.Minute)), task("a", 1, "n1", statetest.In(failed))}, "failed 0/0 removing", 0},
		{"a job that is not kept remains for clients that wait", []state.Object{job(0, policy(0, 0))}, "complete 0/0", time.Minute + 10*time.Second},
		{"a job of a stack is kept", []state.Object{job(1, ran(warrenv1.JobState_JOB_STATE_COMPLETE), func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} })}, "", 0},
		{"the replicas loop deletes a removed job", []state.Object{job(1, func(s *warrenv1.Service) { s.Removing = true })}, "", 0},

		{"a global job runs on each open node", []state.Object{everywhere(), statetest.Node("n1"), statetest.Node("n2"), statetest.Node("n3", available(drain)),
			statetest.Node("n4", in(warrenv1.NodeState_NODE_STATE_DOWN))}, "create job.n1@1; create job.n2@1; running 0/0", 0},
		{"a global job is complete", []state.Object{everywhere(ran(running)), statetest.Node("n1"), task("a", 0, "n1", statetest.In(complete))}, "complete 1/0", 24*time.Hour + time.Minute},
		{"a global job waits for a node that is silent", []state.Object{everywhere(ran(running)), statetest.Node("n1"), statetest.Node("n2", in(warrenv1.NodeState_NODE_STATE_UNKNOWN)),
			task("a", 0, "n1", statetest.In(complete))}, "running 1/0", 0},
		{"a global job waits for a node that went down", []state.Object{everywhere(ran(running)), statetest.Node("n1"), statetest.Node("n2", in(warrenv1.NodeState_NODE_STATE_DOWN)),
			task("a", 0, "n1", statetest.In(complete)), task("b", 0, "n2", statetest.In(lost), statetest.Desired(toShutDown))}, "running 1/0", 0},
		{"a global job does not wait for a drained node", []state.Object{everywhere(ran(running)), statetest.Node("n1"), statetest.Node("n2", available(drain)),
			task("a", 0, "n1", statetest.In(complete)), task("b", 0, "n2", statetest.In(shutdown), statetest.Desired(toShutDown))},
			"complete 1/0 interrupted 1 (job.n2 was interrupted: node n2 is drained)", 24*time.Hour + time.Minute},
		{"a global job waits for its first node", []state.Object{everywhere(ran(running))}, "", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := statetest.New(t, c.objects...).Snapshot()
			transaction, wake := decide(s, "job", now, 0, statetest.Counter("new"))
			if transaction == nil {
				transaction = state.New(now)
			}
			if got := describe(s, transaction); got != c.want {
				t.Errorf("got\n%s, want\n%s", got, c.want)
			}
			if c.wake == 0 && !wake.IsZero() || c.wake != 0 && !wake.Equal(statetest.Epoch.Add(c.wake)) {
				t.Errorf("wakes at %v, want %v", wake, c.wake)
			}
			if again, _ := decide(s, "job", now, 0, statetest.Counter("new")); again != nil && !proto.Equal(transaction.Message(), again.Message()) {
				t.Error("decided differently on the same state")
			}
			looptest.CheckOutputs(t, s, transaction, declaration.Outputs...)
		})
	}
}

// After a suspended machine has continued, its clock is ahead. A job that starts then must not reach
// its timeout when the loop begins to use the new time.
func TestJobStartedAfterClockWasSetAhead(t *testing.T) {
	const ahead = 2 * time.Hour
	started := statetest.Epoch.Add(ahead)
	s := statetest.New(t, statetest.Job("job", 1, policy(time.Hour, 0))).Snapshot()
	transaction, wake := decide(s, "job", statetest.Epoch, ahead, statetest.Counter("new"))
	var run *warrenv1.JobRun
	for _, op := range transaction.Message().GetOperations() {
		if service := op.GetUpdate().GetService(); service != nil {
			run = service.GetJob()
		}
	}
	if got := run.GetStartedAt().AsTime(); !got.Equal(started) {
		t.Errorf("the job started at %v, want the machine's time %v", got, started)
	}
	if want := statetest.Epoch.Add(time.Hour); !wake.Equal(want) {
		t.Errorf("the loop decides again at %v, want %v", wake, want)
	}
	s = statetest.New(t, statetest.Job("job", 1, policy(time.Hour, 0), func(s *warrenv1.Service) { s.Job = run }), statetest.Task("a", "job", 1, "n1")).Snapshot()
	transaction, _ = decide(s, "job", started.Add(10*time.Minute), 0, statetest.Counter("new"))
	if got := describe(s, transaction); got != "" {
		t.Errorf("ten minutes later, the loop writes %q, want nothing", got)
	}
}

// A job of many tasks is started and stopped in several transactions.
func TestLargeJobStartedAndStopped(t *testing.T) {
	const tasks = 3500
	store := statetest.New(t, statetest.Job("job", tasks))
	proposer, newID := statetest.NewProposer(store), statetest.Counter("t")
	settle := func() (rounds int) {
		for {
			transaction, _ := decide(store.Snapshot(), "job", statetest.Epoch, 0, newID)
			if transaction.Len() == 0 {
				return rounds
			}
			statetest.Commit(t, proposer, transaction)
			rounds++
		}
	}
	if rounds := settle(); rounds != 4 || store.Snapshot().TaskCount() != tasks {
		t.Fatalf("%d tasks after %d transactions", store.Snapshot().TaskCount(), rounds)
	}
	service := proto.CloneOf(store.Snapshot().Service("job"))
	stopped(service)
	statetest.Put(t, store, service)
	settle()
	unwanted := slices.Collect(func(yield func(string) bool) {
		for task := range store.Snapshot().Tasks() {
			if task.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING && !yield(task.GetMeta().GetId()) {
				return
			}
		}
	})
	if len(unwanted) != tasks || store.Snapshot().Service("job").GetJob().GetState() != warrenv1.JobState_JOB_STATE_STOPPED {
		t.Errorf("%d tasks are to stop, the job is %v", len(unwanted), store.Snapshot().Service("job").GetJob())
	}
}

// The loop reads all tasks of a job only after changes that matter to it, and not after its own
// writes.
func TestJobLoopIgnoresOwnWrites(t *testing.T) {
	store := statetest.New(t, statetest.Job("job", 3, concurrent(1)))
	proposer, l := statetest.NewProposer(store), New(statetest.Counter("t"))
	at, feed := store.Watch()
	l.Reset(at)
	decide := func() int {
		b := feed.Take()
		l.Observe(b.Snapshot, b.Changes)
		d := l.Decide(b.Snapshot, statetest.Epoch)
		for _, p := range d.Proposals {
			statetest.Commit(t, proposer, p.Transaction)
		}
		return len(d.Proposals)
	}
	if decide() != 1 || store.Snapshot().TaskCount() != 1 {
		t.Fatal("the first task was not created")
	}
	for _, c := range feed.Take().Changes {
		for key := range affected(store.Snapshot(), c) {
			t.Errorf("the loop decides about %s after its own write %v", key, c)
		}
	}
	statetest.Put(t, store, statetest.Task("t1", "job", 1, "n1", statetest.In(complete)))
	if decide() != 1 || store.Snapshot().TaskCount() != 2 {
		t.Error("the second task was not created after the first one had ended")
	}
}

// A run that replaces an earlier run waits until the tasks of the earlier run have ended.
func TestNextRunContinuesWhenEarlierTaskEnds(t *testing.T) {
	before, after := statetest.Task("a", "old", 1, "n1"), statetest.Task("a", "old", 1, "n1", statetest.In(shutdown))
	old := statetest.Job("old", 1, scheduled, stopped)
	s := statetest.New(t, statetest.Job("job", 1, scheduled), old, after).Snapshot()
	for name, change := range map[string]state.Change{"task ended": {Before: before, After: after}, "job deleted": {Before: old}} {
		if got := slices.Collect(affected(s, change)); !slices.Contains(got, "job") {
			t.Errorf("%s: the loop decides only on %q", name, got)
		}
	}
}
