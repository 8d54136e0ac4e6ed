package compose_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
)

func TestFoldersHaveThePathsOfTheFiles(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("HOME", "/home/me")
	for name, content := range map[string]string{
		"sub/more.yaml": "services: {db: {image: db, volumes: [./data:/data]}}",
		"site/page":     "",
		"app.conf":      "",
		"compose.yaml": `include: [sub/more.yaml]
services:
  web:
    image: web
    volumes:
      - ./data/:/a
      - ${PWD}/app.conf:/b:ro
      - ~/media:/c
      - $HOME/books:/d
      - ../shared:/e
      - ` + dir + `/site:/f
      - /srv/x/:/g
      - /srv/{{.Node.ID}}:/h
      - {type: bind, source: ./must, target: /i, bind: {create_host_path: false}}
      - {type: bind, source: ., target: /j, bind: {propagation: rprivate}}
`,
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := load(t, compose.Options{Name: "shop", Dir: dir, Env: []string{"PWD=" + dir, "HOME=/home/me"}})
	var got []string
	for _, f := range s.Spec.GetFolders() {
		got = append(got, strings.TrimPrefix(fmt.Sprint(f.GetPath(), " ", f.GetExists(), f.GetFile(), f.GetMustExist()), dir))
	}
	want := []string{
		"./sub/data false false false", "./data false false false", "./app.conf true true false", "~/media false false false",
		"~/books false false false", "../shared false false false", "/site true false true", "/srv/x false false false",
		"./must false false true", ". true false false",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
	for text, valid := range map[string]bool{"send": true, "data=send": true, "/srv/x=node": true, "/srv/x=send": false, "./data": false, "=node": false} {
		if err := s.Choose(text); (err == nil) != valid {
			t.Errorf("--folder %s: %v", text, err)
		}
	}
}

// An absolute source that counts as relative would send files of this computer, wherever it is written.
func TestAbsoluteSourcesStayAbsolute(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{
		"base.yaml":  "services: {base: {image: web, volumes: [/srv/extends:/a]}}",
		"more.yaml":  "services: {db: {image: db, volumes: ['${INNER}:/a']}}",
		"more.env":   "INNER=/srv/include",
		"later.yaml": "services: {list: {volumes: !override [/srv/override:/a]}}",
		"compose.yaml": `include: [{path: more.yaml, env_file: more.env}]
x-mount: &mount {type: bind, source: /srv/anchor, target: /b}
x-common: &common {image: web, volumes: &list [/srv/merge:/a, *mount, "${UNSET:-/srv/default}/x:/c", {<<: *mount, target: /d}]}
services:
  merged: {<<: *common}
  list: {image: web, volumes: *list}
  extended: {extends: {file: base.yaml, service: base}}
`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for _, f := range load(t, compose.Options{Name: "shop", Dir: dir, Files: []string{"compose.yaml", "later.yaml"}}).Spec.GetFolders() {
		got = append(got, f.GetPath())
	}
	want := []string{"/srv/anchor", "/srv/default/x", "/srv/extends", "/srv/include", "/srv/merge", "/srv/override"}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestTooManySources(t *testing.T) {
	text := []byte("services:\n")
	for i := range 1100 {
		if i%250 == 0 {
			text = fmt.Appendf(text, "  s%d:\n    image: web\n    volumes:\n", i)
		}
		text = fmt.Appendf(text, "      - ./%d:/%[1]d\n", i)
	}
	_, err := compose.Load(t.Context(), compose.Options{Name: "shop", Dir: t.TempDir(), Files: []string{"-"}, Stdin: bytes.NewReader(text)})
	if err == nil || !strings.Contains(err.Error(), "limited to 1,000 sources") || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want only the limit", err)
	}
}
