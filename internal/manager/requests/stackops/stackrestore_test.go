package stackops_test

import (
	"strings"
	"testing"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The last deploy before the current one can be that of another file.
func TestRollBackStackRestoresServicesOfOtherComposeFiles(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	deploy := func(key, image string, services ...string) {
		t.Helper()
		req := StackOf(key)
		for _, name := range services {
			req.Spec.Services = append(req.Spec.Services, Spec(name, func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = image }))
		}
		if services[0] == "shop_web" {
			WithKey(req.GetSpec().GetServices()[0])
		} else {
			req.Spec.Secrets, req.SecretValues = nil, nil
		}
		if _, err := s.Deploy(req); err != nil {
			t.Fatal(err)
		}
	}
	images := func() string {
		var all []string
		for service := range s.Store.Snapshot().ServicesFrom("") {
			if !service.GetRemoving() {
				all = append(all, service.GetSpec().GetTask().GetContainer().GetImage())
			}
		}
		return strings.Join(all, " ")
	}
	deploy("k1", "web:1", "shop_web", "shop_web2") // 1
	deploy("", "db:1", "shop_db")                  // 2
	deploy("k2", "web:2", "shop_web", "shop_web3") // 3
	Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if got, want := images(), "db:1 web:1 web:1"; got != want {
		t.Errorf("after the rollback to deploy 2: got %s, want %s", got, want)
	}
	if u := s.Store.Snapshot().ServiceByName("shop_web").GetSpec().GetTask().GetContainer().GetSecrets()[0]; u.GetVersion() != 1 {
		t.Errorf("the service uses version %d of its secret, want the one of deploy 1", u.GetVersion())
	}
	deploy("", "db:2", "shop_db")     // 5
	deploy("k2", "web:3", "shop_web") // 6
	deploy("", "db:3", "shop_db")     // 7
	Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop", Deploy: 5})
	if got, want := images(), "db:2 web:1 web:1"; got != want {
		t.Errorf("after the rollback to deploy 5: got %s, want %s", got, want)
	}
}
