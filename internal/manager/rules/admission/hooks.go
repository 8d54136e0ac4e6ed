package admission

import (
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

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
