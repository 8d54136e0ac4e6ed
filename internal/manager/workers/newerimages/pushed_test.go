package newerimages

import (
	"slices"
	"strings"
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
	c := NewChecker(nil, noCAs) // asks no registry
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

func TestImagesOfUsersWithFewerRightsAreWithheld(t *testing.T) {
	by := func(role warrenv1.Role, tag, digest string) *warrenv1.Image {
		image := pushedImage("docker.io/library/agent:"+tag, "sha256:"+digest)
		image.PushedBy, image.PushedAs = "somebody", role
		return image
	}
	const admin, operator = warrenv1.Role_ROLE_ADMIN, warrenv1.Role_ROLE_OPERATOR
	for name, c := range map[string]struct {
		images          []state.Object
		newer, withheld string
	}{
		"newer tag":    {[]state.Object{by(admin, "1.0.0", "old"), by(operator, "1.0.1", "a")}, "", "agent:1.0.1@sha256:a"},
		"same tag":     {[]state.Object{by(operator, "1.0.0", "a")}, "", "agent:1.0.0@sha256:a"},
		"both":         {[]state.Object{by(admin, "1.0.0", "old"), by(admin, "1.0.1", "a"), by(operator, "1.0.2", "b")}, "agent:1.0.1@sha256:a", "agent:1.0.2@sha256:b"},
		"after chosen": {[]state.Object{by(operator, "1.0.0", "old"), by(operator, "1.0.1", "a"), by(admin, "1.0.2", "b")}, "agent:1.0.2@sha256:b", ""},
	} {
		service := running("agent:1.0.0@sha256:old", updating(patchLevel), func(s *warrenv1.Service) { s.Spec.Task.Container.Privileged = true })
		cluster := statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.ReserveHostAccess = true })
		store := statetest.New(t, append(c.images, cluster, service, statetest.Revision(service))...)
		start(t, store)
		record := await(t, store, func(s *warrenv1.Service) bool { return s.GetImageUpdates() != nil }).GetImageUpdates()
		if strings.Join(names(record.GetNewer()), " ") != c.newer || record.GetCheckObstacle().GetImage() != c.withheld {
			t.Errorf("%s: got %v", name, record)
		}
		if c.withheld == "" {
			continue
		}
		// Operators get the rights of the program.
		statetest.Put(t, store, statetest.Cluster())
		await(t, store, func(s *warrenv1.Service) bool {
			return slices.Contains(names(s.GetImageUpdates().GetNewer()), c.withheld)
		})
	}
}
