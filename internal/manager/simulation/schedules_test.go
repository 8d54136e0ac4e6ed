package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/loops/replicas"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	scheduleloop "github.com/cuemby/warren/internal/manager/loops/schedules"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/cron"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The rules for schedules. docs/design/schedules.md explains them.
const (
	ruleOneRun  = "each time of a schedule starts at most one run"
	ruleOneJob  = "each run has one job, which starts in the same commit"
	ruleResults = "the result of each job is recorded before the job is deleted"
	ruleOnTime  = "each time starts a run as soon as a leader with the right time can start it"
)

// runLog records what has happened to the runs of schedules, and checks the rules after each commit.
type runLog struct {
	started map[string]map[time.Time]firstStart // by schedule and due time
	jobs    map[string]string                   // by service id: the schedule and the number of the run
	results map[string][]warrenv1.JobState      // by service id
}

// firstStart is the run that was started first for a due time, and the real time of its start.
type firstStart struct {
	run uint64
	at  time.Time
}

func newRunLog() *runLog {
	return &runLog{started: map[string]map[time.Time]firstStart{}, jobs: map[string]string{}, results: map[string][]warrenv1.JobState{}}
}

func (l *runLog) check(s state.Snapshot, changes []state.Change, now time.Time) *breach {
	for _, c := range changes {
		if schedule, ok := c.After.(*warrenv1.Schedule); ok {
			for _, run := range schedule.GetRuns() {
				if b := l.checkRun(s, schedule.GetMeta().GetId(), run, now); b != nil {
					return b
				}
			}
		}
		before, _ := c.Before.(*warrenv1.Service)
		after, _ := c.After.(*warrenv1.Service)
		if id := before.GetMeta().GetId(); before != nil && after == nil && s.AwaitsResult(id) {
			return &breach{rule: ruleResults, err: fmt.Errorf("the job %s was deleted, and its run does not know the result %v", before.GetSpec().GetName(), l.results[id])}
		}
		if after.GetJob().GetState() > warrenv1.JobState_JOB_STATE_RUNNING {
			l.results[after.GetMeta().GetId()] = append(l.results[after.GetMeta().GetId()], after.GetJob().GetState())
		}
	}
	return nil
}

func (l *runLog) checkRun(s state.Snapshot, schedule string, run *warrenv1.ScheduleRun, now time.Time) *breach {
	if run.GetStartedAt() == nil || run.GetBy() != "" {
		return nil
	}
	due, name := run.GetDueAt().AsTime(), fmt.Sprintf("%s-%d", schedule, run.GetNumber())
	if l.started[schedule] == nil {
		l.started[schedule] = map[time.Time]firstStart{}
	}
	first, known := l.started[schedule][due]
	if !known {
		l.started[schedule][due] = firstStart{run.GetNumber(), now}
	} else if first.run != run.GetNumber() {
		return &breach{rule: ruleOneRun, err: fmt.Errorf("runs %d and %d of %s were both due at %v", first.run, run.GetNumber(), schedule, due)}
	}
	id := run.GetServiceId()
	if id == "" && run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED {
		return nil // the cluster could not accept the job
	}
	if other := l.jobs[id]; other != "" && other != name || !known && s.Service(id).GetSpec().GetName() != name {
		return &breach{rule: ruleOneJob, err: fmt.Errorf("run %s has the job %q, which is %v; other run: %s", name, id, s.Service(id), other)}
	}
	l.jobs[id] = name
	result, ended := map[warrenv1.ScheduleRunState]warrenv1.JobState{
		warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE: warrenv1.JobState_JOB_STATE_COMPLETE,
		warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED:   warrenv1.JobState_JOB_STATE_FAILED,
	}[run.GetState()]
	if ended && !slices.Contains(l.results[id], result) {
		return &breach{rule: ruleResults, err: fmt.Errorf("run %s is %v, but its job was %v", name, run.GetState(), l.results[id])}
	}
	return nil
}

// checkOnTime checks that runs have started at these times, within the given delay or earlier.
func (l *runLog) checkOnTime(schedule string, delay time.Duration, due ...time.Time) *breach {
	for _, at := range due {
		if first, known := l.started[schedule][at]; !known || first.at.Sub(at) > delay {
			return &breach{rule: ruleOnTime, err: fmt.Errorf("the run of %s at %v was started: %v, at %v", schedule, at, known, first.at)}
		}
	}
	return nil
}

