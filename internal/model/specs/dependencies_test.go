package specs

import (
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestImpossibleStackDependenciesRefused(t *testing.T) {
	// service returns a service that depends on others. The name of an optional dependency ends with ?.
	service := func(name string, on ...string) *warrenv1.ServiceSpec {
		s := &warrenv1.ServiceSpec{Name: name}
		for _, other := range on {
			other, optional := strings.CutSuffix(other, "?")
			s.DependsOn = append(s.DependsOn, &warrenv1.Dependency{Service: other, Optional: optional})
		}
		return s
	}
	type services = []*warrenv1.ServiceSpec
	for name, c := range map[string]struct {
		services services
		want     string // the fields and messages of the problems
	}{
		"chain":              {services{service("web", "api"), service("api", "db", "queue"), service("db"), service("queue", "db")}, ""},
		"existing service":   {services{service("web", "running")}, ""},
		"optional service":   {services{service("web", "cache?")}, ""},
		"misspelled service": {services{service("web"), service("api", "web", "shop_bd"), service("shop_db")}, "services[1].depends_on[1].service: api depends on service shop_bd, which does not exist: did you mean shop_db?"},
		"unknown service":    {services{service("web", "billing")}, "services[0].depends_on[0].service: web depends on service billing, which does not exist: add this service, or remove the dependency"},
		"circle": {
			services{service("web", "a"), service("a", "b"), service("b", "c"), service("c", "a")},
			"services[3].depends_on[0].service: the services a, b, c wait for each other: remove one of these dependencies",
		},
	} {
		var got []string
		for _, p := range CheckDependencies(c.services, func(name string) bool { return name == "running" }) {
			got = append(got, p.Field+": "+p.Message)
		}
		if got := strings.Join(got, "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
