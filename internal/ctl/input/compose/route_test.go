package compose_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// routesOf returns the routes of all services as "SERVICE ROUTE".
func routesOf(s *compose.Stack) (all []string) {
	for _, service := range s.Spec.GetServices() {
		for _, route := range specflags.Lookup("route").Get(service) {
			all = append(all, strings.TrimPrefix(service.GetName(), "shop_")+" "+route)
		}
	}
	return all
}

func notesOf(s *compose.Stack) string {
	var all []string
	for _, n := range s.Notes {
		all = append(all, n.String()+": "+n.Text)
	}
	return strings.Join(all, "\n")
}

func TestComposeRoutes(t *testing.T) {
	s := load(t, write(t, map[string]string{"compose.yaml": `
services:
  web:
    image: a
    labels: [traefik.http.routers.old.rule=Host(` + "`old.test`" + `)]
    x-warren:
      routes:
        - Shop.test
        - host: api.test
          path: /v1/
          port: 8080
          strip-path: true
          sticky: false
          max-body: 10485760
          allow: [10.0.0.0/8, "::1"]
          header: {X-A: "b, c", X-B: }
  other: {image: a, x-warren: {routes: "other.test,http"}}
  flag: {image: a, x-warren: {route: [flag.test]}}
`}))
	want := []string{"flag flag.test", "other other.test,http", "web shop.test", `web api.test/v1=8080,strip-path,max-body=10MiB,allow=10.0.0.0/8,allow=::1,"header=X-A:b, c",header=X-B:`}
	if got := routesOf(s); !slices.Equal(got, want) {
		t.Errorf("the routes are %q, want %q", got, want)
	}
	if at := s.Position("spec.services[2].routes[1].port"); at.Line != 9 {
		t.Errorf("the second route is at %s", at)
	}
}

func TestComposeRouteUsesSecretsOfStack(t *testing.T) {
	s := load(t, write(t, map[string]string{"users": "ann:{SHA}x", "compose.yaml": `
services:
  web:
    image: a
    x-warren: {routes: [{host: a.test, auth: users, certificate: site}, "b.test,auth=other"]}
  flag: {image: a, x-warren: {route: ["flag.test,auth=users"]}}
secrets:
  users: {file: users}
  site: {external: true, name: wildcard}
`}))
	want := []string{"flag flag.test,auth=shop_users", "web a.test,auth=shop_users,certificate=wildcard", "web b.test,auth=other"}
	if got := routesOf(s); !slices.Equal(got, want) {
		t.Errorf("the routes are %q, want %q", got, want)
	}
}

func TestComposeRouteProblems(t *testing.T) {
	_, err := compose.Load(t.Context(), write(t, map[string]string{"compose.yaml": `
services:
  a:
    image: a
    x-warren:
      routes:
        - host: a.test
          stiky: true
        - {path: /v1}
        - a.test,timeout=soon
        - host: b.test
          port: web
        - same.test/x
  b: {image: a, labels: ["traefik.http.routers.b.rule=Host(same.test)"]}
  c: {image: a, x-warren: {routes: [same.test/x/]}}
`}))
	if err == nil {
		t.Fatal("there is no error")
	}
	for _, want := range []string{
		"compose.yaml:8: service a: x-warren.routes: stiky is not an option of a route: did you mean sticky?",
		"compose.yaml:9: service a: x-warren.routes: host is missing",
		"compose.yaml:10: service a: x-warren.routes: timeout=soon: ",
		`compose.yaml:11: service a: x-warren.routes: "web" is not a port`,
		"compose.yaml:14: service b: traefik.http.routers.b.rule is not a rule of Traefik: a value of Host is not in backticks",
		"compose.yaml:15: the services shop_a and shop_c both have a route for same.test/x",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in\n%s", want, err)
		}
	}
}

