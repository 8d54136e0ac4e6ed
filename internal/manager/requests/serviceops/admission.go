package serviceops

import (
	"fmt"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Admit is like admission.Admit, with errors for callers of the API.
func Admit(s state.Snapshot, t *state.Transaction, before *warrenv1.Service, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	job := before != nil && specs.IsJob(spec)
	if job {
		spec = withCurrentSecrets(spec)
	}
	spec, err := admission.Admit(s, t, before, spec)
	if err != nil {
		return nil, err
	}
	if job {
		spec = keepRun(before.GetSpec(), spec)
	}
	return spec, checkSharedData(spec)
}

// checkSharedData refuses a strategy that runs tasks of two revisions at the same time if these
// tasks would use the same data on a node. Most databases would then damage their files. Users can
// allow such a strategy by setting the order start-first.
func checkSharedData(spec *warrenv1.ServiceSpec) error {
	for name, p := range map[string]*warrenv1.UpdatePolicy{"update": spec.GetUpdate(), "rollback": effectiveRollback(spec.GetRollback(), spec.GetUpdate())} {
		if !staged(p) || p.GetOrder() == warrenv1.UpdateOrder_UPDATE_ORDER_START_FIRST || name == "rollback" && staged(spec.GetUpdate()) {
			continue
		}
		for m := range specs.LocalVolumes(spec.GetTask()) {
			return refusal.Invalid(reason.NewProblem("strategy", fmt.Sprintf("the strategy %s runs tasks of both revisions at the same time, and both would write to the volume %s: use the strategy rolling, or set the order start-first if the program allows this",
				texts.Enum(p.GetStrategy()), m.GetSource()), "spec", name, "strategy"))
		}
	}
	return nil
}
