package serviceops

import (
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckAlerts returns an error if a service sends its alerts to receivers that do not exist. It ignores
// those that the spec `before` already has: a receiver that was removed must not prevent other changes of
// the service.
func CheckAlerts(s state.Snapshot, before, spec *warrenv1.ServiceSpec) error {
	var broken []reason.Problem
	for i, name := range spec.GetAlerts() {
		if clusterspec.Receiver(s.Cluster().GetSpec(), name) == nil && !slices.Contains(before.GetAlerts(), name) {
			broken = append(broken, reason.NewProblem("alerts", fmt.Sprintf("there is no receiver %s: create it with `warrenctl alert create %[1]s`, or choose one that `warrenctl alert ls` shows", name),
				fmt.Sprintf("spec.alerts[%d]", i)))
		}
	}
	if len(broken) == 0 {
		return nil
	}
	return refusal.Invalid(broken...)
}
