package stackops

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The file names app:1.0.0, an automatic update has installed app:1.0.1, and the next deploy had a typo.
func TestRollbackReturnsToImageOfAutomaticUpdate(t *testing.T) {
	at := func(revision uint64, image string) *warrenv1.Service {
		return statetest.Replicated("web", 1, func(s *warrenv1.Service) {
			s.Revision, s.PreviousRevision, s.Spec.Task.Container.Image = revision, revision-1, image
		})
	}
	updated, now := statetest.Revision(at(2, "app:1.0.1")), at(3, "app:1.0.l")
	updated.ChosenImage = "app:1.0.0"
	failed := proto.CloneOf(updated)
	failed.Failure = "exit code 1"
	for _, c := range []struct {
		previous *warrenv1.Revision
		rollback bool
		want     string
	}{{updated, true, "app:1.0.1"}, {updated, false, "app:1.0.0"}, {failed, true, "app:1.0.0"}} {
		s := statetest.New(t, now, statetest.Revision(now), c.previous).Snapshot()
		spec, _ := keepNewerImage(s, now, at(1, "app:1.0.0").GetSpec(), c.rollback)
		if got := spec.GetTask().GetContainer().GetImage(); got != c.want {
			t.Errorf("rollback %v, failure %q: got %s, want %s", c.rollback, c.previous.GetFailure(), got, c.want)
		}
	}
}

func TestDeployKeepsSameImage(t *testing.T) {
	old, moved := "@sha256:"+strings.Repeat("a", 64), "@sha256:"+strings.Repeat("b", 64)
	with := func(image string) *warrenv1.Service {
		return statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Spec.Task.Container.Image = image })
	}
	for _, c := range []struct {
		has, given, other string
		keeps             bool
	}{
		{"app:1" + old, "app:1", "", true},
		{"app:1", "app:1" + old, "", true},
		{"docker.io/library/app:1" + old, "app:1" + old, "", true},
		{"app", "app:latest", "", true},
		{"app:1" + old, "app:1" + moved, "", false},
		{"app:1", "app:1" + moved, "", false},
		{"app:1" + old, "app:2", "", false},
		{"app" + old, "app", "", false},
		{"app:1" + old, "app:1", "rollback", false},
		{"app:1" + old, "app:1", "force", false},
		{"app:1", "app:1" + old, "force", false},
		{"app:1" + old, "app:1", "pushed", false},
	} {
		before, spec := with(c.has), with(c.given).GetSpec()
		revision := statetest.Revision(before)
		revision.ImageDigest = old[1:]
		objects := []state.Object{before, revision}
		switch c.other {
		case "force":
			spec.Task.Force++
		case "pushed":
			objects = append(objects, &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/app:1"}, Digest: moved[1:]})
		}
		got := keepSameTemplate(statetest.New(t, objects...).Snapshot(), before, spec, c.other == "rollback")
		if kept := got.GetTask().GetContainer().GetImage() == c.has; kept != c.keeps {
			t.Errorf("%+v: got %v", c, got.GetTask())
		}
	}
}
