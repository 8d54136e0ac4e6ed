package proxy

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestClientsCannotSetForwardedHeaders(t *testing.T) {
	in := newIngress(t)
	in.serve(t, "open", describeRequest, &warrenv1.Route{Host: "open.test"},
		&warrenv1.Route{Host: "own.test", RequestHeaders: map[string]string{"X-Forwarded-Scheme": "route"}})
	in.serve(t, "app", describeRequest, &warrenv1.Route{Host: "app.test", ForwardAuth: authAt("/verify", "X-Forwarded-Role")})
	in.serve(t, "auth", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-Forwarded-Role", "auth") })
	var sent []string
	for name := range strings.FieldsSeq("Uri Method Scheme Tls-Client-Cert Port Prefix Role User Email") {
		sent = append(sent, "X-Forwarded-"+name, "client")
	}
	for _, c := range []struct {
		trusted    []string
		host, want string // the headers besides For, Host and Proto
	}{
		{nil, "open.test", ""},
		{nil, "own.test", "Scheme=route"},
		{nil, "app.test", "Role=auth"},
		{[]string{"127.0.0.1"}, "open.test", "Email=client User=client"},
		{[]string{"127.0.0.1"}, "app.test", "Role=auth"},
	} {
		in.Apply(&warrenv1.IngressUpdate{Settings: &warrenv1.IngressSettings{TrustedProxies: c.trusted}})
		var got []string
		for name, values := range in.fetch(t, http.MethodGet, c.host+"/", nil, sent...).task(t).Header {
			if rest, is := strings.CutPrefix(name, "X-Forwarded-"); is && rest != "For" && rest != "Host" && rest != "Proto" {
				got = append(got, rest+"="+strings.Join(values, ","))
			}
		}
		if slices.Sort(got); strings.Join(got, " ") != c.want {
			t.Errorf("%s behind %v: the task received %v, want %s", c.host, c.trusted, got, c.want)
		}
	}
}
