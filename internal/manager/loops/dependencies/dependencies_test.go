package dependencies

import (
	"fmt"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	started   = warrenv1.DependencyCondition_DEPENDENCY_CONDITION_STARTED
	healthy   = warrenv1.DependencyCondition_DEPENDENCY_CONDITION_HEALTHY
	completed = warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED

	pending  = warrenv1.TaskState_TASK_STATE_PENDING
	starting = warrenv1.TaskState_TASK_STATE_STARTING
	complete = warrenv1.TaskState_TASK_STATE_COMPLETE
	failed   = warrenv1.TaskState_TASK_STATE_FAILED
	lost     = warrenv1.TaskState_TASK_STATE_LOST
)

// needs returns a function that makes a service depend on another one.
func needs(name string, condition warrenv1.DependencyCondition) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		s.Spec.DependsOn = append(s.Spec.DependsOn, &warrenv1.Dependency{Service: name, Condition: condition})
	}
}

func optional(s *warrenv1.Service) { s.Spec.DependsOn[len(s.Spec.DependsOn)-1].Optional = true }

func removing(s *warrenv1.Service) { s.Removing = true }

// exits(code) returns a function that changes the status of a task, as if the task's program had
// ended with this exit code and were being restarted.
func exits(code uint32) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		t.Status.State, t.Status.Attempt, t.Status.Exit = starting, 2, &warrenv1.TaskExit{Code: code}
		if code != 0 {
			t.Status.Error = fmt.Sprint("exit code ", code)
		}
	}
}

func TestNewServiceWaitsForItsDependencies(t *testing.T) {
	app := func(edits ...func(*warrenv1.Service)) state.Object { return statetest.Replicated("app", 1, edits...) }
	waits := statetest.Task("app1", "app", 1, "", statetest.In(pending))
	db := func(edits ...func(*warrenv1.Service)) state.Object { return statetest.Replicated("db", 2, edits...) }
	task := func(slot uint32, edits ...func(*warrenv1.Task)) state.Object {
		return statetest.Task(fmt.Sprint("db", slot), "db", slot, "n1", edits...)
	}
	ended := func(s warrenv1.TaskState) func(*warrenv1.Task) { return statetest.Ended(s, statetest.Epoch) }
	unhealthy := func(t *warrenv1.Task) {
		t.Status.Serving, t.Status.Health = false, &warrenv1.TaskHealth{State: warrenv1.HealthState_HEALTH_STATE_UNHEALTHY}
	}
	neverSent := func(t *warrenv1.Task) { t.Status.Attempt = 0 }
	job := func(s warrenv1.JobState, message string) state.Object {
		return statetest.Job("db", 2, func(o *warrenv1.Service) { o.Job = &warrenv1.JobRun{Revision: 1, State: s, Message: message} })
	}
	inShop := func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} }
	type objects = []state.Object
	for name, c := range map[string]struct {
		objects objects
		want    string // what the task waits for; empty if it may start
	}{
		"no tasks yet":                {objects{app(needs("db", 0)), waits, db()}, "waits for service db to start"},
		"all tasks start":             {objects{app(needs("db", started)), waits, db(), task(1, statetest.In(starting)), task(2, statetest.In(starting))}, "waits for service db to start"},
		"one task runs":               {objects{app(needs("db", started)), waits, db(), task(1, statetest.NotServing), task(2, statetest.In(starting))}, ""},
		"a short program has ended":   {objects{app(needs("db", started)), waits, db(), task(1), task(2, ended(complete))}, ""},
		"one task does not serve":     {objects{app(needs("db", healthy)), waits, db(), task(1), task(2, statetest.NotServing)}, "waits for service db to be healthy"},
		"one task is unhealthy":       {objects{app(needs("db", healthy)), waits, db(), task(1), task(2, unhealthy)}, "waits for service db to be healthy: db.2: is unhealthy"},
		"a task outside the stack":    {objects{app(needs("db", healthy), inShop), waits, db(), task(1), task(2, unhealthy)}, "waits for service db to be healthy"},
		"all tasks serve":             {objects{app(needs("db", healthy)), waits, db(), task(1), task(2)}, ""},
		"one program still runs":      {objects{app(needs("db", completed)), waits, db(), task(1), task(2, ended(complete))}, "waits for service db to complete"},
		"one program has failed":      {objects{app(needs("db", completed)), waits, db(), task(1, ended(complete)), task(2, exits(3))}, "waits for service db to complete: db.2: exit code 3"},
		"all programs have completed": {objects{app(needs("db", completed)), waits, db(), task(1, ended(complete)), task(2, exits(0))}, ""},
		"an old revision has completed": {objects{app(needs("db", completed)), waits, db(func(s *warrenv1.Service) { s.Revision = 2 }),
			task(1, ended(complete)), task(2, ended(complete))}, "waits for service db to complete"},
		"a job has not ended":           {objects{app(needs("db", completed)), waits, job(0, ""), task(1, ended(complete)), task(2, ended(complete))}, "waits for service db to complete"},
		"a job is complete":             {objects{app(needs("db", completed)), waits, job(warrenv1.JobState_JOB_STATE_COMPLETE, "")}, ""},
		"a complete job was healthy":    {objects{app(needs("db", healthy)), waits, job(warrenv1.JobState_JOB_STATE_COMPLETE, "")}, ""},
		"a job has failed":              {objects{app(needs("db", completed)), waits, job(warrenv1.JobState_JOB_STATE_FAILED, "db.1 failed: exit code 3")}, "waits for service db to complete: db.1 failed: exit code 3"},
		"a task of a job runs":          {objects{app(needs("db", started)), waits, job(0, ""), task(1)}, ""},
		"no service of this name":       {objects{app(needs("db", started)), waits}, "waits for service db, which does not exist"},
		"the service is being removed":  {objects{app(needs("db", started)), waits, db(removing), task(1), task(2)}, "waits for service db, which does not exist"},
		"optional and missing":          {objects{app(needs("db", started), optional), waits}, ""},
		"optional and starting":         {objects{app(needs("db", started), optional), waits, db()}, "waits for service db to start"},
		"scaled to zero":                {objects{app(needs("db", healthy)), waits, statetest.Replicated("db", 0)}, ""},
		"the second of two":             {objects{app(needs("db", started), needs("queue", started)), waits, db(), task(1), task(2)}, "waits for service queue, which does not exist"},
		"a circle":                      {objects{app(needs("db", started)), waits, db(needs("app", started))}, "waits for service db to start: the services app, db wait for each other"},
		"the service ran before":        {objects{app(needs("db", started)), statetest.Task("app1", "app", 1, "n1")}, ""},
		"the service ended before":      {objects{app(needs("db", started)), waits, statetest.Task("app0", "app", 1, "n1", ended(failed))}, ""},
		"only the node was lost":        {objects{app(needs("db", started)), waits, statetest.Task("app0", "app", 1, "n1", ended(lost), neverSent)}, "waits for service db, which does not exist"},
		"a global service without node": {objects{app(needs("db", started)), waits, statetest.Global("db")}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			store := statetest.New(t, c.objects...)
			before := store.Snapshot()
			transaction, _ := decide(before, "app", statetest.Epoch)
			looptest.CheckOutputs(t, before, transaction, declaration.Outputs...)
			statetest.Commit(t, statetest.NewProposer(store), transaction)
			s := store.Snapshot()
			if got := s.Service("app").GetDependenciesMet(); got != (c.want == "") {
				t.Errorf("dependencies met: %v", got)
			}
			if got := s.Task("app1").GetStatus(); c.want != "" && (got.GetMessage() != c.want || got.GetReason().GetDependency() == nil) {
				t.Errorf("got message %q, want %q", got.GetMessage(), c.want)
			}
			if again, _ := decide(s, "app", statetest.Epoch); again != nil && again.Len() > 0 {
				t.Errorf("writes %v again", statetest.Describe(s, again))
			}
		})
	}
}

