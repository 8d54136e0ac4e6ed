package steps

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// revision has three steps. The second one runs in each task, and the third one writes to a volume.
func revision(p *warrenv1.StepProgress) *warrenv1.Revision {
	r := statetest.Revision(statetest.Replicated("app", 2))
	r.Task = &warrenv1.TaskSpec{
		Container: &warrenv1.ContainerSpec{Image: "shop", Mounts: []*warrenv1.Mount{
			{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", Step: 3},
		}},
		PreStart: []*warrenv1.Step{{}, {PerReplica: true}, {Container: &warrenv1.ContainerSpec{Image: "busybox"}}},
	}
	r.Steps = p
	return r
}

func task(id string, edits ...func(*warrenv1.Task)) *warrenv1.Task {
	t := statetest.Task(id, "app", uint32(id[0]-'a'+1), "n1",
		statetest.In(warrenv1.TaskState_TASK_STATE_PREPARING), statetest.Created(statetest.Epoch))
	for _, edit := range edits {
		edit(t)
	}
	return t
}

func done(steps uint32) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) { t.Status.StepsDone = steps }
}

func held(t *warrenv1.Task) { t.Held = true }

func failedAt(step uint32) func(*warrenv1.Task) {
	return func(t *warrenv1.Task) {
		t.Meta.UpdatedAt = timestamppb.New(statetest.Epoch.Add(time.Minute))
		t.Status.State, t.Status.StepsDone = warrenv1.TaskState_TASK_STATE_FAILED, step-1
		t.Status.Reason = &warrenv1.Reason{
			Details: &warrenv1.Reason_Hook{Hook: &warrenv1.HookReason{List: reason.PreStart, Number: step}},
		}
	}
}

func TestStepRunner(t *testing.T) {
	type tasks = []*warrenv1.Task
	pending, lost := statetest.In(warrenv1.TaskState_TASK_STATE_PENDING), statetest.In(warrenv1.TaskState_TASK_STATE_LOST)
	stopping, later := statetest.Desired(warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN), statetest.Created(statetest.Epoch.Add(time.Hour))
	for name, c := range map[string]struct {
		runner string
		tasks  tasks
		want   string
		done   uint32
		failed bool
	}{
		"first slot":                      {"", tasks{task("b"), task("a")}, "a", 0, false},
		"not without a node":              {"", tasks{task("a", pending), task("b")}, "b", 0, false},
		"runner stays":                    {"b", tasks{task("a"), task("b", done(1))}, "b", 1, false},
		"runner is still being stopped":   {"a", tasks{task("a", stopping), task("b")}, "a", 0, false},
		"runner was lost":                 {"a", tasks{task("a", lost, done(1)), task("b")}, "b", 1, false},
		"runner was deleted":              {"a", tasks{task("b")}, "b", 0, false},
		"failure is not repeated at once": {"a", tasks{task("a", failedAt(1)), task("b")}, "", 0, true},
		"replacement repeats the step":    {"a", tasks{task("a", failedAt(3)), task("b"), task("c", later)}, "c", 2, true},
		"step of one replica fails":       {"a", tasks{task("a", failedAt(2)), task("b")}, "b", 1, false},
		"held task runs an early step":    {"a", tasks{task("a", held), task("b")}, "a", 0, false},
		"held task cannot write":          {"a", tasks{task("a", held, done(2)), task("b")}, "b", 2, false},
		"all done":                        {"a", tasks{task("a", done(3)), task("b")}, "", 3, false},
		"agent reports too many":          {"a", tasks{task("a", done(9))}, "", 3, false},
	} {
		got := next(revision(&warrenv1.StepProgress{Runner: c.runner}), c.tasks)
		if got.GetRunner() != c.want || got.GetDone() != c.done || (got.GetFailure() != nil) != c.failed {
			t.Errorf("%s: got %v, want the runner %q, %d steps done, failed %v", name, got, c.want, c.done, c.failed)
		}
	}
}

func TestStepProgressIsWrittenOnce(t *testing.T) {
	found := func(digest string) func(*warrenv1.Task) {
		return func(t *warrenv1.Task) { t.Status.StepDigests = map[string]string{"busybox": digest, "other": digest} }
	}
	store := statetest.New(t, statetest.Replicated("app", 2))
	statetest.Put(t, store, []state.Object{revision(nil), task("a", found("sha256:1"))}...)
	transaction, _ := decide(store.Snapshot(), "app", statetest.Epoch)
	looptest.CheckOutputs(t, store.Snapshot(), transaction, declaration.Outputs...)
	statetest.Commit(t, statetest.NewProposer(store), transaction)
	statetest.Put(t, store, task("b", found("sha256:2")))
	s := store.Snapshot()
	if p := s.Revision("app", 1).GetSteps(); p.GetRunner() != "a" || len(p.GetDigests()) != 1 || p.GetDigests()["busybox"] != "sha256:1" {
		t.Errorf("got %v", p)
	}
	if again, _ := decide(s, "app", statetest.Epoch); again.Len() > 0 {
		t.Errorf("writes %v again", statetest.Describe(s, again))
	}
}
