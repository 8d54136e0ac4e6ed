package progress_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// at returns the given number of seconds after the start of the test's time.
func at(seconds int) time.Time { return statetest.Epoch.Add(time.Duration(seconds) * time.Second) }

// crashed makes a task wait for its next start. Its program has ended with the given exit code at the
// given times, in seconds.
func crashed(code uint32, times ...int) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		t.Status.State, t.Status.Serving, t.Status.Attempt = starting, false, uint32(len(times)+1)
		for i, seconds := range times {
			t.Status.Incidents = append(t.Status.Incidents, &warrenv1.Incident{
				Kind: warrenv1.IncidentKind_INCIDENT_KIND_EXIT, Attempt: uint32(i + 1), At: timestamppb.New(at(seconds)),
				Reason: &warrenv1.Reason{
					Code: warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED, Details: &warrenv1.Reason_Exit{Exit: &warrenv1.ExitReason{Code: code}},
				},
			})
		}
	}
}

// worked lets the program run for this time before each end.
func worked(before time.Duration) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		for _, i := range t.GetStatus().GetIncidents() {
			i.StartedAt = timestamppb.New(i.GetAt().AsTime().Add(-before))
		}
	}
}

// The usual restart delays lead to these ends, in seconds.
var usualEnds = []int{0, 0, 1, 3, 7, 15, 31, 63}

// refusals returns tasks of slot 1 that nodes could not start because of a reason, one after the other
// with the managers' usual back-off.
func refusals(code warrenv1.ReasonCode, nodes ...string) []state.Object {
	var all []state.Object
	for i, node := range nodes {
		seconds := 0 // 0, 0, 1, 3, 7, 15 …
		if i > 1 {
			seconds = 1<<(i-1) - 1
		}
		all = append(all, statetest.Task(fmt.Sprint("t", i), "web", 1, node, statetest.Created(at(seconds)), statetest.Ended(warrenv1.TaskState_TASK_STATE_REJECTED, at(seconds)),
			func(t *warrenv1.Task) {
				t.Meta.Version = uint64(i + 1)
				t.Status.Error, t.Status.Reason = "refused", &warrenv1.Reason{Code: code, Text: "refused"}
			}))
	}
	return all
}

// global moves tasks of slot 1 to the slots of their nodes.
func global(tasks []state.Object) []state.Object {
	for _, t := range tasks {
		t.(*warrenv1.Task).Slot = 0
	}
	return tasks
}

func with(all []state.Object, more ...state.Object) []state.Object { return append(all, more...) }

