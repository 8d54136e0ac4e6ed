package specs_test

import (
	"slices"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestJobTaskHasIndexVariableAndNoHealthCheck(t *testing.T) {
	const none, onFailure = warrenv1.RestartCondition_RESTART_CONDITION_NONE, warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
	spec := &warrenv1.ServiceSpec{Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 5}}}
	task := &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "a", Env: []string{"MODE=fast"}}}
	got := specs.JobTask(spec, task, 3)
	if want := []string{"WARREN_JOB_INDEX=2", "WARREN_JOB_TASKS=5", "MODE=fast"}; !slices.Equal(got.GetContainer().GetEnv(), want) {
		t.Errorf("got the environment %q, want %q", got.GetContainer().GetEnv(), want)
	}
	if !got.GetHealth().GetDisabled() {
		t.Error("the HEALTHCHECK of the image applies to the job")
	}
	checked := &warrenv1.TaskSpec{Health: &warrenv1.HealthCheck{Retries: 2}}
	if got := specs.JobTask(spec, checked, 1); got.GetHealth().GetDisabled() {
		t.Error("the health check of the job itself is disabled")
	}
	if len(task.GetContainer().GetEnv()) != 1 || task.GetRestart() != nil {
		t.Errorf("the template was changed: %v", task)
	}
	for given, want := range map[warrenv1.RestartCondition]warrenv1.RestartCondition{
		warrenv1.RestartCondition_RESTART_CONDITION_UNSPECIFIED: onFailure, warrenv1.RestartCondition_RESTART_CONDITION_ANY: onFailure, onFailure: onFailure, none: none,
	} {
		task.Restart = &warrenv1.RestartPolicy{Condition: given}
		if got := specs.JobTask(spec, task, 1).GetRestart(); got.GetCondition() != want || got.GetWindow().AsDuration() < 365*24*time.Hour {
			t.Errorf("%v: got %v", given, got)
		}
	}
}
