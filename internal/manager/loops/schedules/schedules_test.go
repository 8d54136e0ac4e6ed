package schedules

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// report returns a schedule with the name "report", which starts a job at 3:00 every day.
func report(edits ...func(*warrenv1.Schedule)) *warrenv1.Schedule {
	s := &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "report"}, WrittenBy: "ann", Spec: &warrenv1.ScheduleSpec{Name: "report", Cron: "0 3 * * *", Action: &warrenv1.ScheduleSpec_Job{Job: &warrenv1.ServiceSpec{
		Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 1}},
		Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "image"}},
	}}}}
	for _, edit := range edits {
		edit(s)
	}
	return s
}

// fixture is a state that contains the schedule "report", and a clock.
type fixture struct {
	t     *testing.T
	store *state.Store
	now   time.Time
	newID func() string
	wake  time.Time
}

func start(t *testing.T, schedule *warrenv1.Schedule, others ...state.Object) *fixture {
	f := &fixture{t: t, store: statetest.New(t, append([]state.Object{statetest.Cluster(), schedule}, others...)...), now: statetest.Epoch, newID: statetest.Counter("job")}
	f.decide()
	return f
}

// at sets the clock and lets the loop decide. The clock shows a time on 1 January 2000, or a number of
// days later.
func (f *fixture) at(clock string, days ...int) *fixture {
	f.t.Helper()
	at, err := time.Parse("15:04:05", clock)
	if err != nil {
		f.t.Fatal(err)
	}
	f.now = statetest.Epoch.Add(time.Duration(at.Hour())*time.Hour + time.Duration(at.Minute())*time.Minute + time.Duration(at.Second())*time.Second)
	for _, d := range days {
		f.now = f.now.AddDate(0, 0, d)
	}
	return f.decide()
}

// decide writes the loop's decisions until there are none.
func (f *fixture) decide() *fixture {
	f.t.Helper()
	for range 20 {
		s := f.store.Snapshot()
		var transaction *state.Transaction
		transaction, f.wake = decide(s, "report", f.now, f.newID)
		if transaction == nil || transaction.Len() == 0 {
			return f
		}
		looptest.CheckOutputs(f.t, s, transaction, declaration.Outputs...)
		statetest.Commit(f.t, statetest.NewProposer(f.store), transaction)
	}
	f.t.Fatal("the loop does not come to rest")
	return f
}

func (f *fixture) schedule() *warrenv1.Schedule { return f.store.Snapshot().Schedule("report") }

// edit changes the schedule as the API would.
func (f *fixture) edit(edit func(*warrenv1.Schedule)) *fixture {
	f.t.Helper()
	transaction := state.New(f.now)
	state.Update(transaction, f.schedule(), edit)
	statetest.Commit(f.t, statetest.NewProposer(f.store), transaction)
	return f
}

// end writes the result of a job as the jobs loop would.
func (f *fixture) end(job string, s warrenv1.JobState, exitCode uint32) *fixture {
	f.t.Helper()
	transaction := state.New(f.now)
	state.Update(transaction, f.store.Snapshot().ServiceByName(job), func(service *warrenv1.Service) {
		service.Job = &warrenv1.JobRun{Revision: 1, State: s, ExitCode: exitCode, EndedAt: timestamppb.New(f.now)}
	})
	statetest.Commit(f.t, statetest.NewProposer(f.store), transaction)
	return f.decide()
}

// expect checks the runs and the time of the next run. Each run is described by its number, the time
// when it was due, and its state.
func (f *fixture) expect(next string, runs ...string) *fixture {
	f.t.Helper()
	got := "never"
	if at := f.schedule().GetNextAt(); at != nil {
		got = at.AsTime().Format("02 15:04")
	}
	if got != next {
		f.t.Errorf("at %s the next run is at %s, want %s", f.now.Format("02 15:04:05"), got, next)
	}
	var all []string
	for _, run := range f.schedule().GetRuns() {
		all = append(all, fmt.Sprintf("%d %s %s", run.GetNumber(), run.GetDueAt().AsTime().Format("02 15:04"), texts.Enum(run.GetState())))
	}
	if !slices.Equal(all, runs) {
		f.t.Errorf("at %s the runs are %q, want %q", f.now.Format("02 15:04:05"), all, runs)
	}
	return f
}

func (f *fixture) lastMessage() string {
	runs := f.schedule().GetRuns()
	return runs[len(runs)-1].GetMessage()
}

const (
	complete  = warrenv1.JobState_JOB_STATE_COMPLETE
	jobFailed = warrenv1.JobState_JOB_STATE_FAILED
)

