package imagebuild

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cuemby/warren/internal/ctl/images/localimage"
	"github.com/cuemby/warren/internal/ctl/input/compose"
)

func TestBuildArguments(t *testing.T) {
	version := "7 b"
	full := &compose.Build{Image: "shop/web", Secrets: []string{"id=token,env=TOKEN"}, Config: &types.BuildConfig{
		Context: "/src", Dockerfile: "/src/web.Dockerfile", Args: types.MappingWithEquals{"VERSION": &version, "HTTP_PROXY": nil},
		SSH: types.SSHConfig{{ID: "default"}, {ID: "git", Path: "/key"}}, Labels: types.Labels{"a": "b"}, CacheFrom: []string{"cache:1"},
		NoCacheFilter: []string{"test"}, AdditionalContexts: types.Mapping{"docs": "/docs"}, Pull: true, ExtraHosts: types.HostsList{"db": {"10.0.0.1"}},
		Network: "host", Target: "final", ShmSize: 1 << 20, Tags: []string{"web:latest"}, Provenance: "false", Privileged: true,
		Ulimits: map[string]*types.UlimitsConfig{"nofile": {Soft: 1, Hard: 2}, "nproc": {Single: 3}},
	}}
	const common = "build --tag shop/web --tag web:latest --file /src/web.Dockerfile --build-arg HTTP_PROXY --build-arg VERSION=7 b --label a=b " +
		"--build-context docs=/docs --ssh default --ssh git=/key --secret id=token,env=TOKEN --cache-from cache:1 --add-host db:10.0.0.1 " +
		"--network host --target final --platform linux/arm64 --shm-size 1048576 --ulimit nofile=1:2 --ulimit nproc=3 --pull "
	inline := &compose.Build{Image: "a", Config: &types.BuildConfig{Context: "/src", Dockerfile: "Dockerfile", DockerfileInline: "FROM scratch"}}
	for _, c := range []struct {
		program  string
		image    *compose.Build
		platform string
		want     string
	}{
		{"docker", full, "linux/arm64", common + "--no-cache-filter test --provenance false --allow security.insecure /src"},
		{"podman", full, "linux/arm64", common + "--format docker --layers --cap-add all --no-cache /src"},
		{"docker", inline, "", "build --tag a --file - /src"},
		{"buildah", inline, "", "build --tag a --file - --format docker --layers /src"},
	} {
		b := &Builder{program: c.program}
		if got := strings.Join(b.arguments(c.image, c.image.Image, c.platform), " "); got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", c.program, got, c.want)
		}
	}
}

func TestFindBuilder(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	program := func(name, script string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil { //nolint:gosec // it must be executable
			t.Fatal(err)
		}
	}
	if _, err := Find(t.Context(), ""); !errors.Is(err, ErrNoBuilder) {
		t.Errorf("without any program: got %v", err)
	}
	program("docker", "echo Client: 28; echo Cannot connect. >&2; exit 1")
	if _, err := Find(t.Context(), ""); err == nil || err.Error() != "docker cannot build images: Cannot connect." {
		t.Errorf("with a stopped engine: got %v", err)
	}
	program("buildah", "")
	if b, err := Find(t.Context(), ""); err != nil || b.program != "buildah" || b.Store != localimage.Podman {
		t.Errorf("with buildah: got %v, %v", b, err)
	}
	program("docker", "echo Warren")
	if _, err := Find(t.Context(), "docker"); err == nil || !strings.Contains(err.Error(), "docker context use default") {
		t.Errorf("with a Warren cluster as engine: got %v", err)
	}
	program("docker", "echo Docker Engine - Community")
	if b, err := Find(t.Context(), ""); err != nil || b.program != "docker" || b.Store != localimage.Docker {
		t.Errorf("with an engine: got %v, %v", b, err)
	}
	if _, err := Find(t.Context(), "podman"); err == nil || !strings.Contains(err.Error(), "podman is missing") {
		t.Errorf("with a missing program: got %v", err)
	}
}
