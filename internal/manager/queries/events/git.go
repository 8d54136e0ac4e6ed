package events

import (
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// follow adds the events about the branch that a stack follows. Deploys have their own events.
func (w *recorder) follow(stack string, before, f *warrenv1.StackFollow) {
	add := w.about(warrenv1.EventObject_EVENT_OBJECT_STACK, "stack", stack, stack)
	if before.GetProblem() != "" && f != nil && f.GetProblem() == "" && !f.GetPaused() {
		add("updated", "can read its repository again")
	}
	switch next := f.GetNext(); {
	case f == nil && before != nil:
		add("updated", "no longer follows %s", before.GetSource().GetUrl())
	case !proto.Equal(before.GetSource(), f.GetSource()):
		add("updated", "follows branch %s of %s", f.GetSource().GetBranch(), f.GetSource().GetUrl())
	case f.GetPaused() && !before.GetPaused():
		add("updated", "pauses the deploys of new commits")
	case before.GetPaused() && !f.GetPaused():
		add("updated", "resumes the deploys of new commits")
	case f.GetProblem() != "" && before.GetProblem() == "":
		add("failed", "cannot deploy from its repository: %s", f.GetProblem())
	case proto.Equal(next, before.GetNext()):
	case next.GetRefusal() != "":
		add("failed", "cannot deploy commit %s: %s", specs.DescribeCommit(next.GetCommit()), next.GetRefusal())
	case next.GetImage() != "":
		add("updated", "waits for the image %s of commit %s", next.GetImage(), specs.ShortCommit(next.GetCommit()))
	}
}
