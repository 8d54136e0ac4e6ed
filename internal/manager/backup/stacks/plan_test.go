package stacks

import (
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestPlanWarnsOfMariaDBWithoutDump(t *testing.T) {
	service := func(name, image string, b *warrenv1.ServiceBackup) *warrenv1.ServiceSpec {
		data := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}
		container := &warrenv1.ContainerSpec{Image: image, Mounts: []*warrenv1.Mount{data}}
		return &warrenv1.ServiceSpec{Name: name, Backup: b, Task: &warrenv1.TaskSpec{Container: container}}
	}
	got := unsafeRecoveries(&warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{
		service("files", "registry.example:5000/mariadb:11", nil),
		service("dump", "mariadb", &warrenv1.ServiceBackup{Command: []string{"mariadb-dump"}}),
		service("unsaved", "mariadb", &warrenv1.ServiceBackup{SkippedMounts: []string{"/data"}}),
		service("other", "postgres", nil),
	}})
	if len(got) != 1 || !strings.HasPrefix(got[0], "files: ") {
		t.Errorf("got %q, want one warning about the service files", got)
	}
}
