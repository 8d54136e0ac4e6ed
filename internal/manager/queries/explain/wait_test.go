package explain_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/queries/explain"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestExplainHeldTasksHooksAndRequests(t *testing.T) {
	prepared := func(t *warrenv1.Task) {
		statetest.In(warrenv1.TaskState_TASK_STATE_PREPARING)(t)
		t.Held, t.Status.Prepared = true, true
	}
	hook := func(t *warrenv1.Task) {
		ended(warrenv1.TaskState_TASK_STATE_FAILED, "pre_start step 1 failed", "")(t)
		t.Status.Reason = &warrenv1.Reason{
			Code: warrenv1.ReasonCode_REASON_CODE_HOOK_FAILED, Details: &warrenv1.Reason_Hook{Hook: &warrenv1.HookReason{List: "pre_start", Number: 1}},
		}
	}
	requests := func(s *warrenv1.Service) {
		rollout(warrenv1.RolloutState_ROLLOUT_STATE_PAUSED, "requests have failed")(s)
		s.Rollout.Reason = &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_ROLLOUT_REQUESTS_FAILED}
	}
	for want, objects := range map[string][]state.Object{
		"is prepared, and starts when the old task has stopped": {web(1), old(1), task(1, prepared)},
		"correct the command in pre_start":                      {web(1), task(1, hook)},
		"--update-request-check off":                            {web(1, requests), task(1)},
	} {
		s := snapshot(t, objects[0].(*warrenv1.Service), append(objects[1:], node("n1"))...)
		var said []string
		for _, c := range explain.Service(s, s.Service("web"), nil, now).GetCauses() {
			said = append(said, c.GetMessage(), c.GetRemedy())
		}
		if !strings.Contains(strings.Join(said, "\n"), want) {
			t.Errorf("want %q in %q", want, said)
		}
	}
}
