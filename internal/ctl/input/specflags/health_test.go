package specflags

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCreateServiceHealthCheckFlags(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string // task.health
	}{
		{[]string{"--health-cmd", "curl -f http://localhost/ || exit 1"}, `exec { command: "curl -f http://localhost/ || exit 1" shell: true }`},
		{[]string{"--health-http", "8080"}, `http { port: 8080 }`},
		{[]string{"--health-http", ":8080/healthz?deep=1/2"}, `http { port: 8080 path: "/healthz?deep=1/2" }`},
		{[]string{"--health-tcp", "5432"}, `tcp { port: 5432 }`},
		{[]string{"--health-grpc", "9000"}, `grpc { port: 9000 }`},
		{[]string{"--health-grpc", "9000/shop.Orders", "--health-tls"}, `grpc { port: 9000 service: "shop.Orders" tls: true }`},
		{
			[]string{"--health-http", "443/", "--health-method", "head", "--health-header", "Host:shop.example", "--health-header", "X-A: a:b ", "--health-status", "200,204-299", "--health-body", "ok|fine", "--health-tls", "--health-tls-skip-verify"},
			`http { port: 443 path: "/" method: "HEAD" headers: "Host: shop.example" headers: "X-A: a:b" status: "200,204-299" body: "ok|fine" tls: true tls_skip_verify: true }`,
		},
		{[]string{"--health-http", "443", "--health-tls", "--health-server-name", "shop.example"}, `http { port: 443 tls: true server_name: "shop.example" }`},
		{
			[]string{"--health-interval", "10s", "--health-timeout", "2s", "--health-retries", "5", "--health-success-threshold", "2", "--health-start-period", "1m", "--health-start-interval", "500ms", "--health-on-failure", "withdraw"},
			`interval { seconds: 10 } timeout { seconds: 2 } retries: 5 success_threshold: 2 start_period { seconds: 60 } start_interval { nanos: 500000000 } on_failure: UNHEALTHY_ACTION_WITHDRAW`,
		},
		{[]string{"--health-on-failure", "restart"}, `on_failure: UNHEALTHY_ACTION_RESTART`},
		{[]string{"--no-healthcheck"}, `disabled: true`},
	} {
		got, err := create(t, c.args...).Spec("nginx", nil)
		if err != nil {
			t.Errorf("%q: %v", c.args, err)
			continue
		}
		want := &warrenv1.HealthCheck{}
		if err := prototext.Unmarshal([]byte(c.want), want); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got.GetTask().GetHealth(), protocmp.Transform()); diff != "" {
			t.Errorf("%q: %s", c.args, diff)
		}
	}
}

func TestCreateServiceDefaultHealthCheck(t *testing.T) {
	for _, flags := range []string{"", "--health-interval 0s --health-retries 0", "--no-healthcheck=false"} {
		got, err := create(t, strings.Fields(flags)...).Spec("nginx", nil)
		if err != nil || got.GetTask().GetHealth() != nil {
			t.Errorf("%s: %v, %v", flags, got.GetTask().GetHealth(), err)
		}
	}
	if got, err := create(t, "--health-cmd", "").Spec("nginx", nil); err != nil || got.GetTask().GetHealth() != nil {
		t.Errorf("%v, %v", got.GetTask().GetHealth(), err)
	}
}

func TestUpdateServiceHealthCheckFlags(t *testing.T) {
	const http = `http { port: 8080 path: "/healthz" method: "HEAD" headers: "A: b" tls: true tls_skip_verify: true } interval { seconds: 5 }`
	for _, c := range []struct {
		before string
		args   []string
		after  string
	}{
		{http, []string{"--health-http", "8081"}, `http { port: 8081 method: "HEAD" headers: "A: b" tls: true tls_skip_verify: true } interval { seconds: 5 }`},
		{http, []string{"--health-method", "GET", "--health-header", ""}, `http { port: 8080 path: "/healthz" method: "GET" tls: true tls_skip_verify: true } interval { seconds: 5 }`},
		{http, []string{"--health-tls=false"}, `http { port: 8080 path: "/healthz" method: "HEAD" headers: "A: b" } interval { seconds: 5 }`},
		{http, []string{"--health-interval", "0s"}, `http { port: 8080 path: "/healthz" method: "HEAD" headers: "A: b" tls: true tls_skip_verify: true }`},
		{http, []string{"--health-http", ""}, `interval { seconds: 5 }`},
		{http, []string{"--health-http", "", "--health-interval", "0s"}, ``},
		{http, []string{"--health-http", "", "--health-tcp", "80"}, `tcp { port: 80 } interval { seconds: 5 }`},
		{http, []string{"--health-cmd", "true"}, `exec { command: "true" shell: true } interval { seconds: 5 }`},
		{http, []string{"--no-healthcheck"}, `disabled: true`},
		{`grpc { port: 9 service: "a" tls: true }`, []string{"--health-grpc", "9"}, `grpc { port: 9 tls: true }`},
		{`disabled: true`, []string{"--health-tcp", "80"}, `tcp { port: 80 }`},
		{`disabled: true`, []string{"--no-healthcheck=false", "--health-retries", "2"}, `retries: 2`},
		{``, []string{"--health-cmd", ""}, ``},
	} {
		check := func(text string) *warrenv1.ServiceSpec {
			return spec(t, `task { container { image: "nginx" } health { `+text+` } }`)
		}
		got, want := check(c.before), check(c.after)
		if c.before == "" {
			got.Task.Health = nil
		}
		if err := update(t, c.args...).Apply(got); err != nil {
			t.Errorf("%q: %v", c.args, err)
		}
		if c.after == "" {
			want.Task.Health = nil
		}
		if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
			t.Errorf("%q: %s", c.args, diff)
		}
	}
}