func TestServiceStuckOnlyAfterEqualFailures(t *testing.T) {
	const (
		noImage = warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND
		exited  = warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED
		closed  = warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING
	)
	web, n1, n2 := statetest.Replicated("web", 1), statetest.Node("n1"), statetest.Node("n2")
	inStack := func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.StackLabel: "shop"} }
	stacked, db := statetest.Replicated("web", 1, inStack), statetest.Replicated("db", 1, inStack)
	loop := statetest.Task("a", "web", 1, "n1", crashed(1, usualEnds...))
	deaf := statetest.Task("a", "web", 1, "n1", statetest.NotServing, func(task *warrenv1.Task) {
		task.Meta.UpdatedAt = timestamppb.New(at(3))
		task.Status.Message, task.Status.Reason = "runs, but does not listen on 80/tcp yet", &warrenv1.Reason{Code: closed}
	})
	updating := func(action warrenv1.FailureAction) *warrenv1.Service {
		return statetest.Replicated("web", 1, func(s *warrenv1.Service) {
			s.Revision, s.Rollout = 2, &warrenv1.Rollout{From: 1, To: 2, State: running}
			s.Spec.Update = &warrenv1.UpdatePolicy{FailureAction: action}
		})
	}
	for name, c := range map[string]struct {
		service *warrenv1.Service
		objects []state.Object
		want    warrenv1.ReasonCode
		at      int
	}{
		"no image on the only node":                   {web, with(refusals(noImage, "n1", "n1", "n1"), n1), noImage, 1},
		"the image may still be pushed":               {web, with(refusals(noImage, "n1", "n1"), n1), 0, 0},
		"another node fits":                           {web, with(refusals(noImage, "n1", "n1", "n1"), n1, n2), 0, 0},
		"no image on any node":                        {web, with(refusals(noImage, "n1", "n2", "n1"), n1, n2), noImage, 1},
		"the next try is in progress":                 {web, with(refusals(noImage, "n1", "n1", "n1"), n1, statetest.Task("b", "web", 1, "n1", statetest.In(preparing))), 0, 0},
		"one node of a global service":                {statetest.Global("web"), with(global(refusals(noImage, "n1", "n1", "n1")), n1, n2, statetest.Task("b", "web", 0, "n2")), noImage, 1},
		"many refusals in a large cluster":            {web, with(refusals(noImage, "n1", "n1", "n1", "n1", "n1", "n1", "n1", "n1", "n1"), n1, n2), noImage, 127},
		"the first refusals are deleted":              {web, with(refusals(noImage, "n2", "n1", "n1", "n1", "n1", "n1", "n1")[2:], n1, n2), noImage, 31},
		"deleted refusals, and untried nodes":         {web, with(refusals(noImage, "n3", "n4", "n5", "n6", "n7", "n8", "n1")[2:], n1, n2), 0, 0},
		"no folder to mount":                          {web, with(refusals(warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING, "n1", "n1", "n1"), n1), warrenv1.ReasonCode_REASON_CODE_MOUNT_SOURCE_MISSING, 1},
		"the program of a job need not listen":        {statetest.Job("web", 1), []state.Object{n1, deaf}, 0, 0},
		"a job fails by itself":                       {statetest.Job("web", 1), with(refusals(noImage, "n1", "n1", "n1"), n1), 0, 0},
		"a registry that is down comes back":          {web, with(refusals(warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE, "n1", "n1", "n1", "n1", "n1", "n1", "n1", "n1", "n1"), n1), 0, 0},
		"a crash loop":                                {web, []state.Object{n1, loop}, exited, 63},
		"a few crashes":                               {web, []state.Object{n1, statetest.Task("a", "web", 1, "n1", crashed(1, usualEnds[:7]...))}, 0, 0},
		"other ends than before":                      {web, []state.Object{n1, statetest.Task("a", "web", 1, "n1", crashed(1, usualEnds...), crashed(2, 100, 160))}, 0, 0},
		"the program runs again":                      {web, []state.Object{n1, statetest.Task("a", "web", 1, "n1", crashed(1, usualEnds...), statetest.NotServing)}, 0, 0},
		"crashes of replaced tasks count":             {web, []state.Object{n1, statetest.Task("a", "web", 1, "n1", crashed(1, 0, 1, 2), statetest.Ended(failed, at(2))), statetest.Task("b", "web", 1, "n1", crashed(1, 60))}, exited, 60},
		"it ends every ten minutes":                   {web, []state.Object{n1, statetest.Task("a", "web", 1, "n1", crashed(1, 0, 600, 1200, 1800), worked(10*time.Minute))}, 0, 0},
		"very short restart delays":                   {web, []state.Object{n1, statetest.Task("a", "web", 1, "n1", crashed(1, make([]int, 20)...))}, exited, 0},
		"it does not listen":                          {web, []state.Object{n1, deaf}, closed, 123},
		"a rollout that rolls back by itself":         {updating(warrenv1.FailureAction_FAILURE_ACTION_ROLLBACK), []state.Object{n1, statetest.Task("a", "web", 1, "n1", statetest.Of(2), crashed(1, usualEnds...))}, 0, 0},
		"a rollout that continues":                    {updating(warrenv1.FailureAction_FAILURE_ACTION_CONTINUE), []state.Object{n1, statetest.Task("a", "web", 1, "n1", statetest.Of(2), crashed(1, usualEnds...))}, exited, 63},
		"the database of its stack has no task yet":   {stacked, []state.Object{n1, loop, db}, 0, 0},
		"the database of its stack is not ready":      {stacked, []state.Object{n1, loop, db, statetest.Task("d", "db", 1, "n1", statetest.NotServing)}, 0, 0},
		"the database has just become ready":          {stacked, []state.Object{n1, loop, db, statetest.Task("d", "db", 1, "n1", statetest.Created(at(50)))}, exited, 170},
		"the database has been ready for a long time": {stacked, []state.Object{n1, loop, db, statetest.Task("d", "db", 1, "n1", statetest.Created(at(-300)))}, exited, 63},
		"a job of its stack has failed": {stacked, []state.Object{n1, loop, statetest.Job("db", 1, inStack, func(s *warrenv1.Service) {
			s.Job = &warrenv1.JobRun{Revision: 1, State: warrenv1.JobState_JOB_STATE_FAILED}
		})}, exited, 63},
		"the database crashes, too": {stacked, []state.Object{n1, loop, db, statetest.Task("d", "db", 1, "n1", crashed(2, usualEnds...))}, exited, 63},
	} {
		t.Run(name, func(t *testing.T) {
			p := of(t, c.service, c.objects...)
			if p.GetStuckReason().GetCode() != c.want || c.want != 0 && !p.GetStuckAt().AsTime().Equal(at(c.at)) {
				t.Errorf("got %v from %v on, want %v from %v on", p.GetStuckReason(), p.GetStuckAt().AsTime().Sub(statetest.Epoch), c.want, c.at)
			}
		})
	}
}
