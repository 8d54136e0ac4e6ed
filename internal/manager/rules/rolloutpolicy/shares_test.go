package rolloutpolicy_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	running   = warrenv1.RolloutState_ROLLOUT_STATE_RUNNING
	paused    = warrenv1.RolloutState_ROLLOUT_STATE_PAUSED
	waiting   = warrenv1.RolloutState_ROLLOUT_STATE_WAITING
	complete  = warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
	abandoned = warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED
)

func TestRolloutDividesConnectionsBetweenRevisions(t *testing.T) {
	with := func(strategy warrenv1.RolloutStrategy, edits ...func(*warrenv1.Service)) *warrenv1.Service {
		s := statetest.Replicated("web", 3)
		s.Spec.Update = &warrenv1.UpdatePolicy{Strategy: strategy, Canary: []*warrenv1.CanaryStep{{Weight: 10}, {Weight: 50}}}
		s.Rollout = &warrenv1.Rollout{From: 1, To: 2, State: running}
		for _, edit := range edits {
			edit(s)
		}
		return s
	}
	is := func(state warrenv1.RolloutState, weight, step uint32) func(*warrenv1.Service) {
		return func(s *warrenv1.Service) { s.Rollout.State, s.Rollout.Weight, s.Rollout.Step = state, weight, step }
	}
	back := func(s *warrenv1.Service) { s.Rollout.Rollback = true }
	for _, c := range []struct {
		name    string
		service *warrenv1.Service
		want    string
	}{
		{"no rollout", statetest.Replicated("web", 3), ""},
		{"rolling update", with(rolling), ""},
		{"blue-green before the switch", with(blueGreen), "1:100 2:0"},
		{"blue-green waiting for a promotion", with(blueGreen, is(waiting, 0, 0)), "1:100 2:0"},
		{"blue-green after the switch", with(blueGreen, is(running, 100, 1)), "1:0 2:100"},
		{"blue-green complete, old tasks kept", with(blueGreen, is(complete, 100, 1), func(s *warrenv1.Service) { s.Rollout.KeepUntil = timestamppb.Now() }), "1:0 2:100"},
		{"blue-green complete", with(blueGreen, is(complete, 100, 1)), ""},
		{"blue-green abandoned", with(blueGreen, is(abandoned, 0, 0)), "1:100 2:0"},
		{"canary", with(canary, is(running, 10, 0)), "1:90 2:10"},
		{"paused canary", with(canary, is(paused, 50, 1)), "1:50 2:50"},
		{"canary after its last step", with(canary, is(running, 0, 2)), ""},
		{"rollback of blue-green", with(blueGreen, is(running, 0, 0), back), "1:100 2:0"},
		{"rollback of blue-green after the switch", with(blueGreen, is(running, 100, 1), back), ""},
		{"rollback of a canary", with(canary, is(running, 0, 0), back), ""},
		{"stop-first", with(blueGreen, func(s *warrenv1.Service) {
			s.Spec.Update.Order = warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST
		}), ""},
	} {
		var got []string
		for _, share := range rolloutpolicy.Shares(c.service) {
			got = append(got, fmt.Sprintf("%d:%d", share.GetRevision(), share.GetPercent()))
		}
		if said := strings.Join(got, " "); said != c.want {
			t.Errorf("%s: got %q, want %q", c.name, said, c.want)
		}
	}
}
