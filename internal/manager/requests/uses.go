package requests

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NotScheduled returns an error if the jobs of a schedule need the network or the volume with this name.
func NotScheduled(s state.Snapshot, kind reach.Kind, name string) error {
	return notScheduled(s, nil, func(use reach.Use) bool { return use.Kind == kind && use.Name == name })
}

// ScheduledElsewhere returns an error if a schedule outside the removed stacks needs a network, a
// secret or a config of the given stack. If `volumes` is set, the same applies to the stack's volumes.
func ScheduledElsewhere(s state.Snapshot, stack string, removed []string, volumes bool) error {
	return notScheduled(s, removed, func(use reach.Use) bool {
		return use.Kind == reach.Network && InStack(s.Network(use.Name).GetSpec(), stack) ||
			use.Kind == reach.Secret && InStack(s.Secret(use.Name).GetSpec(), stack) ||
			use.Kind == reach.Volume && volumes && InStack(s.VolumeByName(use.Name).GetSpec(), stack)
	})
}

// notScheduled returns an error if a schedule outside the removed stacks needs something that is deleted.
func notScheduled(s state.Snapshot, removed []string, deleted func(reach.Use) bool) error {
	for schedule := range s.Schedules() {
		if InOneOf(schedule.GetSpec(), removed) {
			continue
		}
		for _, use := range reach.Of(s, schedule.GetSpec()) {
			if backedUp := use.Kind == reach.Volume && use.Mode == reach.Indirect; deleted(use) && !backedUp {
				return refusal.NotPossible("%s cannot be deleted: the next run of schedule %s needs it: change the schedule with "+
					"`warrenctl schedule update %[2]s`, or delete it with `warrenctl schedule rm %[2]s`", use.Text, schedule.GetSpec().GetName())
			}
		}
	}
	return nil
}

// needsSecret reports whether the runs of a schedule need the secret or config with the given id.
func needsSecret(spec *warrenv1.ScheduleSpec, id string) bool {
	return slices.Contains(slices.Collect(specs.ScheduleSecrets(spec)), id)
}
