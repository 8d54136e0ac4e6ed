package admission_test

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceWithoutReplicasHasResultAtOnce(t *testing.T) {
	for replicas, want := range map[uint32]warrenv1.ChangeResult{0: changes.Succeeded, 1: changes.Open} {
		s, spec := statetest.New(t).Snapshot(), statetest.Replicated("web", replicas).GetSpec()
		service, err := admission.Create(s, state.New(statetest.Epoch), "web", spec, "", "", "")
		if got := service.GetChanges(); err != nil || len(got) != 1 || got[0].GetResult() != want {
			t.Errorf("%d replicas: got %v, %v, want %v", replicas, got, err, want)
		}
	}
}
