package placement

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/platforms"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func onPlatform(s string) *warrenv1.Node {
	parts := append(strings.Split(s, "/"), "")
	return &warrenv1.Node{Facts: &warrenv1.NodeFacts{Os: parts[0], Arch: parts[1], Variant: parts[2]}}
}

// A node's agent uses containerd's library to find the part of an image that the node can run. The
// rules of the managers must give the same result.
func TestImagePlatformRulesMatchContainerd(t *testing.T) {
	nodes := []string{"linux/amd64", "linux/arm64/v8", "linux/arm/v5", "linux/arm/v6", "linux/arm/v7", "linux/386", "linux/riscv64", "linux/s390x"}
	images := append(slices.Clone(nodes), "linux/arm64", "linux/arm", "linux/arm/v8", "linux/arm64/v9", "linux/amd64/v3", "linux/ppc64le", "windows/amd64")
	for _, node := range nodes {
		matcher := platforms.Only(platforms.MustParse(node))
		for _, image := range images {
			parts := append(strings.Split(image, "/"), "")
			want := matcher.Match(platforms.Normalize(imagespec.Platform{OS: parts[0], Architecture: parts[1], Variant: parts[2]}))
			if got := (&Rules{}).ForImage([]string{image}).OnPlatform(onPlatform(node)); got != want {
				t.Errorf("image for %s on %s: got %v, want %v", image, node, got, want)
			}
		}
	}
}

func TestNodeAllowedByImagePlatforms(t *testing.T) {
	for name, c := range map[string]struct {
		placement *warrenv1.Placement
		image     []string
		want      bool
	}{
		"not known":                  {nil, nil, true},
		"one of several":             {nil, []string{"linux/arm64", "linux/amd64"}, true},
		"another":                    {nil, []string{"linux/arm64"}, false},
		"attestations only":          {nil, []string{"unknown/unknown"}, true},
		"platform chosen by a user":  {&warrenv1.Placement{Platforms: []string{"linux/amd64"}}, []string{"linux/arm64"}, true},
		"node without this platform": {&warrenv1.Placement{Platforms: []string{"linux/arm64"}}, []string{"linux/amd64"}, false},
	} {
		rules, err := Compile(c.placement)
		if err != nil {
			t.Fatal(err)
		}
		if got := rules.ForImage(c.image).Admits(node()); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
