package requests_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const authURL = "https://example.test/oauth2/auth"

// routed returns a service with routes. The part of its name before _ is its stack.
func routed(name string, routes ...*warrenv1.Route) *warrenv1.ServiceSpec {
	spec := Spec(name)
	if stack, _, has := strings.Cut(name, "_"); has {
		spec.Labels = map[string]string{specs.StackLabel: stack}
	}
	spec.Routes = routes
	return spec
}

// A website answers the URL of a missing auth service with the status 200, which would let all clients pass.
func TestURLOfMissingAuthServiceLeadsToNoWebsite(t *testing.T) {
	byURL := func(host, path, backend string) *warrenv1.Route {
		auth := &warrenv1.ForwardAuth{Url: authURL}
		if backend != "" {
			stack, _, _ := strings.Cut(backend, "_")
			auth.Backend = &warrenv1.RouteBackend{Service: backend, Stack: stack, Path: "/oauth2/auth"}
		}
		return &warrenv1.Route{Host: host, Path: path, ForwardAuth: auth}
	}
	app := func(backend string) *warrenv1.ServiceSpec { return routed("shop_app", byURL("app.test", "", backend)) }
	site, gate := &warrenv1.Route{Host: "example.test"}, routed("sso_gate", &warrenv1.Route{Host: "example.test", Path: "/oauth2"})
	type all = []*warrenv1.ServiceSpec
	for name, c := range map[string]struct {
		existing all
		spec     *warrenv1.ServiceSpec
		want     string
	}{
		"present":                 {all{gate, routed("www_site", site)}, app(""), "sso_gate"},
		"protected route":         {nil, routed("shop_app", byURL("example.test", "", "")), ""},
		"other protected service": {all{routed("www_site", byURL("example.test", "", ""))}, app(""), ""},
		"own public route":        {nil, routed("shop_app", byURL("example.test", "/admin", "shop_app"), site), ""},
		"wildcard":                {all{routed("www_site", &warrenv1.Route{Host: "*.test"})}, app(""), ""},
		"removed":                 {all{app("sso_gate"), routed("www_site", site)}, app(""), "sso_gate"},
		"its route is removed":    {all{app("sso_gate"), routed("sso_gate"), routed("www_site", site)}, app(""), "sso_gate"},
		"deployed later":          {all{app("www_site"), gate, routed("www_site", site)}, app(""), "sso_gate"},
		"unknown to the client":   {all{gate, routed("shop_site", site)}, app("shop_site"), "sso_gate"},
		"later in the deploy":     {all{routed("shop_gate"), routed("www_site", site)}, app("shop_gate"), "shop_gate"},
	} {
		t.Run(name, func(t *testing.T) {
			objects := []state.Object{statetest.Cluster()}
			for _, spec := range c.existing {
				objects = append(objects, &warrenv1.Service{Meta: &warrenv1.Meta{Id: spec.GetName()}, Spec: proto.CloneOf(spec)})
			}
			s := statetest.New(t, objects...).Snapshot()
			spec, err := admission.Admit(s, state.New(statetest.Epoch), s.ServiceByName("shop_app"), c.spec)
			if got := spec.GetRoutes()[0].GetForwardAuth().GetBackend().GetService(); err != nil || got != c.want {
				t.Errorf("the route asks %q, want %q: %v", got, c.want, err)
			}
		})
	}
}

func TestWarningsAboutWaysPastForwardAuth(t *testing.T) {
	protected := func(path string) *warrenv1.Route {
		return &warrenv1.Route{Host: "a.test", Path: path, Port: 80, ForwardAuth: authOf("gate", "/verify")}
	}
	s := statetest.New(t, statetest.Replicated("gate", 1)).Snapshot()
	published := func(target uint32) *warrenv1.ServiceSpec {
		spec := routed("web", protected(""))
		spec.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Target: target}}}
		return spec
	}
	for name, c := range map[string]struct {
		spec *warrenv1.ServiceSpec
		want string
	}{
		"other host":      {routed("web", protected("/admin"), &warrenv1.Route{Host: "b.test"}), "b.test reaches the same pages as a.test/admin"},
		"wildcard":        {routed("web", protected(""), &warrenv1.Route{Host: "*.b.test"}), "*.b.test reaches the same pages"},
		"removed path":    {routed("web", protected(""), &warrenv1.Route{Host: "a.test", Path: "/p", StripPath: true}), "a.test/p reaches"},
		"published port":  {published(80), "port 80 of the tasks is published"},
		"removed auth":    {routed("web", &warrenv1.Route{Host: "a.test"}), "a.test no longer has forward auth"},
		"own URL":         {routed("web", &warrenv1.Route{Host: "example.test", ForwardAuth: &warrenv1.ForwardAuth{Url: authURL}}), "its own service"},
		"public path":     {routed("web", protected(""), &warrenv1.Route{Host: "a.test", Path: "/public"}), ""},
		"other port":      {routed("web", protected(""), &warrenv1.Route{Host: "b.test", Port: 81}), ""},
		"list of clients": {routed("web", protected(""), &warrenv1.Route{Host: "b.test", Allow: []string{"10.0.0.0/8"}}), ""},
		"published SSH":   {published(22), ""},
	} {
		got := strings.Join(admission.AuthWarnings(s, routed("web", protected("")), c.spec), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if again := admission.AuthWarnings(s, c.spec, c.spec); len(again) > 0 && name != "own URL" {
			t.Errorf("%s: the next update repeats %q", name, again)
		}
	}
}
