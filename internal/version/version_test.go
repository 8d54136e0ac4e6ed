package version

import (
	"runtime/debug"
	"testing"
)

func TestVersionFromGoBuildInfo(t *testing.T) {
	vcs := []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.revision", Value: "1f2e3d4c5b6a79880000"}, {Key: "vcs.time", Value: "2026-11-02T10:30:00Z"}}
	for _, c := range []struct {
		name, module          string
		settings              []debug.BuildSetting
		version, commit, date string
	}{
		{"installed release", "v1.4.2", nil, "v1.4.2", "", ""},
		{"installed commit", "v0.0.0-20261102103000-1f2e3d4c5b6a", nil, "v1.5.0-dev.20261102103000", "1f2e3d4c5b6a", "2026-11-02T10:30:00Z"},
		{"installed commit after a release", "v1.4.3-0.20261102103000-1f2e3d4c5b6a", nil, "v1.5.0-dev.20261102103000", "1f2e3d4c5b6a", "2026-11-02T10:30:00Z"},
		{"built in a clone", "v1.4.2+dirty", vcs, "v1.4.2-dirty", "1f2e3d4c5b6a79880000", "2026-11-02T10:30:00Z"},
		{"test", "(devel)", nil, "v1.5.0-dev", "", ""},
		{"without modules", "", nil, "v1.5.0-dev", "", ""},
	} {
		version, commit, date := recorded(&debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings}, "1.5.0")
		if version != c.version || commit != c.commit || date != c.date {
			t.Errorf("%s: got version %q, commit %q, date %q", c.name, version, commit, date)
		}
	}
}
