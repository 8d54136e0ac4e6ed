package compose_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
)

func TestBuildsOfComposeFile(t *testing.T) {
	o := write(t, map[string]string{"compose.yaml": `services:
  web:
    build:
      context: web
      args: [VERSION, EMPTY, FIXED=1]
      additional_contexts: {base: service:zbase, docs: ./docs}
      secrets: [token, {source: key, target: other}]
    secrets: [password]
  worker:
    build:
      context: web
      args: [VERSION, EMPTY, FIXED=1]
      additional_contexts: {base: service:zbase, docs: ./docs}
      secrets: [token, {source: key, target: other}]
    image: worker:2
    platform: linux/arm64
  zbase:
    build: {context: "https://example.com/base.git", dockerfile: base/Dockerfile}
    image: acme/base
  plain:
    image: nginx
secrets:
  token: {environment: TOKEN}
  key: {file: key.txt}
  password: {file: key.txt}
`, "key.txt": "secret"})
	o.Env, o.Build = []string{"VERSION=7"}, true
	stack := load(t, o)
	var got []string
	for _, b := range stack.Builds {
		got = append(got, b.Image)
	}
	if want := "acme/base, shop/web, worker:2"; strings.Join(got, ", ") != want {
		t.Fatalf("got the images %s, want %s", got, want)
	}
	web := stack.Builds[1]
	if web.Line != 3 || web.Config.Context != filepath.Join(o.Dir, "web") || web.Config.Dockerfile != filepath.Join(o.Dir, "web", "Dockerfile") {
		t.Errorf("got line %d, context %s and file %s", web.Line, web.Config.Context, web.Config.Dockerfile)
	}
	if a := web.Config.Args; *a["VERSION"] != "7" || a["EMPTY"] != nil || *a["FIXED"] != "1" {
		t.Errorf("got the arguments %v", a)
	}
	if got := fmt.Sprint(web.Config.AdditionalContexts); got != "map[base:docker-image://acme/base docs:"+filepath.Join(o.Dir, "docs")+"]" {
		t.Errorf("got the contexts %s", got)
	}
	if got, want := strings.Join(web.Secrets, " "), "id=token,env=TOKEN id=other,src="+filepath.Join(o.Dir, "key.txt"); got != want {
		t.Errorf("got the secrets %s, want %s", got, want)
	}
	if stack.Builds[2].Platform != "linux/arm64" || stack.Builds[0].Config.Dockerfile != "base/Dockerfile" {
		t.Errorf("got %+v", stack.Builds)
	}
	images := map[string]string{}
	for _, service := range stack.Spec.GetServices() {
		images[service.GetName()] = service.GetTask().GetContainer().GetImage()
	}
	if got := fmt.Sprint(images); got != "map[shop_plain:nginx shop_web:shop/web shop_worker:worker:2 shop_zbase:acme/base]" {
		t.Errorf("got the images %s", got)
	}
	if len(stack.Spec.GetSecrets()) != 1 {
		t.Errorf("the cluster would receive the secrets of the builds: %v", stack.Spec.GetSecrets())
	}
	for _, note := range stack.Notes {
		t.Errorf("unexpected note: %s: %s", note.Position, note.Text)
	}
}

func TestBuildMistakes(t *testing.T) {
	for content, want := range map[string]string{
		"services:\n  a: {build: a, image: x}\n  b: {build: b, image: x}\n":                                                                                           "compose.yaml:3: service b: the service in line 2 builds the same image x in another way",
		"services:\n  a:\n    build: {context: a, additional_contexts: {b: \"service:b\"}}\n  b:\n    image: b\n":                                                     "compose.yaml:3: service a: the file has no service b with the key build",
		"services:\n  a:\n    build: {context: a, additional_contexts: {b: \"service:b\"}}\n  b:\n    build: {context: b, additional_contexts: {a: \"service:a\"}}\n": "compose.yaml:3: the image shop/a needs itself",
		"services:\n  a:\n    build:\n      context: a\n      secrets: [s]\nsecrets: {s: {external: true}}\n":                                                         "compose.yaml:5: service a: a build can use only secrets with the key file or environment, not s",
	} {
		o := write(t, map[string]string{"compose.yaml": content})
		o.Build = true
		_, err := compose.Load(t.Context(), o)
		if problems, ok := errors.AsType[*compose.Problems](err); !ok || len(problems.List) != 1 || !strings.HasPrefix(problems.Error(), want) {
			t.Errorf("%s\ngot %v, want %s", content, err, want)
		}
	}
}
