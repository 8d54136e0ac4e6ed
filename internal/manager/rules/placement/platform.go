package placement

import (
	"cmp"
	"slices"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// platform is an operating system and a processor, with the names that Go uses. variant is the
// version of the processor's architecture, such as v7, or empty if it does not matter.
type platform struct{ os, arch, variant string }

// parsePlatform parses OS/ARCH or OS/ARCH/VARIANT.
func parsePlatform(s string) (p platform, ok bool) {
	os, rest, _ := strings.Cut(s, "/")
	arch, variant, _ := strings.Cut(rest, "/")
	return platform{goName(os), goName(arch), variant}, os != "" && arch != ""
}

func platformOf(n *warrenv1.Node) platform {
	f := n.GetFacts()
	return platform{goName(f.GetOs()), goName(f.GetArch()), f.GetVariant()}
}

// oldest contains the variant that is assumed for each architecture if an image or a node does not
// name a variant.
var oldest = map[string]string{"amd64": "v1", "arm": "v7", "arm64": "v8"}

// runsOn reports whether a node of platform n can run programs for p. These are the rules of
// containerd, which selects the part of an image that a node pulls (platformVector in compare.go of
// github.com/containerd/platforms).
func (p platform) runsOn(n platform) bool {
	switch {
	case p.os != n.os:
		return false
	case p.arch == n.arch:
		return cmp.Or(p.variant, oldest[p.arch]) <= cmp.Or(n.variant, oldest[n.arch])
	}
	return n.arch == "amd64" && p.arch == "386" || n.arch == "arm64" && p.arch == "arm"
}

// ForImage returns r with the additional rule that nodes must be able to run an image that exists
// only for these platforms. Each platform is written as OS/ARCH or OS/ARCH/VARIANT. An empty list
// means that the platforms are not known. unknown/unknown is not a platform: build tools store an
// image's attestations under this name.
func (r *Rules) ForImage(platforms []string) *Rules {
	if len(platforms) == 0 || len(r.platforms) > 0 {
		return r
	}
	of := *r
	of.image = nil
	for _, s := range platforms {
		if p, ok := parsePlatform(s); ok && p.os != "unknown" {
			of.image = append(of.image, p)
		}
	}
	return &of
}

// OnPlatform reports whether n has an allowed platform, and can run the image. If the placement
// names platforms, the platforms of the image are ignored: a node can emulate another processor,
// and the platform in an image's configuration can be wrong.
func (r *Rules) OnPlatform(n *warrenv1.Node) bool {
	if len(r.platforms)+len(r.image) == 0 {
		return true
	}
	has := platformOf(n)
	if len(r.platforms) > 0 {
		return slices.ContainsFunc(r.platforms, func(p platform) bool { return p.os == has.os && p.arch == has.arch })
	}
	return slices.ContainsFunc(r.image, func(p platform) bool { return p.runsOn(has) })
}