func TestScheduleStartsJobsAndReadsResults(t *testing.T) {
	f := start(t, report()).expect("01 03:00")
	if want := statetest.Epoch.Add(longestSleep); !f.wake.Equal(want) {
		t.Errorf("the loop sleeps until %v, want %v", f.wake, want)
	}
	f.at("02:59:59").expect("01 03:00")
	if want := statetest.Epoch.Add(3 * time.Hour); !f.wake.Equal(want) {
		t.Errorf("the loop sleeps until %v, want %v", f.wake, want)
	}
	f.at("03:00:00").expect("02 03:00", "1 01 03:00 running")
	s := f.store.Snapshot()
	job := s.ServiceByName("report-1")
	if job.GetSpec().GetLabels()[specs.ScheduleLabel] != "report" || job.GetWrittenBy() != "ann" || s.Revision(job.GetMeta().GetId(), 1) == nil {
		t.Errorf("the job is %v", job)
	}
	f.at("03:10:00").end("report-1", jobFailed, 3).expect("02 03:00", "1 01 03:00 failed")
	run := f.schedule().GetRuns()[0]
	if run.GetExitCode() != 3 || run.GetServiceId() != job.GetMeta().GetId() || run.GetServiceName() != "report-1" || run.GetEndedAt().AsTime().Sub(run.GetStartedAt().AsTime()) != 10*time.Minute {
		t.Errorf("the run is %v", run)
	}
	f.at("03:00:00", 1).end("report-2", complete, 0).expect("03 03:00", "1 01 03:00 failed", "2 02 03:00 complete")
}

func TestOverlapPoliciesOfSchedule(t *testing.T) {
	for policy, want := range map[warrenv1.OverlapPolicy][]string{
		warrenv1.OverlapPolicy_OVERLAP_POLICY_UNSPECIFIED: {"1 01 03:00 running", "2 02 03:00 skipped"},
		warrenv1.OverlapPolicy_OVERLAP_POLICY_SKIP:        {"1 01 03:00 running", "2 02 03:00 skipped"},
		warrenv1.OverlapPolicy_OVERLAP_POLICY_ALLOW:       {"1 01 03:00 running", "2 02 03:00 running", "3 03 03:00 running"},
		warrenv1.OverlapPolicy_OVERLAP_POLICY_REPLACE:     {"1 01 03:00 stopped", "2 02 03:00 stopped", "3 03 03:00 running"},
	} {
		t.Run(policy.String(), func(t *testing.T) {
			f := start(t, report(func(s *warrenv1.Schedule) { s.Spec.Overlap = policy })).at("03:00:00").at("03:00:00", 1).at("03:00:00", 2).expect("04 03:00", want...)
			job := f.store.Snapshot().ServiceByName("report-1")
			if ordered := job.GetJobOrders().GetStoppedRevision() == 1; ordered != (policy == warrenv1.OverlapPolicy_OVERLAP_POLICY_REPLACE) {
				t.Errorf("the first job has the orders %v", job.GetJobOrders())
			}
			if last := f.schedule().GetRuns()[1]; last.GetState() == skipped && last.GetMessage() != "run 1 had not ended; the runs that were due until 2000-01-03 03:00:00 UTC were skipped, too" {
				t.Errorf("the message is %q", last.GetMessage())
			}
		})
	}
}

func TestMissedRunsOfSchedule(t *testing.T) {
	once := func(*warrenv1.Schedule) {}
	skip := func(s *warrenv1.Schedule) { s.Spec.Missed = warrenv1.MissedRunPolicy_MISSED_RUN_POLICY_SKIP }
	start(t, report(once)).at("12:00:00", 4).expect("06 03:00", "1 01 03:00 running")
	start(t, report(skip)).at("12:00:00", 4).expect("06 03:00", "1 01 03:00 skipped").at("03:00:00", 5).expect("07 03:00", "1 01 03:00 skipped", "2 06 03:00 running")
	// The election of a leader takes some seconds, and must not skip a run.
	start(t, report(skip)).at("03:00:10").expect("02 03:00", "1 01 03:00 running")
}

func TestScheduleStartsRunsRequestedByUsers(t *testing.T) {
	order := func(s *warrenv1.Schedule) {
		s.Orders = append(s.Orders, &warrenv1.RunOrder{At: timestamppb.New(statetest.Epoch.Add(time.Hour)), By: "bob"})
	}
	f := start(t, report(func(s *warrenv1.Schedule) { s.Spec.Paused = true })).expect("never").edit(order).at("01:00:01").expect("never", "1 01 01:00 running")
	if run := f.schedule().GetRuns()[0]; run.GetBy() != "bob" || f.store.Snapshot().ServiceByName("report-1").GetWrittenBy() != "bob" || len(f.schedule().GetOrders()) != 0 {
		t.Errorf("the schedule is %v", f.schedule())
	}
	job := f.store.Snapshot().ServiceByName("report-1")
	if by := f.store.Snapshot().Revision(job.GetMeta().GetId(), 1).GetRightsOf(); by != "ann" {
		t.Errorf("the job has the rights of %q, want those of the schedule's author", by)
	}
	// Requested runs come first, because users know their numbers already.
	allow := func(s *warrenv1.Schedule) { s.Spec.Overlap = warrenv1.OverlapPolicy_OVERLAP_POLICY_ALLOW }
	start(t, report(allow)).edit(order).edit(order).at("03:00:00").expect("02 03:00", "1 01 01:00 running", "2 01 01:00 running", "3 01 03:00 running")
}

