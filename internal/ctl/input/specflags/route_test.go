package specflags

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestParseRoute(t *testing.T) {
	for _, c := range []struct{ given, want, problem string }{
		{given: "Shop.Example.COM.", want: "shop.example.com"},
		{given: "https://shop.example.com/", want: "shop.example.com"},
		{given: "xn--bcher-kva.example", want: "bücher.example"},
		{given: "*.Bücher.example/a/b/", want: "*.bücher.example/a/b"},
		{given: "xn--a.example", want: "xn--a.example"}, // no Unicode text has this form
		{given: "a.test/v1/*=8080,STRIP-PATH=true,sticky=false", want: "a.test/v1=8080,strip-path"},
		{given: "a.test/v1,strip-prefix", want: "a.test/v1,strip-path"},
		{given: `a.test,"header=x-robots-tag:none, ""x"""`, want: `a.test,"header=X-Robots-Tag:none, ""x"""`},
		{given: "a.test,allow=192.0.2.7/24,max-body=1024k,timeout=90s", want: "a.test,max-body=1MiB,timeout=1m30s,allow=192.0.2.0/24"},
		{given: "127.0.0.1", want: "127.0.0.1"},

		{given: "", problem: "the host name is missing"},
		{given: "/v1", problem: "the host name is missing"},
		{given: "a.test:8080", problem: "write a.test=8080"},
		{given: "a.test:8080/v1", problem: "write a.test/v1=8080"},
		{given: "a.test=8080/v1", problem: "write a.test/v1=8080"},
		{given: "a.test=web", problem: `"web" is not a port`},
		{given: "http://a.test", problem: "a.test,http"},
		{given: "tcp://a.test", problem: "publish a port"},
		{given: "a.*.test", problem: "*.example.com"},
		{given: "a b.test", problem: "not a host name"},
		{given: "a..test", problem: "not a host name"},
		{given: "[::1]", problem: "IPv6"},
		{given: "a.test/v?x", problem: "not the start of a path"},
		{given: "a.test,b.test", problem: "add another route"},
		{given: "a.test,stiky", problem: "did you mean sticky?"},
		{given: "a.test,auth", problem: "write auth=SECRET"},
		{given: "a.test,auth=a,auth=b", problem: "given twice"},
		{given: "a.test,header=A:1,header=a:2", problem: "given twice"},
		{given: "a.test,header=A B:1", problem: "NAME:VALUE"},
		{given: "a.test,allow=office", problem: "192.0.2.0/24"},
		{given: "a.test,http,both", problem: "contradicts"},
		{given: "a.test,http,internal-ca", problem: "no certificate"},
		{given: "a.test,strip-path", problem: "needs a path"},
		{given: "a.test,sticky=yes", problem: "true or false"},
		{given: `a.test,header="A:b"`, problem: "in quotes"},
		{given: "a.test\nb.test", problem: "several lines"},
	} {
		r, err := ParseRoute(c.given)
		switch {
		case c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem)):
			t.Errorf("%q: the error is %v, want %q", c.given, err, c.problem)
		case c.problem == "" && err != nil:
			t.Errorf("%q: %v", c.given, err)
		case c.problem == "" && formatRoute(r) != c.want:
			t.Errorf("%q is %q, want %q", c.given, formatRoute(r), c.want)
		}
	}
}

func TestUpdateRoutes(t *testing.T) {
	spec := &warrenv1.ServiceSpec{Routes: []*warrenv1.Route{{Host: "a.test"}, {Host: "a.test", Path: "/v1", Port: 80}}}
	change := func(c Change) error { return Lookup("route").change(spec, c) }
	if err := change(Change{Add: []string{"A.test/v1=81,sticky", "b.test"}, Remove: []string{"https://a.test/"}}); err != nil {
		t.Fatal(err)
	}
	want := &warrenv1.ServiceSpec{Routes: []*warrenv1.Route{{Host: "a.test", Path: "/v1", Port: 81, Sticky: true}, {Host: "b.test"}}}
	if !proto.Equal(spec, want) {
		t.Errorf("the routes are %v", spec.GetRoutes())
	}
	if err := change(Change{Remove: []string{"a.test"}}); err == nil || !strings.Contains(err.Error(), "its routes are a.test/v1, b.test") {
		t.Errorf("the error about a missing route is %v", err)
	}
}

func FuzzParseRoute(f *testing.F) {
	f.Add(`api.example.com/v1=8080,strip-path,"header=A:b, c",allow=::1`)
	f.Add("*.ß.test/*=1,timeout=1h,max-body=1g,response-header=X:")
	f.Fuzz(func(t *testing.T, text string) {
		r, err := ParseRoute(text)
		if err != nil {
			return
		}
		if again, err := ParseRoute(formatRoute(r)); err != nil || !proto.Equal(r, again) {
			t.Errorf("%q becomes %q, which is %v, %v", text, formatRoute(r), again, err)
		}
	})
}
