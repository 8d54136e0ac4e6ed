package view

import (
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestProblemsListCausesBeforeDependents(t *testing.T) {
	down := func(name string, needs ...*warrenv1.Dependency) *warrenv1.ServiceEntry {
		return &warrenv1.ServiceEntry{
			Service:   &warrenv1.Service{Spec: &warrenv1.ServiceSpec{Name: name, DependsOn: needs}},
			Condition: &warrenv1.Condition{State: warrenv1.ConditionState_CONDITION_STATE_DOWN},
		}
	}
	facts := Facts{Services: []*warrenv1.ServiceEntry{down("api", &warrenv1.Dependency{Service: "db"}), down("db")}}
	if got := facts.problems(time.Now()); len(got) != 2 || got[0].Name != "db" {
		t.Errorf("got %+v", got)
	}
}