// happensToSchedule replaces about every tenth happening by one that creates, changes or removes a
// schedule. Like happensToJob, it has its own source of random numbers.
func (w *world) happensToSchedule(h happening) (words string, replaced bool) {
	h.Rand = rand.New(rand.NewPCG(h.taste, 4))
	if h.IntN(10) > 0 {
		return "", false
	}
	var names []string
	for s := range w.store.Snapshot().Schedules() {
		names = append(names, s.GetMeta().GetId())
	}
	if name := h.favourite(names); name != "" && h.once(2) {
		if h.once(3) {
			return when(w.removeSchedule(name), "schedule "+name+" is removed"), true
		}
		changed, s := state.New(time.Now()), w.store.Snapshot().Schedule(name)
		state.Update(changed, s, func(s *warrenv1.Schedule) { s.Spec.Paused = !s.GetSpec().GetPaused() })
		return when(w.propose(changed), fmt.Sprintf("schedule %s is paused: %v", name, !s.GetSpec().GetPaused())), true
	}
	s := every(fmt.Sprintf("t%d", h.number), fmt.Sprintf("@every %ds", 10+h.IntN(9)), "")
	s.Spec.Overlap = warrenv1.OverlapPolicy(h.IntN(4))
	s.Spec.GetJob().Task.Container.Image = fmt.Sprintf("%s:%d", []string{onceImage, onceImage, crashImage}[h.IntN(3)], h.number)
	s.Spec.GetJob().Job = &warrenv1.JobPolicy{Keep: durationpb.New(h.upTo(20 * time.Second))}
	created := state.New(time.Now())
	created.Create(s)
	return when(w.propose(created), fmt.Sprintf("schedule %s is created: %s, overlap %v, image %s", s.GetMeta().GetId(), s.GetSpec().GetCron(), s.GetSpec().GetOverlap(),
		s.GetSpec().GetJob().GetTask().GetContainer().GetImage())), true
}

// removeSchedule removes a schedule. It reports whether the schedule no longer exists.
func (w *world) removeSchedule(name string) bool {
	s := w.store.Snapshot().Schedule(name)
	if s == nil {
		return true
	}
	removed := state.New(time.Now())
	removed.Delete(s)
	return w.propose(removed)
}

// leadership is a period with one leader.
type leadership struct {
	from, to time.Time
	ahead    time.Duration // how far the leader's clock is ahead
}

// timekeeper is a cluster whose leaders start the runs of schedules. The leaders fail, and their
// clocks can be wrong.
type timekeeper struct {
	t        *testing.T
	store    *state.Store
	proposer *unreliable
	newID    func() string
	log      *runLog
	leaders  []leadership
	working  sync.WaitGroup // the jobs

	mu     sync.Mutex
	random *rand.Rand
	broken *breach
}

func newTimekeeper(t *testing.T, seed uint64, all ...*warrenv1.Schedule) *timekeeper {
	k := &timekeeper{t: t, store: statetest.New(t, statetest.Cluster()), log: newRunLog(), random: rand.New(rand.NewPCG(seed, 1)), newID: ids(rand.New(rand.NewPCG(seed, 2)))}
	proposer := statetest.NewProposer(k.store)
	k.proposer = &unreliable{slow: slow{Proposer: proposer, random: rand.New(rand.NewPCG(seed, 3))}}
	_, feed := k.store.Watch()
	proposer.OnCommit(func(_, after state.Snapshot) {
		changes := feed.Take().Changes
		k.breaks(k.log.check(after, changes, time.Now()))
		for _, c := range changes {
			if job, ok := c.After.(*warrenv1.Service); ok && c.Before == nil {
				k.working.Go(func() { k.work(job.GetMeta().GetId()) })
			}
		}
	})
	created := state.New(time.Now())
	for _, s := range all {
		created.Create(s)
	}
	statetest.Commit(t, proposer, created)
	return k
}

