package condition

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// drift describes the first change by a user that the next commit would undo, or returns "". d is the
// stack's current deploy.
func (s Judge) drift(f *warrenv1.StackFollow, d *warrenv1.StackDeploy) string {
	switch {
	case d.GetNumber() == f.GetDeploy():
	case d.GetRollbackOf() == 0:
		return fmt.Sprintf("%s has made deploy %d, with other files or with a restore", d.GetBy(), d.GetNumber())
	case d.GetRollbackOf() != f.GetDeploy() || len(d.GetFailures())+len(s.StackDeploy(d.GetStack(), f.GetDeploy()).GetFailures()) > 0:
		return fmt.Sprintf("%s has rolled it back to deploy %d", d.GetBy(), d.GetRollbackOf())
	}
	for _, spec := range d.GetSpec().GetServices() {
		switch service := s.ServiceByName(spec.GetName()); {
		case service == nil && specs.IsJob(spec): // a finished job can remove itself
		case service == nil || service.GetRemoving():
			return "service " + spec.GetName() + " was removed"
		case s.differs(service, spec, d):
			return service.GetWrittenBy() + " has changed service " + spec.GetName()
		}
	}
	for _, spec := range d.GetSpec().GetSchedules() {
		schedule := s.Schedule(spec.GetName())
		if schedule == nil {
			return "schedule " + spec.GetName() + " was removed"
		}
		has := proto.CloneOf(schedule.GetSpec())
		if has.Paused = spec.GetPaused(); !proto.Equal(has, spec) {
			return schedule.GetWrittenBy() + " has changed schedule " + spec.GetName()
		}
	}
	return ""
}

// differs compares a service with its spec in the deploy d. It ignores what a deploy keeps: restarts,
// the digest of a tag, automatic updates, and a number of replicas that the files do not name.
func (s Judge) differs(service *warrenv1.Service, spec *warrenv1.ServiceSpec, d *warrenv1.StackDeploy) bool {
	rolledBack := service.GetWrittenBy() == specs.WrittenByWarren && len(d.GetPending()) > 0 // the deploy gets a failure next
	if rolledBack || service.GetWrittenBy() == specs.GitUserPrefix+d.GetStack() {
		return false
	}
	normal := func(spec *warrenv1.ServiceSpec, image string) *warrenv1.ServiceSpec {
		spec = proto.CloneOf(spec)
		c := spec.GetTask().GetContainer()
		c.Image, spec.Task.Force = cmp.Or(specs.TaggedImage(image), image), 0
		spec.Placement = cmp.Or(spec.GetPlacement(), &warrenv1.Placement{})
		spec.Placement.ImagePlatforms = nil
		if spec.GetReplicated() != nil && !d.GetSpec().GetReplicasInFiles()[spec.GetName()] {
			spec.GetReplicated().Replicas = 0
		}
		return spec
	}
	chosen := s.Revision(service.GetMeta().GetId(), service.GetRevision()).GetChosenImage()
	has := normal(service.GetSpec(), cmp.Or(chosen, service.GetSpec().GetTask().GetContainer().GetImage()))
	return !proto.Equal(has, normal(spec, spec.GetTask().GetContainer().GetImage()))
}