// The labels have the forms that stack files in public repositories use.
func TestTraefikLabelsBecomeRoutes(t *testing.T) {
	for name, c := range map[string]struct {
		labels string // of the service web
		others string // other services
		want   []string
		notes  []string
	}{
		"HTTPS only": {
			labels: "traefik.enable=true; traefik.http.routers.chat.rule=Host(`chat.test`); traefik.http.routers.chat.entrypoints=websecure; traefik.http.routers.chat.tls.certresolver=le; traefik.http.services.chat.loadbalancer.server.port=3000; traefik.docker.network=proxy",
			want:   []string{"web chat.test=3000"},
		},
		"one router for each entry point": {
			labels: "traefik.http.routers.blog.rule=Host(`blog.test`); traefik.http.routers.blog.entrypoints=web; traefik.http.routers.blog-secured.rule=Host(`blog.test`); traefik.http.routers.blog-secured.entrypoints=web-secured; traefik.http.routers.blog-secured.tls.certresolver=mine; traefik.http.services.blog.loadbalancer.server.port=80",
			want:   []string{"web blog.test=80,both"},
		},
		"redirection by another stack": {
			labels: "traefik.http.routers.a-http.rule=Host(`a.test`); traefik.http.routers.a-http.entrypoints=http; traefik.http.routers.a-http.middlewares=https-redirect; traefik.http.routers.a-https.rule=Host(`a.test`); traefik.http.routers.a-https.entrypoints=https; traefik.http.routers.a-https.tls=true",
			want:   []string{"web a.test"},
		},
		"several hosts": {
			labels: "traefik.http.routers.ui.rule=Host(`Shop.test`) || Host(`www.shop.test`, `shop.example`); traefik.http.routers.ui.tls=true",
			want:   []string{"web shop.example", "web shop.test", "web www.shop.test"},
		},
		"plain HTTP": {
			labels: "traefik.http.routers.r.rule=Host(`r.test`); traefik.http.routers.r.entrypoints=web",
			want:   []string{"web r.test,http"},
		},
		"parentheses, paths and wildcards": {
			labels: "traefik.http.routers.r.rule=(Host(`a.test`) || HostRegexp(`^[a-z0-9-]+\\.b\\.test$`)) && (Path(`/api`) || PathPrefix(`/api/`)); traefik.http.routers.r.tls=true; traefik.http.routers.r.middlewares=strip@docker; traefik.http.middlewares.strip.stripprefix.prefixes=/api",
			want:   []string{"web *.b.test/api,strip-path", "web a.test/api,strip-path"},
		},
		"middlewares": {
			labels: "traefik.http.routers.r.rule=Host(`r.test`) && ClientIP(`10.0.0.0/8`); traefik.http.routers.r.tls=true; traefik.http.routers.r.middlewares=all; traefik.http.middlewares.all.chain.middlewares=users,safe,gzip; traefik.http.middlewares.users.basicauth.users=ann:$$2y$$05$$x,bob:$$apr1$$y; traefik.http.middlewares.safe.headers.framedeny=true; traefik.http.middlewares.safe.headers.stsSeconds=60; traefik.http.middlewares.safe.headers.customrequestheaders.X-Scheme=https; traefik.http.middlewares.gzip.compress=true; traefik.http.services.s.loadbalancer.sticky.cookie.name=x; traefik.http.services.s.loadbalancer.server.scheme=h2c",
			want:   []string{"web r.test,auth-user=ann:$2y$05$x,auth-user=bob:$apr1$y,sticky,allow=10.0.0.0/8,h2c,header=X-Scheme:https,response-header=Strict-Transport-Security:max-age=60,response-header=X-Frame-Options:DENY"},
		},
		"password that the tasks do not receive": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; traefik.http.routers.a.middlewares=users; traefik.http.middlewares.users.basicauth.users=ann:{SHA}x; traefik.http.middlewares.users.basicauth.removeHeader=true; traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.tls=true; traefik.http.routers.b.middlewares=users,own; traefik.http.middlewares.own.headers.customrequestheaders.Authorization=Basic eDp5",
			want:   []string{"web a.test,auth-user=ann:{SHA}x,header=Authorization:", "web b.test,auth-user=ann:{SHA}x,header=Authorization:Basic eDp5"},
		},
		"unknown protection": {
			labels: "traefik.http.routers.redis.rule=Host(`ops.test`) && PathPrefix(`/redis`); traefik.http.routers.redis.tls=true; traefik.http.routers.redis.middlewares=ops_auth@docker, ops_gzip@docker",
			notes:  []string{"ops.test/redis has no route, because the stack does not define the Traefik middleware ops_auth@docker, which perhaps protects it"},
		},
		"protection that routes do not have": {
			labels: "traefik.http.routers.r.rule=Host(`r.test`); traefik.http.routers.r.middlewares=sso; " +
				"traefik.http.middlewares.sso.digestauth.users=a:b:c; traefik.http.routers.n.rule=Host(`n.test`) && !PathPrefix(`/admin`)",
			notes: []string{
				"the Traefik middleware sso of the type digestauth", "routes cannot check !PathPrefix(`/admin`)",
				"these Traefik labels have no effect in Warren: traefik.http.middlewares.sso.digestauth.users",
			},
		},
		"redirection of a protected host": {
			labels: "traefik.http.routers.a-http.rule=Host(`a.test`); traefik.http.routers.a-http.entrypoints=http; traefik.http.routers.a-http.middlewares=https-redirect; traefik.http.routers.a-https.rule=Host(`a.test`); traefik.http.routers.a-https.entrypoints=https; traefik.http.routers.a-https.tls=true; traefik.http.routers.a-https.middlewares=admin-auth",
			notes:  []string{"a.test has no route, because the stack does not define the Traefik middleware admin-auth"},
		},
		"redirection to a private entry point": {
			labels: "traefik.http.routers.a-http.rule=Host(`a.test`); traefik.http.routers.a-http.entrypoints=web; traefik.http.routers.a-http.middlewares=https-redirect; traefik.http.routers.a-https.rule=Host(`a.test`) && PathPrefix(`/api`); traefik.http.routers.a-https.entrypoints=internal-https",
			notes:  []string{"perhaps not all clients can reach the entry point internal-https"},
		},
		"redirection alone": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.entrypoints=web; traefik.http.routers.a.middlewares=https-redirect",
			notes:  []string{"its Traefik labels only redirect requests to HTTPS"},
		},
		"paths that Traefik changes": {
			labels: "traefik.http.middlewares.add.addprefix.prefix=/app; traefik.http.middlewares.one.replacepath.path=/one; traefik.http.middlewares.users.basicauth.users=ann:{SHA}x; traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; traefik.http.routers.new.rule=Host(`a.test`) && PathPrefix(`/new`); traefik.http.routers.new.middlewares=add; traefik.http.routers.b-http.rule=Host(`b.test`); traefik.http.routers.b-http.entrypoints=web; traefik.http.routers.b-http.middlewares=https-redirect; traefik.http.routers.b-https.rule=Host(`b.test`); traefik.http.routers.b-https.entrypoints=websecure; traefik.http.routers.b-https.middlewares=one; traefik.http.routers.c.rule=Host(`c.test`); traefik.http.routers.x.rule=Host(`c.test`) && PathPrefix(`/x`); traefik.http.routers.x.middlewares=add,users",
			want:   []string{"web a.test"},
			notes:  []string{"a.test/new has no route, because routes cannot do what the Traefik middleware add of the type addprefix does", "b.test has no route, because routes cannot do what the Traefik middleware one of the type replacepath does", "c.test has no route, because it would also receive requests for c.test/x that Traefik protects"},
		},
		"removal of another path": {
			labels: "traefik.http.middlewares.strip.stripprefix.prefixes=/api; traefik.http.middlewares.version.stripprefixregex.regex=^/v[0-9]+; traefik.http.routers.a.rule=Host(`a.test`) && PathPrefix(`/api/v1`); traefik.http.routers.a.middlewares=strip; traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.tls=true; traefik.http.routers.b.middlewares=strip; traefik.http.routers.c.rule=Host(`c.test`) && PathPrefix(`/v1`); traefik.http.routers.c.middlewares=version",
			want:   []string{"web b.test"},
			notes:  []string{"a.test/api/v1 has no route, because routes cannot remove only /api from the path /api/v1", "Traefik removes /api from requests for b.test, and the route does not", "c.test/v1 has no route, because routes cannot remove the path that the regular expression ^/v[0-9]+ describes"},
		},
		"protection by names and addresses from headers": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.middlewares=https-auth@file; traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.middlewares=office; traefik.http.middlewares.office.ipallowlist.sourcerange=10.0.0.0/8; traefik.http.middlewares.office.ipallowlist.ipstrategy.depth=1",
			notes:  []string{"a.test has no route, because the stack does not define the Traefik middleware https-auth@file", "b.test has no route, because the Traefik middleware office cannot be converted: it reads the client's address from X-Forwarded-For"},
		},
		"protected path of an open host": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`) || Host(`b.test`) || Host(`a.test`) && PathPrefix(`/open`); traefik.http.routers.a.tls=true; traefik.http.routers.m.rule=Host(`a.test`) && Path(`/metrics`); traefik.http.routers.m.middlewares=sso",
			want:   []string{"web a.test/open", "web b.test"},
			notes:  []string{"a.test has no route, because it would also receive requests for a.test/metrics that Traefik protects"},
		},
		"Traefik in the same stack": {
			labels: "traefik.http.routers.r.rule=Host(`r.test`); traefik.http.routers.r.tls=true; traefik.http.routers.r.middlewares=admin",
			others: "  proxy: {image: 'traefik:v3.3', command: [--providers.docker=true, --certificatesresolvers.le.acme.email=ops@shop.test, '--entrypoints.web.forwardedHeaders.trustedIPs=192.0.2.1,192.0.2.2'], ports: ['80:80'], labels: [\"traefik.http.middlewares.admin.basicauth.users=ann:{SHA}x\"]}\n",
			want:   []string{"web r.test,auth-user=ann:{SHA}x"},
			notes:  []string{"the service proxy is left out", "cluster update --acme-email ops@shop.test --trusted-proxies 192.0.2.1,192.0.2.2`"},
		},
		"middlewares of an entry point": {
			labels: "traefik.enable=true; traefik.http.routers.r.rule=Host(`r.test`); traefik.http.routers.r.entrypoints=websecure; traefik.http.routers.i.rule=Host(`i.test`); traefik.http.routers.i.entrypoints=internal",
			others: "  proxy: {image: 'traefik:v3.3', command: [--providers.swarm=true, --entryPoints.websecure.http.middlewares=admin@swarm], labels: [\"traefik.http.middlewares.admin.basicauth.users=ann:{SHA}x\"]}\n",
			want:   []string{"web r.test,auth-user=ann:{SHA}x"},
			notes:  []string{"perhaps not all clients can reach the entry point internal"},
		},
		"disabled by default": {
			labels: "traefik.http.routers.r.rule=Host(`r.test`)",
			others: "  proxy: {image: 'traefik:v3.3', command: [--providers.swarm=true, --providers.swarm.exposedByDefault=false]}\n",
			notes:  []string{"the service proxy is left out"},
		},
		"version 1": {
			labels: "traefik.frontend.rule=Host:a.test,b.test;PathPrefixStrip:/x; traefik.port=2368; traefik.docker.network=proxy; traefik.frontend.passHostHeader=true",
			want:   []string{"web a.test/x=2368,strip-path,both", "web b.test/x=2368,strip-path,both"},
		},
		"version 1 with parts that change nothing": {
			labels: "traefik.frontend.rule=Host:a.test;PathPrefix:/;; traefik.one.port=80; traefik.two.port=80; traefik.two.frontend.rule=Host: b.test;PathPrefixStrip: /x/;AddPrefix:/; traefik.three.port=80; traefik.three.frontend.rule=HostRegexp:c.test,{name:[a-z]+}.c.test;PathPrefix:/x;ReplacePathRegex: ^/x/(.*) /$$1",
			want:   []string{"web *.c.test/x=80,strip-path,both", "web a.test=80,both", "web b.test/x=80,strip-path,both", "web c.test/x=80,strip-path,both"},
		},
		"version 1 with parts that routes do not have": {
			labels: "traefik.port=80; traefik.a.port=80; traefik.a.frontend.rule=Host:a.test;AddPrefix:/x; traefik.b.port=80; traefik.b.frontend.rule=Host:b.test;Method:GET; traefik.c.port=80; traefik.c.frontend.rule=PathPrefix:/;; traefik.d.port=80; traefik.d.frontend.rule=Host:d.test:8080; traefik.e.port=80; traefik.e.frontend.rule=Host:e.test;ReplacePath:/e; traefik.f.port=80; traefik.f.frontend.rule=Host:f.test",
			want:   []string{"web f.test=80,both"},
			notes: []string{
				"a.test has no route, because routes cannot do what AddPrefix:/x does", "Host:b.test;Method:GET has no route, because routes cannot check Method:GET",
				"PathPrefix:/; has no route, because it names no host", `Host:d.test:8080 has no route, because "d.test:8080" is not a host name`,
				"e.test has no route, because routes cannot do what ReplacePath:/e does",
			},
		},
		"regular expression that removes the path": {
			labels: "traefik.http.middlewares.x.replacepathregex.regex=^/app(/|$$)(.*); traefik.http.middlewares.x.replacepathregex.replacement=/$$2; traefik.http.routers.a.rule=Host(`a.test`) && PathPrefix(`/app`); traefik.http.routers.a.middlewares=x; traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.middlewares=x",
			want:   []string{"web a.test/app,strip-path,both"},
			notes:  []string{"b.test has no route, because routes cannot do what the Traefik middleware x of the type replacepathregex does"},
		},
		"version 1 with segments": {
			labels: "traefik.frontend.rule=Host:mon.test; traefik.enable=true; traefik.port=9090; traefik.tags=public; traefik.redirectorservice.frontend.entryPoints=http; traefik.redirectorservice.frontend.redirect.entryPoint=https; traefik.webservice.frontend.entryPoints=https; traefik.frontend.auth.basic.users=ann:{SHA}x; traefik.frontend.auth.basic.removeHeader=true",
			want:   []string{"web mon.test=9090,auth-user=ann:{SHA}x,header=Authorization:"},
		},
		"version 1 without a host": {
			labels: "traefik.port=8080",
			notes:  []string{"its Traefik labels contain no host name"},
		},
		"a port without a host": {
			labels: "traefik.http.services.web.loadbalancer.server.port=8080",
			notes:  []string{"its Traefik labels contain no host name"},
		},
		"password file of version 1": {
			labels: "traefik.frontend.rule=Host:a.test; traefik.frontend.auth.basic.usersFile=/users",
			notes:  []string{"the labels of its frontend cannot be converted: its users are in a file"},
		},
		"forward auth in a chain": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=all@docker; traefik.http.middlewares.all.chain.middlewares=gzip,guard; " +
				"traefik.http.middlewares.guard.forwardAuth.address=http://web:9091/api/verify?rd=https://auth.test; " +
				"traefik.http.middlewares.guard.forwardAuth.trustForwardHeader=true; " +
				"traefik.http.middlewares.guard.forwardAuth.authResponseHeaders=Remote-User, X-A; " +
				"traefik.http.middlewares.guard.forwardAuth.authResponseHeadersRegex=^X-Id-",
			want: []string{
				"web a.test,forward-auth=shop_web:9091/api/verify?rd=https://auth.test," +
					"forward-auth-header=Remote-User,forward-auth-header=X-A,forward-auth-header=X-Id-*",
			},
		},
		"oauth2-proxy with its sign-in page": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=login,guard; " +
				"traefik.http.middlewares.login.errors.status=401-403; traefik.http.middlewares.login.errors.service=oauth; " +
				"traefik.http.middlewares.login.errors.query=/oauth2/sign_in?rd={url}; " +
				"traefik.http.middlewares.guard.forwardauth.address=https://oauth.example.com/oauth2/auth",
			want: []string{
				"web a.test,forward-auth=https://oauth.example.com/oauth2/auth,sign-in=/oauth2/sign_in?rd={url}",
			},
		},
		"forward auth of another stack": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=gzip@file,Authelia@docker; " +
				"traefik.http.routers.p.rule=Host(`a.test`); traefik.http.routers.p.entrypoints=web; " +
				"traefik.http.routers.p.middlewares=https-redirect; " +
				"traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.tls=true; " +
				"traefik.http.routers.b.middlewares=authelia@docker,office@file; " +
				"traefik.http.routers.o.rule=HostRegexp(`{x:[a-z]+}.a.test`) && PathPrefix(`/outpost.goauthentik.io/`)",
			want: []string{
				"web a.test,middleware=authelia",
			},
			notes: []string{
				"b.test has no route, because the stack does not define the Traefik middleware office@file",
			},
		},
		"forward auth that routes do not have": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=one,two; " +
				"traefik.http.middlewares.one.forwardauth.address=http://one:1; " +
				"traefik.http.middlewares.two.forwardauth.address=http://two:1; " +
				"traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.tls=true; " +
				"traefik.http.routers.b.middlewares=some; " +
				"traefik.http.middlewares.some.forwardauth.address=http://one:1; " +
				"traefik.http.middlewares.some.forwardauth.authResponseHeadersRegex=User|Group",
			notes: []string{
				"a route has one auth service",
				"routes cannot select headers by the regular expression User|Group",
			},
		},
		"forward auth and redirect of version 1": {
			labels: "traefik.frontend.rule=Host:a.test,www.a.test; traefik.frontend.entryPoints=https; " +
				"traefik.frontend.auth.forward.address=http://gate:4181; " +
				"traefik.frontend.auth.forward.authResponseHeaders=X-Forwarded-User; " +
				"traefik.frontend.redirect.regex=^https?://www.a.test/(.*); traefik.frontend.redirect.replacement=https://a.test/$$1",
			want: []string{
				"web a.test,forward-auth=gate:4181/,forward-auth-header=X-Forwarded-User",
				"web www.a.test,forward-auth=gate:4181/,forward-auth-header=X-Forwarded-User,redirect=https://a.test,temporary",
			},
		},
		"redirect from www": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`) || Host(`www.a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=apex; " +
				"traefik.http.middlewares.apex.redirectregex.regex=^https?://www\\.(.+); " +
				"traefik.http.middlewares.apex.redirectregex.replacement=https://$${1}; " +
				"traefik.http.middlewares.apex.redirectregex.permanent=true",
			want: []string{
				"web a.test",
				"web www.a.test,redirect=https://a.test",
			},
		},
		"redirect before forward auth": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`) || Host(`www.a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=apex,sso; traefik.http.middlewares.apex.redirectregex.regex=^https://www\\.(.+); " +
				"traefik.http.middlewares.apex.redirectregex.replacement=https://$${1}",
			want: []string{"web a.test,middleware=sso", "web www.a.test,redirect=https://a.test,temporary"},
		},
		"service that only has error pages": {
			labels: "traefik.enable=true; traefik.http.middlewares.e.errors.service=e@docker; traefik.http.services.e.loadbalancer.server.port=80",
		},
		"redirect to www": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`) || Host(`www.a.test`); " +
				"traefik.http.routers.a.middlewares=www; " +
				"traefik.http.middlewares.www.redirectregex.regex=^https?://(?:www\\.)?(.+); " +
				"traefik.http.middlewares.www.redirectregex.replacement=https://www.$${1}",
			want: []string{
				"web a.test,both,redirect=https://www.a.test,temporary",
				"web www.a.test",
			},
		},
		"redirect of some paths": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=dav; " +
				"traefik.http.middlewares.dav.redirectregex.regex=https://(.*)/.well-known/ca(rd|l)dav; " +
				"traefik.http.middlewares.dav.redirectregex.replacement=https://$${1}/remote.php/dav/",
			want: []string{
				"web a.test",
			},
			notes: []string{
				"routes cannot do what traefik.http.middlewares.dav.redirectregex.regex does",
			},
		},
		"error pages": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.tls=true; " +
				"traefik.http.routers.a.middlewares=pages; " +
				"traefik.http.middlewares.pages.errors.status=404,500-599; traefik.http.middlewares.pages.errors.service=own; " +
				"traefik.http.middlewares.pages.errors.query=/{status}.html; traefik.http.services.own.loadbalancer.server.port=81",
			want: []string{
				"web a.test=81,error-page=404+500-599:shop_web:81/{status}.html",
			},
		},
		"middlewares of an entry point in a variable": {
			labels: "traefik.http.routers.r.rule=Host(`r.test`); traefik.http.routers.r.entrypoints=websecure",
			others: "  proxy: {image: traefik, command: [--providers.docker], " +
				"environment: {TRAEFIK_ENTRYPOINTS_WEBSECURE_HTTP_MIDDLEWARES: 'gzip@file, authelia@docker'}}\n",
			want:  []string{"web r.test,middleware=authelia"},
			notes: []string{"the service proxy is left out"},
		},
		"entry points in a file": {
			labels: "traefik.enable=false",
			others: "  proxy: {image: traefik, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}\n",
			notes:  []string{"does not read Traefik's configuration file"},
		},
		"unknown types of middlewares": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.middlewares=a; " +
				"traefik.http.middlewares.a.forward-auth.address=http://gate:1/verify; " +
				"traefik.http.routers.b.rule=Host(`b.test`); traefik.http.routers.b.middlewares=b; " +
				"traefik.http.middlewares.b.chain.middleware=authelia; " +
				"traefik.http.routers.c.rule=Host(`c.test`); traefik.http.routers.c.middlewares=c; " +
				"traefik.http.middlewares.c.ratelimit.average=10",
			want:  []string{"web c.test,both"},
			notes: []string{"a.test has no route", "of the type forward-auth", "b.test has no route"},
		},
		"mistyped list of middlewares": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.middleware=authelia@docker",
			notes:  []string{"it has no route, because traefik.http.routers.a.middleware perhaps protects it"},
		},
		"mistyped list of harmless middlewares": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.router.a.middlewares=gzip",
			want:   []string{"web a.test,both"},
			notes:  []string{"have no effect"},
		},
		"protected router with a higher priority": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); traefik.http.routers.a.middlewares=sso; traefik.http.routers.a.priority=99; " +
				"traefik.http.routers.b.rule=Host(`a.test`) && PathPrefix(`/api`); " +
				"traefik.http.routers.c.rule=Host(`a.test`) && PathPrefix(`/feed`); traefik.http.routers.c.priority=100",
			want:  []string{"web a.test,both,middleware=sso", "web a.test/feed,both"},
			notes: []string{"a.test/api has no route, because the protected router for a.test has a higher priority"},
		},
		"protected start of a name": {
			labels: "traefik.http.routers.a.rule=Host(`a.test`); " +
				"traefik.http.routers.b.rule=Host(`a.test`) && PathPrefix(`/wp`); traefik.http.routers.b.middlewares=sso",
			want:  []string{"web a.test,both", "web a.test/wp,both,middleware=sso"},
			notes: []string{"Traefik also protects longer names, such as /wp-old"},
		},
		"disabled": {labels: "traefik.enable=false; traefik.http.routers.r.rule=Host(`r.test`)"},
	} {
		t.Run(name, func(t *testing.T) {
			var labels strings.Builder
			for i, label := range strings.Split(c.labels, "; ") {
				if i > 0 && strings.HasPrefix(label, "PathPrefixStrip") { // the separator of version 1
					t.Fatal("write no space after the semicolon")
				}
				labels.WriteString("        - '" + label + "'\n")
			}
			s := load(t, write(t, map[string]string{"compose.yaml": "services:\n" + c.others + "  web:\n    image: a\n    deploy:\n      labels:\n" + labels.String()}))
			if got := routesOf(s); !slices.Equal(got, c.want) {
				t.Errorf("the routes are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
			notes := notesOf(s)
			for _, want := range c.notes {
				if !strings.Contains(notes, want) {
					t.Errorf("%q is missing in the notes:\n%s", want, notes)
				}
			}
			if c.notes == nil && notes != "" {
				t.Errorf("there are notes:\n%s", notes)
			}
			if n := len(s.Spec.GetServices()); n != 1 {
				t.Errorf("there are %d services", n)
			}
		})
	}
}

func TestAuthStackSharesItsMiddlewares(t *testing.T) {
	s := load(t, write(t, map[string]string{"compose.yaml": `