// every returns a schedule that starts jobs.
func every(name, times, timezone string) *warrenv1.Schedule {
	return &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.ScheduleSpec{
		Name: name, Cron: times, Timezone: timezone, Overlap: warrenv1.OverlapPolicy_OVERLAP_POLICY_ALLOW,
		Action: &warrenv1.ScheduleSpec_Job{Job: statetest.Replicated("", 1, func(s *warrenv1.Service) {
			s.Spec.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 1}}
		}).GetSpec()},
	}}
}

func (k *timekeeper) breaks(b *breach) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if b != nil && k.broken == nil {
		b.after = time.Since(statetest.Epoch)
		k.broken = b
	}
}

func (k *timekeeper) upTo(d time.Duration) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Duration(k.random.Int64N(int64(d)))
}

// work ends a job after some time, and removes it immediately, as a user could. The replicas loop
// then deletes the job.
func (k *timekeeper) work(id string) {
	time.Sleep(k.upTo(3 * time.Minute))
	result := warrenv1.JobState_JOB_STATE_COMPLETE
	if k.upTo(3) == 0 {
		result = warrenv1.JobState_JOB_STATE_FAILED
	}
	for {
		job := k.store.Snapshot().Service(id)
		ended := state.New(time.Now())
		state.Update(ended, job, func(s *warrenv1.Service) {
			s.Job, s.Removing = &warrenv1.JobRun{Revision: 1, State: result, EndedAt: timestamppb.Now()}, true
		})
		if refused, err := k.proposer.Proposer.Propose(context.Background(), ended); err == nil && refused == nil {
			return
		}
	}
}

// unreliable is a proposer of leaders that can fail while they write. The write is applied, but the
// leader does not receive the answer.
type unreliable struct {
	slow
	failing bool // the next write is the last one of its leader
}

var errLostAnswer = errors.New("the leader has failed")

func (p *unreliable) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	refused, err := p.slow.Propose(ctx, transactions...)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failing && err == nil {
		p.failing = false
		return nil, errLostAnswer
	}
	return refused, err
}

// skewed is a loop on a machine whose clock is ahead, or behind if the time is negative.
type skewed struct {
	runner.Loop
	ahead time.Duration
}

// Decide implements runner.Loop.
func (l skewed) Decide(s state.Snapshot, now time.Time) runner.Decision {
	d := l.Loop.Decide(s, now.Add(l.ahead))
	if !d.Wake.IsZero() {
		d.Wake = d.Wake.Add(-l.ahead)
	}
	return d
}

// lead runs the loops of one leader for the given time, or until it fails while it writes.
func (k *timekeeper) lead(d, ahead time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	var running sync.WaitGroup
	for _, l := range []runner.Loop{scheduleloop.New(k.newID), replicas.New(k.newID)} {
		strict := looptest.Strict(l, func(err error) { k.breaks(&breach{rule: ruleOutputs, err: err}) })
		running.Go(func() {
			defer cancel()
			_ = runner.Run(ctx, k.store, k.proposer, skewed{strict, ahead}, slog.New(slog.DiscardHandler))
		})
	}
	running.Wait()
	k.leaders = append(k.leaders, leadership{began, time.Now(), ahead})
}

// leadUntil appoints one leader after the other until the time `end`. Each leader fails after at
// most five minutes: about half of them just after a full minute, when schedules start their jobs.
// `absence` is the maximum time without a leader. The leaders' clocks are wrong by at most `wrong`.
func (k *timekeeper) leadUntil(end time.Time, absence, wrong time.Duration) {
	for time.Now().Before(end) && k.broken == nil {
		d := time.Second + k.upTo(4*time.Minute)
		if k.upTo(2) == 0 {
			d = time.Until(time.Now().Add(d).Truncate(time.Minute).Add(time.Minute)) + k.upTo(10*time.Millisecond)
		}
		failing := k.upTo(3) == 0
		k.proposer.mu.Lock()
		k.proposer.failing = failing
		k.proposer.mu.Unlock()
		var ahead time.Duration
		if wrong > 0 && k.upTo(2) == 0 {
			ahead = k.upTo(2*wrong) - wrong
		}
		k.lead(d, ahead)
		time.Sleep(k.upTo(absence))
	}
	k.proposer.mu.Lock()
	k.proposer.failing = false
	k.proposer.mu.Unlock()
}

