package newerimages

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func pushedImage(name, digest string) *warrenv1.Image {
	return &warrenv1.Image{Meta: &warrenv1.Meta{Id: name}, Digest: digest, Platforms: []string{"linux/amd64"}, PushedAt: timestamppb.New(built)}
}

// No registry has pushed images, so the state is enough.
func TestNewerPushedImages(t *testing.T) {
	service := running("shop:1.0.0@sha256:old", updating(patchLevel))
	s := statetest.New(t, statetest.Cluster(), service,
		pushedImage("docker.io/library/shop:1.0.0", "sha256:moved"), pushedImage("docker.io/library/shop:1.0.1", "sha256:patch"),
		pushedImage("docker.io/library/shop:2.0.0", "sha256:major"), pushedImage("docker.io/library/shopper:1.0.9", "sha256:other")).Snapshot()
	c := NewChecker(nil) // asks no registry
	entry := c.List(t.Context(), s, []*warrenv1.Service{service})[0]
	want := []string{"shop:1.0.0@sha256:moved", "shop:1.0.1@sha256:patch"}
	if !slices.Equal(names(entry.GetNewer()), want) || entry.GetProblem() != "" || !entry.GetNewer()[0].GetBuiltAt().AsTime().Equal(built) {
		t.Errorf("got %v, want %v", entry, want)
	}
	store := statetest.New(t, slices.Collect(s.Objects())...)
	start(t, store)
	slices.Reverse(want) // the best one first
	await(t, store, func(s *warrenv1.Service) bool { return slices.Equal(names(s.GetImageUpdates().GetNewer()), want) })
	if !matters(state.Change{After: pushedImage("docker.io/library/shop:1.0.2", "sha256:new")}) {
		t.Error("the worker does not notice a push")
	}
}