func TestPauseResumeAndChangeSchedule(t *testing.T) {
	pause := func(paused bool) func(*warrenv1.Schedule) {
		return func(s *warrenv1.Schedule) { s.Spec.Paused = paused }
	}
	f := start(t, report()).edit(pause(true)).at("02:00:00").expect("never").at("12:00:00").expect("never")
	f.edit(pause(false)).decide().expect("02 03:00")
	f.edit(func(s *warrenv1.Schedule) { s.Spec.Cron = "0 13 * * *" }).decide().expect("01 13:00")
	f.edit(func(s *warrenv1.Schedule) { s.Spec.Timezone = "Asia/Tokyo" }).decide().expect("02 04:00")
	f.edit(func(s *warrenv1.Schedule) { s.Spec.Cron, s.Spec.Timezone = "@every 30m", "" }).decide().expect("01 12:30")
}

// The clock of a leader was wrong, and the next leader has the right time.
func TestScheduleContinuesAfterWrongClock(t *testing.T) {
	// An hour ahead: the run of 3:00 has started at 2:00, and must not start again.
	f := start(t, report()).at("03:00:00").end("report-1", complete, 0)
	f.at("02:00:05").expect("02 03:00", "1 01 03:00 complete").at("03:00:00").expect("02 03:00", "1 01 03:00 complete")
	// A year ahead: the runs of the next days must not wait for the next year.
	f.at("12:00:00", 366).expect("02 03:00", "1 01 03:00 complete", "2 02 03:00 running").end("report-2", complete, 0)
	f.at("12:00:00").expect("03 03:00", "1 01 03:00 complete", "2 02 03:00 complete")
	f.at("03:00:00", 2).expect("04 03:00", "1 01 03:00 complete", "2 02 03:00 complete", "3 03 03:00 running")
	// An hour behind: the run is late, and starts once.
	start(t, report()).at("02:30:00").at("03:30:00").at("02:45:00").expect("02 03:00", "1 01 03:00 running")
}

func TestJobOfScheduleCannotBeCreated(t *testing.T) {
	f := start(t, report(func(s *warrenv1.Schedule) {
		s.Spec.GetJob().Networks = []*warrenv1.NetworkAttachment{{Network: "gone"}}
	}))
	f.at("03:00:00").expect("02 03:00", "1 01 03:00 failed")
	if want := "the job report-1 could not be created: network gone does not exist"; !strings.HasPrefix(f.lastMessage(), want) {
		t.Errorf("the message is %q", f.lastMessage())
	}
	f = start(t, report(), statetest.Replicated("report-1", 1)).at("03:00:00").expect("02 03:00", "1 01 03:00 failed")
	if !strings.Contains(f.lastMessage(), "service report-1 already exists") {
		t.Errorf("the message is %q", f.lastMessage())
	}
	f.at("03:00:00", 1).expect("03 03:00", "1 01 03:00 failed", "2 02 03:00 running")
}

func TestJobOfScheduleIsRemoved(t *testing.T) {
	f := start(t, report()).at("03:00:00")
	job := f.store.Snapshot().ServiceByName("report-1")
	if !f.store.Snapshot().AwaitsResult(job.GetMeta().GetId()) {
		t.Error("the job could be deleted before its result is recorded")
	}
	removed := state.New(f.now)
	state.Update(removed, job, func(s *warrenv1.Service) { s.Removing = true })
	statetest.Commit(t, statetest.NewProposer(f.store), removed)
	f.decide().expect("02 03:00", "1 01 03:00 stopped")
	if f.store.Snapshot().AwaitsResult(job.GetMeta().GetId()) {
		t.Error("the job cannot be deleted")
	}
}

// The leader's worker writes the end of a backup.
func TestBackupsOfScheduleWaitForWorker(t *testing.T) {
	f := start(t, report(func(s *warrenv1.Schedule) {
		s.Spec.Action = &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{To: "/backups", PassphraseSecret: "p"}}
	}))
	f.at("03:00:00").expect("02 03:00", "1 01 03:00 running").at("04:00:00").expect("02 03:00", "1 01 03:00 running")
	f.edit(func(s *warrenv1.Schedule) { s.Runs[0].State = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE })
	f.at("03:00:00", 1).expect("03 03:00", "1 01 03:00 complete", "2 02 03:00 running")
}

func TestHistoryOfScheduleKeepsLastSuccess(t *testing.T) {
	f := start(t, report())
	for day := range 30 {
		f.at("03:00:00", day)
		result := jobFailed
		if day == 2 {
			result = complete
		}
		f.end(fmt.Sprintf("report-%d", day+1), result, 0)
	}
	runs := f.schedule().GetRuns()
	if len(runs) != history || runs[0].GetNumber() != 3 || runs[1].GetNumber() != 12 || runs[len(runs)-1].GetNumber() != 30 {
		t.Errorf("%d runs are kept: %v", len(runs), runs)
	}
}