// stop pauses all schedules, waits for the last jobs, and reports a broken rule.
func (k *timekeeper) stop() {
	k.t.Helper()
	paused := state.New(time.Now())
	for s := range k.store.Snapshot().Schedules() {
		state.Update(paused, s, func(s *warrenv1.Schedule) { s.Spec.Paused = true })
	}
	statetest.Commit(k.t, k.proposer.Proposer.(*statetest.Proposer), paused)
	k.lead(10*time.Minute, 0)
	k.working.Wait()
	if k.broken != nil {
		k.t.Error(k.broken)
	}
	for s := range k.store.Snapshot().Services() {
		k.t.Errorf("the job %s is left", s.GetSpec().GetName())
	}
}

// due returns the times between `from` and `to` at which a schedule starts a run.
func due(t *testing.T, s *warrenv1.Schedule, from, to time.Time) (all []time.Time) {
	t.Helper()
	times, err := cron.Parse(s.GetSpec().GetCron(), s.GetSpec().GetTimezone())
	if err != nil {
		t.Fatal(err)
	}
	for at := times.Next(from, from); !at.After(to); at = times.Next(at, at) {
		all = append(all, at)
	}
	return all
}

func TestSchedulesStartEachRunOnceDespiteFailingLeaders(t *testing.T) {
	for seed := firstOr(usualSeed); seed < firstOr(usualSeed)+2; seed++ {
		synctest.Test(t, func(t *testing.T) {
			minutely := every("minutely", "* * * * *", "")
			k := newTimekeeper(t, seed, minutely)
			end := time.Now().Add(4 * time.Hour)
			k.leadUntil(end, 8*time.Second, 0)
			// A run in the last minute may have had no leader before the end.
			k.breaks(k.log.checkOnTime("minutely", 50*time.Second, due(t, minutely, k.leaders[0].from, end.Add(-time.Minute))...))
			k.stop()
			if t.Failed() {
				t.Logf("replay with: go test ./internal/manager/simulation -run FailingLeaders -seed %d", seed)
			}
		})
	}
}

// Whatever the clocks of the leaders show, no run starts twice, and a leader with the right time
// starts each run on time.
func TestSchedulesContinueDespiteWrongClocks(t *testing.T) {
	for seed := firstOr(usualSeed); seed < firstOr(usualSeed)+2; seed++ {
		synctest.Test(t, func(t *testing.T) {
			often := every("often", "*/5 * * * *", "")
			k := newTimekeeper(t, seed, often)
			k.leadUntil(time.Now().Add(8*time.Hour), 20*time.Second, 30*time.Minute)
			for _, l := range k.leaders {
				if l.ahead == 0 {
					k.breaks(k.log.checkOnTime("often", time.Second, due(t, often, l.from, l.to.Add(-time.Second))...))
				}
			}
			k.stop()
			if t.Failed() {
				t.Logf("replay with: go test ./internal/manager/simulation -run WrongClocks -seed %d", seed)
			}
		})
	}
}

// In 2000, the clocks in Berlin skipped 2:00 to 2:59 on 26 March, and showed them twice on 29 October.
func TestSchedulesFollowDaylightSavingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			day  time.Time
			want map[string]string // by schedule: the runs in UTC
		}{
			{time.Date(2000, 3, 26, 0, 0, 0, 0, time.UTC), map[string]string{"fixed": "01:00", "interval": "00:00 00:30 01:00 01:30 02:00 02:30"}},
			{time.Date(2000, 10, 29, 0, 0, 0, 0, time.UTC), map[string]string{"fixed": "00:30", "interval": "00:00 00:30 01:00 01:30 02:00 02:30"}},
		} {
			time.Sleep(time.Until(c.day.Add(-time.Minute)))
			k := newTimekeeper(t, 1, every("fixed", "30 2 * * *", "Europe/Berlin"), every("interval", "*/30 * * * *", "Europe/Berlin"))
			k.leadUntil(c.day.Add(2*time.Hour+45*time.Minute), 20*time.Second, 0)
			k.stop()
			for schedule, want := range c.want {
				var got []string
				for at := range k.log.started[schedule] {
					got = append(got, at.Format("15:04"))
				}
				slices.Sort(got)
				if text := strings.Join(got, " "); text != want {
					t.Errorf("on %s the runs of %s started at %s, want %s", c.day.Format(time.DateOnly), schedule, text, want)
				}
			}
		}
	})
}

