package netconfig

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceEndpointListsStackNetworksFirst(t *testing.T) {
	for _, c := range []struct {
		stack    string
		networks []string
		want     []string
	}{
		{"shop", []string{"proxy", "shop_back", "shop_default"}, []string{"shop_back", "shop_default", "proxy"}},
		{"", []string{"proxy", "shop_default"}, []string{"proxy", "shop_default"}},
	} {
		web := statetest.Replicated("shop_web", 1, func(s *warrenv1.Service) {
			s.Spec.Labels = map[string]string{specs.StackLabel: c.stack}
			for _, n := range c.networks {
				s.Spec.Networks = append(s.Spec.Networks, &warrenv1.NetworkAttachment{Network: n})
			}
		})
		var got []string
		for _, n := range ServiceFront(web).GetNetworks() {
			got = append(got, n.GetNetwork())
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("stack %q: got %q, want %q", c.stack, got, c.want)
		}
	}
}

func TestTaskStartsUntilItServes(t *testing.T) {
	withReason := func(code warrenv1.ReasonCode) func(*warrenv1.Task) {
		return func(t *warrenv1.Task) { t.Status.Reason = &warrenv1.Reason{Code: code} }
	}
	for name, c := range map[string]struct {
		change func(*warrenv1.Task)
		want   bool
	}{
		"program just started": {func(*warrenv1.Task) {}, true},
		"port closed":          {withReason(warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING), true},
		"not healthy yet":      {withReason(warrenv1.ReasonCode_REASON_CODE_NOT_HEALTHY_YET), true},
		"node down":            {withReason(warrenv1.ReasonCode_REASON_CODE_NODE_DOWN), false},
		"not attached":         {withReason(warrenv1.ReasonCode_REASON_CODE_NOT_ATTACHED), false},
		"unhealthy": {func(t *warrenv1.Task) {
			t.Status.Health = &warrenv1.TaskHealth{State: warrenv1.HealthState_HEALTH_STATE_UNHEALTHY}
		}, false},
		"serves":      {func(t *warrenv1.Task) { t.Status.Serving = true }, false},
		"not started": {func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_STARTING }, false},
		"must stop":   {func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN }, false},
	} {
		task := &warrenv1.Task{Desired: warrenv1.DesiredState_DESIRED_STATE_RUNNING, Status: &warrenv1.TaskStatus{
			State: warrenv1.TaskState_TASK_STATE_RUNNING, Address: "10.208.1.2",
		}}
		before := proto.CloneOf(task)
		c.change(task)
		if got := TaskEndpoint(task).GetStarting(); got != c.want {
			t.Errorf("%s: got starting %t, want %t", name, got, c.want)
		}
		if !c.want && !TaskEndpointChanged(before, task) {
			t.Errorf("%s: the change is not sent to nodes", name)
		}
	}
}
