package compose_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/specs"
)

func TestUpdateLabels(t *testing.T) {
	s := load(t, write(t, map[string]string{"compose.yaml": `
services:
  a: {image: app, deploy: {labels: {shepherd.enable: "true"}}}
  b: {image: app, deploy: {labels: [shepherd.autodeploy=true]}}
  c: {image: app, labels: {com.centurylinklabs.watchtower.enable: "true"}, x-warren: {auto-update-window: "* 2 * * *"}}
  d: {image: app, labels: {com.centurylinklabs.watchtower.enable: "true", com.centurylinklabs.watchtower.monitor-only: "true"}}
  e: {image: app, deploy: {labels: {diun.enable: "true"}}}
  f: {image: app, deploy: {labels: {shepherd.enable: "true", diun.enable: "true"}}}
  g: {image: app, deploy: {labels: {shepherd.enable: "false"}}, labels: {com.centurylinklabs.watchtower.enable: "false"}}
  h: {image: app, deploy: {labels: {shepherd.enable: "true"}}, x-warren: {auto-update: never}}
  i: {image: app:1.2.3, deploy: {labels: {shepherd.enable: "true"}}, x-warren: {auto-update: minor}}
  j: {image: app, deploy: {mode: replicated-job, labels: {shepherd.enable: "true"}}}
`}))
	var got []string
	for _, service := range s.Spec.GetServices() {
		level := strings.ToLower(strings.TrimPrefix(service.GetAutoUpdate().GetLevel().String(), "AUTO_UPDATE_LEVEL_"))
		got = append(got, strings.TrimSpace(strings.TrimPrefix(service.GetName(), "shop_")+" "+level+" "+service.GetAutoUpdate().GetWindow()))
	}
	if want := []string{
		"a tag", "b tag", "c tag * 2 * * *", "d unspecified", "e unspecified", "f tag", "g unspecified", "h never", "i minor", "j unspecified",
	}; !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	var notes []string
	for _, n := range s.Notes {
		text, _, _ := strings.Cut(n.Text, " when the tag")
		notes = append(notes, n.String()+": "+text)
	}
	if want := []string{
		"compose.yaml:3: service a: Warren installs the new image by itself",
		"compose.yaml:4: service b: Warren installs the new image by itself",
		"compose.yaml:5: service c: Warren installs the new image by itself",
		"compose.yaml:6: service d: `warrenctl image outdated` shows newer images, for which the label com.centurylinklabs.watchtower.monitor-only asks",
		"compose.yaml:7: service e: `warrenctl image outdated` shows newer images, for which the label diun.enable asks",
		"compose.yaml:8: service f: Warren installs the new image by itself",
	}; !slices.Equal(notes, want) {
		t.Errorf("got the notes\n%s\nwant\n%s", strings.Join(notes, "\n"), strings.Join(want, "\n"))
	}
}

func TestImageWithDigestGetsNoAutomaticUpdates(t *testing.T) {
	digest := "@sha256:" + strings.Repeat("a", 64)
	s := load(t, write(t, map[string]string{"compose.yaml": strings.ReplaceAll(`
services:
  a: {image: "app:8@", labels: {com.centurylinklabs.watchtower.enable: "true"}, x-warren: {auto-update-window: "* 2 * * *"}}
  b: {image: "app@", deploy: {labels: {shepherd.enable: "true"}}}
  c: {image: "app:8@", x-warren: {auto-update: tag, auto-update-min-age: 3d}}
`, "@", digest)}))
	for i, service := range s.Spec.GetServices() {
		if specs.AutoUpdates(service) != 0 || len(s.Notes) != 3 || !strings.Contains(s.Notes[i].Text, "its image has a digest") {
			t.Errorf("%v has the notes %v", service, s.Notes)
		}
	}
}
