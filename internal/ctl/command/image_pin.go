package command

import (
	"cmp"

	"github.com/cuemby/warren/internal/reason"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// pinImage suspends the automatic updates of a service if the user has written a digest, and prints a
// warning then. `written` is the image in the command line, or nil.
func (s *Session) pinImage(spec *warrenv1.ServiceSpec, written *string) {
	if written == nil {
		return
	}
	specs.PinImage(spec, *written)
	if specs.ImagePinned(spec) {
		pinned := specs.UpdateObstacles(&warrenv1.Service{Spec: spec})[0]
		problem, remedy := reason.UpdateObstacle(pinned, cmp.Or(spec.GetName(), "SERVICE"))
		s.warn([]string{"no automatic updates: " + problem + "; " + remedy})
	}
}