func TestHealthCheckFlagErrors(t *testing.T) {
	for _, c := range []struct {
		before string
		args   []string
		want   string
	}{
		{``, []string{"--health-cmd", "true", "--health-tcp", "80"}, "--health-cmd and --health-tcp: a service can have only one probe: remove one of these flags"},
		{``, []string{"--health-http", "http://x/"}, `--health-http http://x/: must begin with a port from 1 to 65535, such as 8080/healthz`},
		{``, []string{"--health-http", "70000"}, `must begin with a port`},
		{``, []string{"--health-tcp", "80/x"}, `--health-tcp 80/x: must be a port, such as 5432`},
		{``, []string{"--health-grpc", "0"}, `must begin with a port`},
		{``, []string{"--health-status", "200"}, "--health-status needs --health-http"},
		{`tcp { port: 1 }`, []string{"--health-header", "A:b"}, "--health-header needs --health-http"},
		{`exec { command: "x" }`, []string{"--health-tls"}, "--health-tls needs --health-http or --health-grpc"},
		{`http { port: 1 }`, []string{"--health-tls-skip-verify"}, "--health-tls-skip-verify needs --health-tls"},
		{`http { port: 1 }`, []string{"--health-server-name", "x"}, "--health-server-name needs --health-tls"},
		{`http { port: 1 }`, []string{"--health-header", "a b"}, `--health-header "a b": must be NAME:VALUE, such as Host:shop.example`},
		{`http { port: 1 }`, []string{"--health-header", "X Y: a"}, `--health-header "X Y: a": must be NAME:VALUE, such as Host:shop.example`},
		{`http { port: 1 }`, []string{"--health-cmd", ""}, "--health-cmd '': the service has another probe, which --health-http '' removes"},
		{``, []string{"--no-healthcheck", "--health-retries", "3"}, "--no-healthcheck and --health-retries contradict each other: remove one of them"},
		{`disabled: true`, []string{"--health-interval", "3s"}, "--health-interval: the health check of the service is disabled: add a probe, or give --no-healthcheck=false to use the health check of the image"},
		{``, []string{"--health-on-failure", "kill"}, `--health-on-failure kill: must be restart, withdraw or default`},
	} {
		before := spec(t, `task { container { image: "nginx" } health { `+c.before+` } }`)
		if err := update(t, c.args...).Apply(proto.CloneOf(before)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %s", c.args, err, c.want)
		}
	}
}

func TestHealthCheckProbeDescription(t *testing.T) {
	for want, check := range map[string]*warrenv1.HealthCheck{
		"the HEALTHCHECK of the image, if it has one":                   {Retries: 3},
		"TCP on port 5432":                                              {Probe: &warrenv1.HealthCheck_Tcp{Tcp: &warrenv1.TcpProbe{Port: 5432}}},
		"gRPC on port 9, service shop.Orders, TLS with any certificate": {Probe: &warrenv1.HealthCheck_Grpc{Grpc: &warrenv1.GrpcProbe{Port: 9, Service: "shop.Orders", Tls: true}}},
		"HTTP GET / on port 80":                                         {Probe: &warrenv1.HealthCheck_Http{Http: &warrenv1.HttpProbe{Port: 80}}},
		"HTTP HEAD /x on port 443, TLS":                                 {Probe: &warrenv1.HealthCheck_Http{Http: &warrenv1.HttpProbe{Port: 443, Path: "/x", Method: "HEAD", Tls: true}}},
		"shell command: curl -f localhost || exit 1":                    {Probe: &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"curl -f localhost || exit 1"}, Shell: true}}},
		`command: pg_isready -U "a b"`:                                  {Probe: &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"pg_isready", "-U", "a b"}}}},
	} {
		if got := formatProbe(check); got != want {
			t.Errorf("it says %q, want %q", got, want)
		}
	}
}
