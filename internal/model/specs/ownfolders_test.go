package specs

import (
	"strings"
	"testing"
)

func TestMountOfOwnFoldersRefused(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]string{
		"/run/warren/manager.sock": "warrenctl user create", "/var/run/warren/": "warrenctl user create",
		"/run/containerd/containerd.sock": "install Docker", "/var/lib/containerd": "install Docker",
		"/var/lib/warren/manager": "/var/lib/warren/agent/logs", "/srv/../etc/warren": "keys",
		"/": "", "/run": "", "/var/lib": "", "/var/run/docker.sock": "", "/etc/warrens": "", "/run/containers": "",
		"/var/lib/warren/agent/logs": "", "/var/lib/warren/agent/volumes/named": "",
	} {
		if got := ownFolder(source); got == "" != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q in it", source, got, want)
		}
	}
}
