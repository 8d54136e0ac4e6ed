package dispatch

import (
	"errors"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRegistryLoginSentOnlyToNodesThatNeedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		service := statetest.Replicated("web", 3, func(s *warrenv1.Service) { s.Spec.Task.Container.Image = "Registry.example:5000/shop:2" })
		login := &warrenv1.Secret{
			Meta: &warrenv1.Meta{Id: "registry-login/registry.example:5000"}, Versions: []*warrenv1.SecretVersion{{Number: 4}},
		}
		r := newFixture(t, service, statetest.Revision(service), login,
			statetest.Task("t1", "web", 1, "n1"), statetest.Task("old", "web", 2, "n2", statetest.In(failed)))
		r.d.openSecret = func(_ state.Snapshot, id string, version uint64) ([]byte, error) {
			if id != login.GetMeta().GetId() || version != 4 {
				return nil, errors.New("wrong secret")
			}
			return proto.Marshal(&warrenv1.RegistryLogin{Username: "ann", Password: "hunter2"})
		}
		for _, c := range []struct {
			node, registry, user string
		}{
			{"n1", "registry.example:5000", "ann"},
			{"n1", "https://registry.example:5000/v2/", "ann"},
			{"n1", "docker.io", ""},
			{"n2", "registry.example:5000", ""}, // the only task of n2 has ended
			{"n3", "registry.example:5000", ""},
		} {
			ctx := caller.With(t.Context(), caller.Caller{Role: warrenv1.Role_ROLE_AGENT, Name: c.node})
			res, err := r.d.GetRegistryLogin(ctx, &warrenv1.GetRegistryLoginRequest{Registry: c.registry})
			if c.user == "" {
				if connect.CodeOf(err) != connect.CodeNotFound {
					t.Errorf("%v: got %v", c, err)
				}
				continue
			}
			if err != nil || res.GetUsername() != c.user || res.GetPassword() != "hunter2" {
				t.Errorf("%v: got %v", c, err)
			}
		}
	})
}
