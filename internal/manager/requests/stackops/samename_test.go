package stackops_test

import (
	"slices"
	"strings"
	"testing"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestDeployStackWarnsOfNamesOfOtherStacks(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"), &warrenv1.Network{Meta: &warrenv1.Meta{Id: "shared"}, Spec: &warrenv1.NetworkSpec{Name: "shared"}})
	on := func(alias string) []*warrenv1.NetworkAttachment {
		return []*warrenv1.NetworkAttachment{{Network: "shared", Aliases: []string{alias}}}
	}
	deploy := func(stack string) []string {
		t.Helper()
		res, err := s.Deploy(&warrenv1.DeployStackRequest{Name: stack, Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{
			Spec(stack+"_db", func(s *warrenv1.ServiceSpec) { s.Networks = on("db") }),
			Spec(stack+"_copy", func(s *warrenv1.ServiceSpec) { s.Networks = on("db") }),
			Spec(stack+"_web", func(s *warrenv1.ServiceSpec) { s.Networks = on(stack) }),
		}}})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetWarnings()
	}
	create := func(name, alias string) []string {
		t.Helper()
		return Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec(name, func(s *warrenv1.ServiceSpec) { s.Networks = on(alias) })}).GetWarnings()
	}
	const both = "on the network shared, the name db also belongs to shop_copy of stack shop and shop_db of stack shop: "
	for _, c := range []struct {
		what      string
		got, want []string
	}{
		{"the first stack", deploy("shop"), nil},
		{"the second stack", deploy("blog"), []string{
			"blog_db: " + both + "in the stack blog it leads to this service, but elsewhere use the full name blog_db",
			"blog_copy: " + both + "in the stack blog it leads to this service, but elsewhere use the full name blog_copy",
		}},
		{"the second stack again", deploy("blog"), nil},
		{"a service with another alias", create("tool", "tools"), nil},
		{"a service with the same alias", create("tool2", "tools"), []string{"on the network shared, the name tools also belongs to tool: to reach only this service, use the name tool2"}},
		{"a service with the name", create("db", "sql"), []string{
			"on the network shared, the name db also belongs to blog_copy of stack blog, blog_db of stack blog, shop_copy of stack shop and shop_db of stack shop: it now leads to this service, so use the full name to reach another one",
		}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: got the warnings\n%s\nwant\n%s", c.what, strings.Join(c.got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}