services:
  app: {image: a, x-warren: {routes: [{host: a.test, forward-auth: "gate:9091/verify", error-page: ["503:page"]}]}}
  auth:
    image: a
    container_name: gate
    x-warren: {routes: [auth.test=9091]}
    labels:
      traefik.http.middlewares.authelia.forwardauth.address: https://auth.test/verify?a=b
      traefik.http.middlewares.office.ipallowlist.sourcerange: 10.0.0.0/8
      traefik.http.middlewares.strict.chain.middlewares: office,authelia
configs: {page: {content: "<p>Sorry"}}
`}))
	if got, want := routesOf(s)[0], "app a.test,forward-auth=shop_auth:9091/verify,error-page=503:shop_page"; got != want {
		t.Errorf("the route is %s, want %s", got, want)
	}
	// The chain is not shared: other stacks would lack its list of clients.
	shared := s.Spec.GetServices()[1].GetSharedAuths()
	if len(shared) != 1 || shared[0].GetName() != "authelia" || specs.BackendText(shared[0].GetAuth().GetBackend()) != "shop_auth:9091/verify?a=b" {
		t.Errorf("the shared middlewares are %v", shared)
	}
}

// Version 0.3.0 deployed these labels: a redirect had no effect, and forward auth prevented the route, and
// the other routes that would receive its requests.
func TestTraefikLabelsLeftOutBeforeUpgrade(t *testing.T) {
	o := write(t, map[string]string{"compose.yaml": strings.ReplaceAll(`
