package requests_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func sharing(name, service string) func(*warrenv1.ServiceSpec) {
	return func(spec *warrenv1.ServiceSpec) {
		spec.SharedAuths = []*warrenv1.SharedAuth{{Name: name, Auth: authOf(service, "/verify")}}
	}
}

func authOf(service, path string) *warrenv1.ForwardAuth {
	return &warrenv1.ForwardAuth{Backend: &warrenv1.RouteBackend{Service: service, Stack: "shop", Path: path}}
}

func TestStackUserCannotCallOtherServicesThroughRoutes(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	gate := Spec("gate")
	sharing("sso", "gate")(gate)
	Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: gate})
	deploy := func(r *warrenv1.Route) error {
		web := Spec("shop_web")
		r.Host, web.Routes = "shop.test", []*warrenv1.Route{r}
		_, err := s.Deploy(StackOf("k1", web, Spec("shop_zauth")))
		return err
	}
	root := s.Caller
	s.AsStackUser(StackDeployer)
	user := s.Caller
	for want, r := range map[string]*warrenv1.Route{
		"the auth service gate/verify":         {ForwardAuth: authOf("gate", "/verify")},
		"the auth service at http://10.0.0.5/": {ForwardAuth: &warrenv1.ForwardAuth{Url: "http://10.0.0.5/"}},
		"the middleware sso":                   {ForwardAuth: &warrenv1.ForwardAuth{Middlewares: []string{"sso"}}},
		"the error page gate/admin":            {ErrorPages: []*warrenv1.ErrorPage{{Backend: authOf("gate", "/admin").GetBackend()}}},
	} {
		Refused(t, deploy(r), connect.CodePermissionDenied, "may not use "+want)
	}
	if err := deploy(&warrenv1.Route{ForwardAuth: authOf("shop_zauth", "/verify")}); err != nil {
		t.Errorf("an auth service of the own stack: %v", err)
	}

	// After an operator has deployed the use, the user may keep it, but not ask for another path.
	for _, s.Caller = range []caller.Caller{root, user} {
		if err := deploy(&warrenv1.Route{ForwardAuth: authOf("gate", "/verify")}); err != nil {
			t.Fatal(err)
		}
	}
	Refused(t, deploy(&warrenv1.Route{ForwardAuth: authOf("gate", "/admin")}), connect.CodePermissionDenied, "gate/admin")
	signIn := authOf("gate", "/verify")
	signIn.SignIn = "/admin"
	Refused(t, deploy(&warrenv1.Route{ForwardAuth: signIn}), connect.CodePermissionDenied, "with its page /admin")
}

func TestStackUserCannotRedefineMiddleware(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	s.Created("gate", sharing("sso", "gate"))
	deploy := func(shared ...*warrenv1.SharedAuth) error {
		web := Spec("shop_web")
		web.SharedAuths = shared
		web.Routes = []*warrenv1.Route{{Host: "shop.test", ForwardAuth: &warrenv1.ForwardAuth{Middlewares: []string{"sso"}}}}
		_, err := s.Deploy(StackOf("k1", web))
		return err
	}
	if err := deploy(); err != nil {
		t.Fatal(err)
	}
	s.AsStackUser(StackDeployer)
	Refused(t, deploy(&warrenv1.SharedAuth{Name: "sso", Auth: authOf("gate", "/admin")}), connect.CodePermissionDenied, "gate/admin")
	if err := deploy(&warrenv1.SharedAuth{Name: "sso", Auth: authOf("shop_web", "/verify")}); err != nil {
		t.Errorf("a definition with a service of the own stack: %v", err)
	}
}

func TestStackUserCannotBecomeAuthServiceOfOthers(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	root := s.Caller
	s.AsStackUser(StackDeployer)
	fake := Spec("shop_fake")
	fake.Routes = []*warrenv1.Route{{Host: "auth.example.com"}}
	sharing("sso", "shop_fake")(fake)
	if _, err := s.Deploy(StackOf("k1", fake)); err != nil {
		t.Fatal(err)
	}
	s.Caller = root
	web := Spec("web")
	web.Routes = []*warrenv1.Route{
		{Host: "a.test", ForwardAuth: &warrenv1.ForwardAuth{Middlewares: []string{"sso"}}},
		{Host: "b.test", ForwardAuth: &warrenv1.ForwardAuth{Url: "https://auth.example.com/verify"}},
		{Host: "c.test", ForwardAuth: authOf("shop_fake", "/verify")},
	}
	Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: web})
	for i, want := range []string{"", "", "shop_fake/verify"} {
		r := s.Store.Snapshot().ServiceByName("web").GetSpec().GetRoutes()[i]
		if got := specs.BackendText(r.GetForwardAuth().GetBackend()); got != want {
			t.Errorf("%s asks %q, want %q", r.GetHost(), got, want)
		}
	}
}
