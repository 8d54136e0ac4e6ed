package runtime

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/agent/volumes"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

func TestContainersCannotSeeHiddenFolders(t *testing.T) {
	l := containerdlab.Start(t)
	node := t.TempDir()
	for _, file := range []string{"run/own/socket", "lib/own/key", "lib/own/logs/web", "etc/motd"} {
		if err := os.MkdirAll(filepath.Join(node, filepath.Dir(file)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(node, file), []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("../run/own", filepath.Join(node, "etc/link")); err != nil {
		t.Fatal(err)
	}
	options := testOptions(t, l)
	// As on a node, the volumes of tasks are mounted in a hidden folder.
	options.Volumes.MountDir = filepath.Join(node, "run/own/volumes")
	t.Cleanup(func() {
		if err := volumes.UnmountAll(options.Volumes.MountDir); err != nil {
			t.Error(err)
		}
	})
	options.Hidden = []string{filepath.Join(node, "run/own"), filepath.Join(node, "lib/own"), filepath.Join(node, "missing")}
	options.Shown = []string{filepath.Join(node, "lib/own/logs")}
	b := openBench(t, options)
	image, err := b.Pull(t.Context(), l.Registry+"/test:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	b.image = image

	c := b.container("monitor", "sleep")
	mount := func(source, target string) {
		c.Spec.Container.Mounts = append(c.Spec.Container.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: filepath.Join(node, source), Target: target, ReadOnly: target != "/host"})
	}
	mount("", "/host")
	mount("", "/read-only")
	mount("run", "/var/run")
	mount("lib/own", "/own")
	mount("lib/own/logs", "/logs")
	mount("etc/link", "/link")
	mount("run/own/socket", "/socket")
	volume := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "all", Options: map[string]string{"type": "none", "device": node, "o": "bind"}}}
	c.Volumes = map[string]*warrenv1.Volume{"all": volume}
	c.Spec.Container.Mounts = append(c.Spec.Container.Mounts, &warrenv1.Mount{
		Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "all", Target: "/volume", Volume: &warrenv1.VolumeMount{NoCopy: true, Options: volume.GetSpec().GetOptions()},
	})
	if c.VolumeDirs, err = b.OpenVolumes(t.Context(), c, func(string) {}); err != nil {
		t.Fatal(err)
	}
	process, err := b.Create(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/host/etc/motd": "etc/motd", "/host/run/own/socket": "", "/host/lib/own/key": "", "/host/lib/own/logs/web": "lib/own/logs/web",
		"/host/etc/link/socket": "", "/read-only/run/own/socket": "", "/read-only/lib/own/logs/web": "lib/own/logs/web",
		"/var/run/own/socket": "", "/own/key": "", "/own/logs/web": "lib/own/logs/web", "/logs/web": "lib/own/logs/web",
		"/link/socket": "", "/socket": "", "/volume/etc/motd": "etc/motd", "/volume/run/own/socket": "", "/volume/lib/own/key": "",
	} {
		content, err := os.ReadFile(fmt.Sprintf("/proc/%d/root%s", process.Pid, path))
		if string(content) != want || err != nil && want != "" {
			t.Errorf("%s contains %q, %v; want %q", path, content, err, want)
		}
	}
	if entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/root/host/run/own", process.Pid)); len(entries) > 0 || err != nil {
		t.Errorf("the hidden folder contains %v, %v", entries, err)
	}
	// The folders are hidden from the container only.
	if content, err := os.ReadFile(filepath.Join(node, "run/own/socket")); string(content) != "run/own/socket" {
		t.Errorf("on the node: %q, %v", content, err)
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil || strings.Contains(string(mounts), hiddenSource) {
		t.Errorf("%s is mounted on the node, or %v", hiddenSource, err)
	}
}