services:
  web:
    image: a
    labels:
      traefik.http.middlewares.sso.forwardauth.address: https://sso.example/verify
      traefik.http.middlewares.move.redirectregex.regex: ^https://old.test/(.*)
      traefik.http.middlewares.move.redirectregex.replacement: https://new.test/$$1
      traefik.http.routers.admin.rule: Host('shop.test') && PathPrefix('/admin')
      traefik.http.routers.admin.middlewares: sso
      traefik.http.routers.shop.rule: Host('shop.test')
      traefik.http.routers.old.rule: Host('old.test')
      traefik.http.routers.old.tls: "true"
      traefik.http.routers.old.middlewares: move
`, "'", "`")})
	if all := strings.Join(routesOf(load(t, o)), " "); !strings.Contains(all, "forward-auth") || !strings.Contains(all, "redirect") {
		t.Fatalf("after the upgrade, the routes are %s", all)
	}
	o.Supports = func(r *warrenv1.Route) bool { return len(dataformat.Newer(r, 3)) == 0 }
	s := load(t, o)
	if got := routesOf(s); !slices.Equal(got, []string{"web old.test"}) {
		t.Errorf("the routes are %q", got)
	}
	if notes := notesOf(s); strings.Count(notes, "the cluster is not upgraded completely") != 2 {
		t.Errorf("the notes are:\n%s", notes)
	}
}
