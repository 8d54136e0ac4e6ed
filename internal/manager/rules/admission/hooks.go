package admission

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// newFeatures are newer than the newest data format, so the format does not show that all managers
// know them.
var newFeatures = []warrenv1.AgentFeature{
	warrenv1.AgentFeature_AGENT_FEATURE_HOOKS, warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET_READ_ALL,
}

// checkNewFeatures refuses a service's first use of hooks, or of another one of newFeatures, while the managers
// run different versions. A leader that does not know a feature would send the tasks to agents that
// ignore it.
func checkNewFeatures(s state.Snapshot, before, spec *warrenv1.ServiceSpec) error {
	had, has := specs.Features(before.GetTask()), specs.Features(spec.GetTask())
	added := slices.IndexFunc(newFeatures, func(f warrenv1.AgentFeature) bool {
		return slices.Contains(has, f) && !slices.Contains(had, f)
	})
	if added < 0 || spec.GetLabels()[specs.ScheduleLabel] != "" {
		return nil
	}
	var first *statev1.Member
	for m := range s.Members() {
		if first == nil {
			first = m
		}
		if m.GetVersion() != first.GetVersion() {
			return refusal.Errorf(refusal.NotPossibleNow,
				"%s can be used when all managers run the same version, but %s and %s differ: upgrade the older one",
				specs.FeatureName(newFeatures[added]), first.GetHostname(), m.GetHostname())
		}
	}
	return nil
}

// pushedStepImages returns the record of a new revision's steps with the digests of the pushed images
// that they name, or nil if there are none.
func pushedStepImages(s state.Snapshot, spec *warrenv1.ServiceSpec) *warrenv1.StepProgress {
	digests := map[string]string{}
	for _, image := range specs.Images(spec.GetTask())[1:] {
		pushed := s.PushedFor(spec.GetLabels()[specs.StackLabel], image)
		if pushed != nil && !strings.Contains(image, "@") {
			digests[image] = pushed.GetDigest()
		}
	}
	if len(digests) == 0 {
		return nil
	}
	return &warrenv1.StepProgress{Digests: digests}
}
