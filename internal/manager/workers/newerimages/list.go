package newerimages

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// listTime limits how long a user waits for the answers of registries.
	listTime = 20 * time.Second
	// recent is the age up to which an answer counts as current for a user.
	recent = 10 * time.Minute
)

// List returns for each of the given services whether there are newer images. It asks the
// registries for images that were not checked recently.
func (c *Checker) List(ctx context.Context, s state.Snapshot, services []*warrenv1.Service) []*warrenv1.ServiceImage {
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	all := make([]*warrenv1.ServiceImage, len(services))
	var asking sync.WaitGroup
	for i, service := range services {
		asking.Go(func() { all[i] = c.listOne(ctx, s, service) })
	}
	asking.Wait()
	return all
}

func (c *Checker) listOne(ctx context.Context, s state.Snapshot, service *warrenv1.Service) *warrenv1.ServiceImage {
	entry := &warrenv1.ServiceImage{Service: service.GetSpec().GetName(), AutoUpdate: service.GetSpec().GetAutoUpdate()}
	of, ok := imageOf(s, service)
	if !ok {
		entry.Image, entry.Problem, entry.Partial = specImage(service), "the image has a digest and no tag, so there is no newer one", true
		return entry
	}
	r := c.examine(ctx, examination{
		state: s, service: service, of: of, level: warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_MINOR, notBefore: time.Now().Add(-recent),
	})
	entry.Image, entry.Newer, entry.Skipped = familiar(of.tagged()), r.newer, r.skipped
	entry.OtherTags = imagetag.Others(of.tag, r.tags)
	slices.Reverse(entry.Newer) // the smallest change first
	if !r.at.IsZero() {
		entry.CheckedAt = timestamppb.New(r.at)
	}
	switch {
	case r.err != nil:
		entry.Problem = r.err.Error()
	case r.withheld != nil:
		entry.Problem, _ = reason.UpdateObstacle(r.withheld, entry.GetService())
		entry.Partial = true
	case r.missing && len(r.newer) == 0:
		entry.Problem, entry.CheckedAt = registryclient.ErrNotFound.Error(), nil
	case r.listErr != nil:
		entry.Problem, entry.Partial = "only this tag was checked, because the list of tags cannot be used: "+r.listErr.Error(), true
	case imagetag.Opaque(of.tag):
		entry.Problem, entry.Partial = "only this tag was checked, because it cannot be compared with other tags", true
	}
	for _, failed := range service.GetImageUpdates().GetFailed() {
		if slices.ContainsFunc(r.newer, func(n *warrenv1.NewerImage) bool { return n.GetImage() == failed.GetImage() }) {
			entry.Failed = append(entry.Failed, failed)
		}
	}
	if obstacles := specs.UpdateObstacles(service); len(obstacles) > 0 {
		entry.Obstacle = obstacles[0]
	}
	return entry
}

// Checked reports whether List is useful for a service. A job keeps its image, unless it has automatic
// updates.
func Checked(service *warrenv1.Service) bool {
	return !service.GetRemoving() && (!specs.IsJob(service.GetSpec()) || specs.AutoUpdates(service.GetSpec()) != 0)
}
