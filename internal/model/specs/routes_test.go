package specs_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/specs"
)

func TestRouteWithImpossibleValuesRefused(t *testing.T) {
	route := func(text string) string { return `routes { host: "a.test" ` + text + ` }` }
	for _, c := range []struct{ name, spec, field, message string }{
		{"a URL", `routes { host: "https://a.test" }`, "routes[0].host", `write "a.test"`},
		{"a port", `routes { host: "a.test:8443" }`, "routes[0].host", `contains a port: write "a.test"`},
		{"a path in the host", `routes { host: "a.test/v1" }`, "routes[0].host", `write "a.test", and the path "/v1"`},
		{"an IPv6 address", `routes { host: "2001:db8::1" }`, "routes[0].host", "is an IPv6 address"},
		{"capitals", `routes { host: "A.Test." }`, "routes[0].host", `write "a.test"`},
		{"other letters", `routes { host: "bücher.test" }`, "routes[0].host", "xn--"},
		{"a wildcard inside", `routes { host: "a.*.test" }`, "routes[0].host", "only the whole first part can be *"},
		{"only a wildcard", `routes { host: "*" }`, "routes[0].host", "only the whole first part can be *"},
		{"a space", `routes { host: "a test" }`, "routes[0].host", "is not a host name"},
		{"a long label", `routes { host: "` + strings.Repeat("a", 64) + `.test" }`, "routes[0].host", "is not a host name"},
		{"a path without a slash", route(`path: "v1"`), "routes[0].path", `write "/v1"`},
		{"a path with a wildcard", route(`path: "/v1/*"`), "routes[0].path", `write "/v1"`},
		{"a query", route(`path: "/v1?a=b"`), "routes[0].path", "is not the path of a URL"},
		{"a parent folder", route(`path: "/v1/../v2"`), "routes[0].path", "clients shorten it"},
		{"no path to remove", route(`strip_path: true`), "routes[0].strip_path", "add a path"},
		{"the same route twice", route(`path: "/v1"`) + route(`path: "/v1/"`), "routes[1]", "a.test/v1 appears twice"},
		{"two certificates", route(`certificate_secret: "x"`) + route(`path: "/v1" certificate_secret: "y"`), "routes[1].certificate_secret", "secrets x and y"},
		{"a secret and the internal CA", route(`certificate_secret: "x" internal_ca: true`), "routes[0].internal_ca", "remove one of them"},
		{"a certificate for plain HTTP", route(`certificate_secret: "x" scheme: ROUTE_SCHEME_HTTP`), "routes[0].certificate_secret", "needs no certificate"},
		{"a range of addresses", route(`allow: "192.0.2.0/24" allow: "2001:db8::1" allow: "192.0.2"`), "routes[0].allow[2]", `"192.0.2" is not an address`},
		{"a password without hash", route(`auth_users: "ann:$2y$05$x" auth_users: "geheim"`), "routes[0].auth_users[1]", "htpasswd -nB"},
		{"a header of two lines", route(`request_headers { key: "X-A" value: "a\r\nX-B: b" }`), "routes[0].request_headers", "line break"},
		{"the name of a header", route(`response_headers { key: "X A" value: "a" }`), "routes[0].response_headers", "not the name of a header"},
		{"a header of the connection", route(`response_headers { key: "Transfer-Encoding" value: "chunked" }`), "routes[0].response_headers", "cannot be set"},
		{"a header twice", route(`response_headers { key: "X-A" value: "a" } response_headers { key: "x-a" value: "a" }`), "routes[0].response_headers", "X-A and x-a are the same header"},
		{"a job", `replicated_job {} ` + route(""), "routes", "a job cannot have routes"},
		{"the network of the node", `task { network: NETWORK_MODE_HOST } ` + route(""), "routes", "no address on the overlay"},
	} {
		problems := specs.Check(parse(t, c.spec))
		if len(problems) != 1 || problems[0].Field != c.field || !strings.Contains(problems[0].Message, c.message) {
			t.Errorf("%s: got %v", c.name, problems)
		} else if strings.Contains(problems[0].Message, "geheim") {
			t.Errorf("%s: the message contains the password: %s", c.name, problems[0].Message)
		}
	}
}

func TestValidRoutesAccepted(t *testing.T) {
	problems := specs.Check(parse(t, `
		routes { host: "shop.example.com" }
		routes { host: "shop.example.com" path: "/v1" strip_path: true port: 8080 request_headers { key: "Host" value: "api" } response_headers { key: "Server" value: "" } }
		routes { host: "*.example.com" certificate_secret: "wildcard" }
		routes { host: "xn--bcher-kva.example" path: "/caf\303\251/" }
		routes { host: "shop_web" allow: "10.0.0.0/8" allow: "::1" auth_users: "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=" }
		routes { host: "192.0.2.1" internal_ca: true }`))
	if len(problems) > 0 {
		t.Errorf("got %v", problems)
	}
}

func TestDefaultPortOfRoute(t *testing.T) {
	for _, c := range []struct {
		spec          string
		exposed, want uint32
	}{
		{`routes { port: 8080 } endpoint { ports { target: 3000 } }`, 5000, 8080},
		{`routes {} endpoint { ports { target: 3000 } ports { target: 53 protocol: PROTOCOL_UDP } }`, 5000, 3000},
		{`routes {} endpoint { ports { target: 3000 } } task { host_ports { target: 4000 } }`, 5000, 5000},
		{`routes {}`, 5000, 5000},
		{`routes {}`, 0, 80},
	} {
		spec := parse(t, c.spec)
		if got := specs.RoutePort(spec.GetRoutes()[0], spec, c.exposed); got != c.want {
			t.Errorf("%s, %d: got %d, want %d", c.spec, c.exposed, got, c.want)
		}
	}
}