// The cluster is off for some hours.
func TestSchedulesStartMissedRunsOnceOrNever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		once, skip := every("once", "@hourly", ""), every("skip", "@hourly", "")
		skip.Spec.Missed = warrenv1.MissedRunPolicy_MISSED_RUN_POLICY_SKIP
		k := newTimekeeper(t, 1, once, skip)
		k.leadUntil(statetest.Epoch.Add(90*time.Minute), time.Second, 0)
		time.Sleep(time.Until(statetest.Epoch.Add(5*time.Hour + 30*time.Minute)))
		k.leadUntil(statetest.Epoch.Add(6*time.Hour+30*time.Minute), time.Second, 0)
		k.stop()
		for name, want := range map[string]string{"once": "1 2 6", "skip": "1 6"} {
			var got []string
			for hour := range 10 {
				if _, started := k.log.started[name][statetest.Epoch.Add(time.Duration(hour)*time.Hour)]; started {
					got = append(got, strconv.Itoa(hour))
				}
			}
			if text := strings.Join(got, " "); text != want {
				t.Errorf("the policy %s started the runs of the hours %s, want %s", name, text, want)
			}
		}
	})
}

// Each rule for schedules must detect what breaks it.
func TestScheduleRulesDetectInvalidRuns(t *testing.T) {
	const (
		running  = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING
		complete = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE
	)
	job := func(number int, result warrenv1.JobState) *warrenv1.Service {
		return statetest.Replicated(fmt.Sprint("s-", number), 1, func(s *warrenv1.Service) { s.Job = &warrenv1.JobRun{State: result} })
	}
	run := func(number uint64, hour int, state warrenv1.ScheduleRunState) *warrenv1.ScheduleRun {
		at := timestamppb.New(statetest.Epoch.Add(time.Duration(hour) * time.Hour))
		return &warrenv1.ScheduleRun{Number: number, DueAt: at, StartedAt: at, State: state, ServiceId: fmt.Sprint("s-", number)}
	}
	of := func(runs ...*warrenv1.ScheduleRun) *warrenv1.Schedule {
		return &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "s"}, Runs: runs}
	}
	for name, c := range map[string]struct {
		rule    string
		jobs    []state.Object
		changes []state.Object // after the changes
		deleted *warrenv1.Service
		late    time.Duration // how late the changes happen
	}{
		"two runs at a time":       {ruleOneRun, []state.Object{job(1, 0), job(2, 0)}, []state.Object{of(run(1, 1, running), run(2, 1, running))}, nil, 0},
		"no job":                   {ruleOneJob, nil, []state.Object{of(run(1, 1, running))}, nil, 0},
		"wrong result":             {ruleResults, []state.Object{job(1, 0)}, []state.Object{job(1, warrenv1.JobState_JOB_STATE_FAILED), of(run(1, 1, complete))}, nil, 0},
		"deleted without a result": {ruleResults, []state.Object{job(1, 0)}, []state.Object{of(run(1, 1, running))}, job(1, 0), 0},
		"no run":                   {ruleOnTime, nil, []state.Object{of()}, nil, 0},
		"late run":                 {ruleOnTime, []state.Object{job(1, 0)}, []state.Object{of(run(1, 1, running))}, nil, time.Minute},
		"one run at each time":     {"", []state.Object{job(1, 0), job(2, 0)}, []state.Object{job(1, warrenv1.JobState_JOB_STATE_COMPLETE), of(run(1, 1, complete), run(2, 2, running))}, nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			objects, log := c.jobs, newRunLog()
			var changes []state.Change
			for _, o := range c.changes {
				if schedule, ok := o.(*warrenv1.Schedule); ok {
					objects = append(objects, schedule)
				}
				changes = append(changes, state.Change{After: o})
			}
			if c.deleted != nil {
				changes = append(changes, state.Change{Before: c.deleted})
			}
			b := log.check(statetest.New(t, objects...).Snapshot(), changes, statetest.Epoch.Add(time.Hour+c.late))
			if b == nil {
				b = log.checkOnTime("s", time.Second, statetest.Epoch.Add(time.Hour))
			}
			if b == nil {
				b = &breach{}
			}
			if b.rule != c.rule {
				t.Errorf("broke %q instead of %q: %v", b.rule, c.rule, b.err)
			}
		})
	}
}
