package rollout

import (
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestChangedFileOfOneReplicaSwitchesAtOnce(t *testing.T) {
	const secret = warrenv1.SecretKind_SECRET_KIND_SECRET
	for name, c := range map[string]struct {
		kind     warrenv1.SecretKind
		replicas uint32
		image    string
		switches bool
	}{
		"sent file":     {specs.FilesKind, 1, "web:1", true},
		"config":        {warrenv1.SecretKind_SECRET_KIND_CONFIG, 1, "web:1", true},
		"secret":        {secret, 1, "web:1", false},
		"two replicas":  {specs.FilesKind, 2, "web:1", false},
		"new image too": {specs.FilesKind, 1, "web:2", false},
	} {
		release := func(revision uint64, image string) *warrenv1.Service {
			return statetest.Replicated("web", c.replicas, func(s *warrenv1.Service) {
				s.Revision, s.Spec.Task.Container.Image = revision, image
				s.Spec.Task.Container.Secrets = []*warrenv1.SecretUse{{Kind: c.kind, Name: "conf", Version: revision}}
			})
		}
		next := release(2, c.image)
		store := statetest.New(t, []state.Object{n1, next, statetest.Revision(release(1, "web:1")), statetest.Revision(next), task("a", 1)}...)
		statetest.Commit(t, statetest.NewProposer(store), decide(store.Snapshot(), "web", now, time.Time{}, func() string { return "new" }).transaction)
		shares := rolloutpolicy.Shares(store.Snapshot().Service("web"))
		if switches := len(shares) == 2 && shares[1].GetPercent() == 100; switches != c.switches {
			t.Errorf("%s: got the shares %v", name, shares)
		}
	}
}

func TestSecondUpdateKeepsTaskOfOriginalRevision(t *testing.T) {
	from1 := rollout(func(r *warrenv1.Rollout) { r.From = 1 })
	runCases(t, []decisionCase{{
		"second edit during the watch", []state.Object{web(at(3), from1), n1, task("a", 1), task("a2", 1, of2, young)},
		[]string{"shutdown a2", "create web.1@3"}, rolloutpolicy.DefaultProgressDeadline - 30*time.Second,
	}})
}