func TestServiceWaitsForDependenciesOnlyOnce(t *testing.T) {
	store := statetest.New(t, statetest.Replicated("app", 1, needs("db", started), func(s *warrenv1.Service) { s.DependenciesMet = true }),
		statetest.Task("app1", "app", 1, "", statetest.In(pending)))
	if transaction, _ := decide(store.Snapshot(), "app", statetest.Epoch); transaction != nil {
		t.Errorf("decides again about a service whose conditions were met: %v", statetest.Describe(store.Snapshot(), transaction))
	}
}

// The loop must decide again after each change that can meet a condition.
func TestDependenciesCheckedAgainAfterChanges(t *testing.T) {
	store := statetest.New(t, statetest.Replicated("app", 1, needs("db", healthy)))
	proposer := statetest.NewProposer(store)
	at, feed := store.Watch()
	l := New()
	l.Reset(at)
	for _, step := range []struct {
		what string
		put  state.Object
		met  bool
	}{
		{"nothing else exists", nil, false},
		{"the service db is created", statetest.Replicated("db", 1), false},
		{"its task starts", statetest.Task("db1", "db", 1, "n1", statetest.In(starting)), false},
		{"its task serves", statetest.Task("db1", "db", 1, "n1"), true},
	} {
		if step.put != nil {
			statetest.Put(t, store, step.put)
		}
		b := feed.Take()
		l.Observe(b.Snapshot, b.Changes)
		d := l.Decide(store.Snapshot(), statetest.Epoch.Add(time.Second))
		if (len(d.Proposals) > 0) != step.met {
			t.Fatalf("%s: got %d proposals", step.what, len(d.Proposals))
		}
		for _, p := range d.Proposals {
			statetest.Commit(t, proposer, p.Transaction)
		}
	}
	if !store.Snapshot().Service("app").GetDependenciesMet() {
		t.Error("the conditions are not recorded as met")
	}
}

func TestManyWaitingTasksGetReasonInSeveralTransactions(t *testing.T) {
	const tasks = state.MaxOperations + 10
	objects := []state.Object{statetest.Replicated("app", tasks, needs("db", started))}
	for i := range uint32(tasks) {
		objects = append(objects, statetest.Task(fmt.Sprint("app", i), "app", i+1, "", statetest.In(pending)))
	}
	store := statetest.New(t, objects...)
	proposer := statetest.NewProposer(store)
	at, feed := store.Watch()
	l := New()
	l.Reset(at)
	var sizes []int
	for d := l.Decide(at, statetest.Epoch); len(d.Proposals) > 0; d = l.Decide(store.Snapshot(), statetest.Epoch) {
		sizes = append(sizes, d.Proposals[0].Transaction.Len())
		statetest.Commit(t, proposer, d.Proposals[0].Transaction)
		b := feed.Take()
		l.Observe(b.Snapshot, b.Changes)
	}
	if fmt.Sprint(sizes) != fmt.Sprint([]int{state.MaxOperations, 10}) {
		t.Errorf("got transactions of %v operations", sizes)
	}
}
