package imageops

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// users contains the services and the schedules that use pushed images.
type users struct{ services, schedules uses }

// uses lists the users of images, by the id of the pushed image that they name, and by the digest that
// they run.
type uses map[string][]use

// use is one image of a service or a schedule.
type use struct{ user, repository string }

// usersOf returns the services whose current revisions, and the schedules whose jobs, name or run pushed
// images, also in their steps.
func usersOf(s state.Snapshot) users {
	u := users{uses{}, uses{}}
	for service := range s.Services() {
		spec, revision := service.GetSpec(), s.Revision(service.GetMeta().GetId(), service.GetRevision())
		u.services.add(s, spec.GetName(), spec, slices.Concat(specs.Images(spec.GetTask()), specs.RevisionImages(revision)))
	}
	for schedule := range s.Schedules() {
		job := schedule.GetSpec().GetJob()
		u.schedules.add(s, schedule.GetSpec().GetName(), job, specs.Images(job.GetTask()))
	}
	return u
}

func (u uses) add(s state.Snapshot, user string, spec *warrenv1.ServiceSpec, images []string) {
	for _, image := range images {
		if id := s.PushedFor(spec.GetLabels()[specs.StackLabel], image).GetMeta().GetId(); id != "" {
			u[id] = append(u[id], use{user: user})
		}
		if _, digest, known := strings.Cut(image, "@"); known {
			u[digest] = append(u[digest], use{user, specs.ImageRepository(image)})
		}
	}
}

// of returns the sorted names of the users of an image. Its digest counts only in its own repository.
func (u uses) of(s state.Snapshot, image *warrenv1.Image) (names []string) {
	id := image.GetMeta().GetId()
	for _, use := range slices.Concat(u[id], u[image.GetDigest()]) {
		if use.repository == "" || s.PushedAs(use.repository+":"+imagetag.Of(id)) == image {
			names = append(names, use.user)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
