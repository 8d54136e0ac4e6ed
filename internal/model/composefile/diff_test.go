package composefile

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func deployOf(image string, version uint64, env ...string) *warrenv1.StackSpec {
	service := func(name, image string, env []string) *warrenv1.ServiceSpec {
		return &warrenv1.ServiceSpec{Name: name, Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: image, Env: env}}}
	}
	files := &warrenv1.SecretSpec{Kind: specs.FilesKind, Labels: map[string]string{specs.FilesPathLabel: "./nginx.conf"}}
	return &warrenv1.StackSpec{
		Services: []*warrenv1.ServiceSpec{service("shop_db", "db:1", nil), service("shop_web", image, env)},
		Secrets:  []*warrenv1.StackSecret{{Spec: files, Version: version, SizeBytes: new(100 * version)}},
	}
}

func TestDiffShowsChangedLinesBelowTheirKeys(t *testing.T) {
	before, after := deployOf("shop:1.8", 1, "A=x"), deployOf("shop:1.9", 2, "A=x")
	want := []string{
		"  services:", "    web:", "-     image: shop:1.8", "+     image: shop:1.9",
		"  x-files:", "-   ./nginx.conf: 100B, version 1", "+   ./nginx.conf: 200B, version 2",
	}
	if got, err := Diff("shop", before, after); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	if got := Summary("shop", before, after); got != "web shop:1.8 → shop:1.9, ./nginx.conf changed" {
		t.Errorf("the summary is %q", got)
	}
}

func TestSummaryOfRestart(t *testing.T) {
	for env, want := range map[string]string{"A=x": "web started again", "A=y": "web has other settings"} {
		after := deployOf("shop:1", 1, env)
		after.Services[1].Task.Force++
		if got := Summary("shop", deployOf("shop:1", 1, "A=x"), after); got != want {
			t.Errorf("with %s: got %q, want %q", env, got, want)
		}
	}
}

func TestDiffIsEmptyOnlyForEqualFiles(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func() (*warrenv1.StackSpec, string) {
			spec := deployOf("a", 1)
			spec.Services[1].Task.Container.Args = rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c\nd"}), 0, 4).Draw(t, "args")
			file, _ := Export("shop", spec)
			return spec, string(file)
		}
		before, old := draw()
		after, next := draw()
		if got, err := Diff("shop", before, after); err != nil || (len(got) == 0) != (old == next) {
			t.Fatalf("got %q, %v for\n%s\n%s", got, err, old, next)
		}
	})
}
