package requests

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NotScheduled returns an error if a schedule needs an object. `what` describes the object, such as
// "network back".
func NotScheduled(s state.Snapshot, what string, needs func(*warrenv1.ScheduleSpec) bool) error {
	for schedule := range s.Schedules() {
		if name := schedule.GetSpec().GetName(); needs(schedule.GetSpec()) {
			return refusal.NotPossible("%s cannot be deleted: the next run of schedule %s needs it: change the schedule with `warrenctl schedule update %[2]s`, or delete it with `warrenctl schedule rm %[2]s`", what, name)
		}
	}
	return nil
}

// NeedsNetwork reports whether the runs of a schedule need the network.
func NeedsNetwork(spec *warrenv1.ScheduleSpec, name string) bool {
	return spec.GetJob() != nil && specs.OnNetwork(spec.GetJob(), name)
}

// needsSecret reports whether the runs of a schedule need the secret or config with the given id.
func needsSecret(spec *warrenv1.ScheduleSpec, id string) bool {
	for used := range specs.ScheduleSecrets(spec) {
		if used == id {
			return true
		}
	}
	return false
}

// NeedsVolume reports whether the runs of a schedule need the volume.
func NeedsVolume(spec *warrenv1.ScheduleSpec, name string) bool {
	return slices.ContainsFunc(spec.GetJob().GetTask().GetContainer().GetMounts(), func(m *warrenv1.Mount) bool {
		_, uses := specs.UsesVolume(m, spec.GetName(), name)
		return uses
	})
}

// ScheduledElsewhere returns an error if a schedule outside the removed stacks needs a network, a
// secret or a config of the given stack. If `volumes` is set, the same applies to the stack's volumes.
func ScheduledElsewhere(s state.Snapshot, stack string, removed []string, volumes bool) error {
	elsewhere := func(needs func(*warrenv1.ScheduleSpec) bool) func(*warrenv1.ScheduleSpec) bool {
		return func(spec *warrenv1.ScheduleSpec) bool { return !InOneOf(spec, removed) && needs(spec) }
	}
	for n := range s.Networks() {
		name := n.GetSpec().GetName()
		if !InStack(n.GetSpec(), stack) {
			continue
		}
		if err := NotScheduled(s, "network "+name, elsewhere(func(spec *warrenv1.ScheduleSpec) bool { return NeedsNetwork(spec, name) })); err != nil {
			return err
		}
	}
	for _, kind := range specs.SecretKinds {
		for secret := range s.Secrets(kind) {
			id := secret.GetMeta().GetId()
			if !InStack(secret.GetSpec(), stack) {
				continue
			}
			if err := NotScheduled(s, specs.SecretKindName(kind)+" "+secret.GetSpec().GetName(), elsewhere(func(spec *warrenv1.ScheduleSpec) bool { return needsSecret(spec, id) })); err != nil {
				return err
			}
		}
	}
	for volume := range s.Volumes() {
		name := volume.GetSpec().GetName()
		if !volumes || !InStack(volume.GetSpec(), stack) {
			continue
		}
		if err := NotScheduled(s, "volume "+name, elsewhere(func(spec *warrenv1.ScheduleSpec) bool { return NeedsVolume(spec, name) })); err != nil {
			return err
		}
	}
	return nil
}
