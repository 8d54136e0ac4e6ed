package specflags_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceFlagsAppliedByName(t *testing.T) {
	spec := func() *warrenv1.ServiceSpec {
		return &warrenv1.ServiceSpec{
			Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: 1}},
			Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "app", Env: []string{"A=1"}}},
		}
	}
	s := spec()
	if wrong := specflags.Apply(s, map[string][]string{"env": {"B=2"}, "strategy": {"blue-green"}, "log-opt": {"max-size=5m"}}); wrong != nil {
		t.Fatal(wrong)
	}
	if !slices.Equal(s.GetTask().GetContainer().GetEnv(), []string{"A=1", "B=2"}) || s.GetTask().GetLog().GetMaxSizeBytes() != 5e6 ||
		s.GetUpdate().GetStrategy() != warrenv1.RolloutStrategy_ROLLOUT_STRATEGY_BLUE_GREEN {
		t.Errorf("got %v", s)
	}
	for _, c := range []struct {
		values map[string][]string
		want   []string
	}{
		{map[string][]string{"replica": {"2"}, "image": {"x"}}, []string{"no flag --image", "no flag --replica: did you mean --replicas?"}},
		{map[string][]string{"replicas": {"many"}, "limit-cpu": {"x"}}, []string{"--replicas", "--limit-cpu"}},
		{map[string][]string{"health-http": {"80"}, "health-tcp": {"80"}}, []string{"one probe"}},
		{map[string][]string{"update-keep": {"5m"}}, []string{"--update-strategy blue-green"}},
	} {
		wrong := specflags.Apply(spec(), c.values)
		if !slices.EqualFunc(wrong, c.want, func(e *specflags.FlagError, want string) bool { return strings.Contains(e.Error(), want) }) {
			t.Errorf("%v: got %v, want %q", c.values, wrong, c.want)
		}
	}
}
