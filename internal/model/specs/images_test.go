package specs

import "testing"

func TestFullNameOfTaggedImage(t *testing.T) {
	const digest = "sha256:0000000000000000000000000000000000000000000000000000000000000000"
	for image, want := range map[string][2]string{
		"nginx":                             {"docker.io/library/nginx:latest", "docker.io/library/nginx"},
		"team/shop:4":                       {"docker.io/team/shop:4", "docker.io/team/shop"},
		"registry.example:5000/shop":        {"registry.example:5000/shop:latest", "registry.example:5000/shop"},
		"shop:4@" + digest:                  {"docker.io/library/shop:4", "docker.io/library/shop"},
		"shop@" + digest:                    {"", "docker.io/library/shop"},
		"Shop":                              {"", ""},
		"registry.example:5000/a/b/c:x_Y.1": {"registry.example:5000/a/b/c:x_Y.1", "registry.example:5000/a/b/c"},
	} {
		if got := [2]string{TaggedImage(image), ImageRepository(image)}; got != want {
			t.Errorf("%s: got %q, want %q", image, got, want)
		}
	}
	for image, want := range map[string]string{
		"nginx": "nginx:latest@sha256:1", "shop:4": "shop:4@sha256:1", "localhost:5000/shop": "localhost:5000/shop:latest@sha256:1",
	} {
		if got := WithDigest(image, "sha256:1"); got != want {
			t.Errorf("%s: got %s, want %s", image, got, want)
		}
	}
}
