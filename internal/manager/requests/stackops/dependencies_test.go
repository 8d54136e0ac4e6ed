package stackops_test

import (
	"slices"
	"testing"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestDeployStackRefusesDependenciesThatCannotBeMet(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	on := func(names ...string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			for _, name := range names {
				s.DependsOn = append(s.DependsOn, &warrenv1.Dependency{Service: name})
			}
		}
	}
	_, err := s.Deploy(StackOf("k", Spec("shop_web", on("shop_db", "shop_cache")), Spec("shop_db", on("shop_web"))))
	want := []string{"spec.services[0].depends_on[1].service depends_on", "spec.services[1].depends_on[0].service depends_on"}
	if got := paths(t, err); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if _, err := s.Deploy(StackOf("k", Spec("shop_web", on("shop_db")), Spec("shop_db"))); err != nil {
		t.Error(err)
	}
}
