package specs_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFindSlotThatUsesVolume(t *testing.T) {
	for _, c := range []struct {
		source, service, name string
		slot                  uint32
		uses                  bool
	}{
		{"data", "db", "data", 0, true},
		{"data", "db", "data-1", 0, false},
		{"{{.Service.Name}}-data", "db", "db-data", 0, true},
		{"{{.Service.Name}}-data", "db", "web-data", 0, false},
		{"data-{{.Task.Slot}}", "db", "data-12", 12, true},
		{"data-{{.Task.Slot}}", "db", "data-012", 0, false},
		{"data-{{.Task.Slot}}", "db", "data-", 0, false},
		{"{{.Service.Name}}-{{.Task.Slot}}-0", "db2", "db2-3-0", 3, true},
		{"{{.Task.Slot}}x{{.Task.Slot}}", "db", "4x4", 4, true},
		{"{{.Task.Slot}}x{{.Task.Slot}}", "db", "4x5", 0, false},
		{"", "db", "", 0, false},
	} {
		m := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: c.source}
		if slot, uses := specs.UsesVolume(m, c.service, c.name); slot != c.slot || uses != c.uses {
			t.Errorf("%s in service %s uses %s: slot %d, %v", c.source, c.service, c.name, slot, uses)
		}
	}
}

func TestWarningAboutSeparateVolumeCopies(t *testing.T) {
	for spec, want := range map[string]string{
		`replicated { replicas: 1 } ` + volume("data", ""):                "",
		`replicated { replicas: 2 } ` + volume("data", ""):                "use the name data-{{.Task.Slot}}",
		`replicated { replicas: 2 } ` + volume("data-{{.Task.Slot}}", ""): "",
		`replicated { replicas: 2 } ` + volume("data", nfs):               "",
		`replicated { replicas: 2 } ` + volume("", ""):                    "",
		`global { } ` + volume("data", ""):                                "does not synchronize the copies",
	} {
		if got := specs.SeparateCopies(parse(t, spec)); want == "" && got != "" || !strings.Contains(got, want) {
			t.Errorf("%s: %q", spec, got)
		}
	}
}

func TestVolumeOptionsShownWithoutPassword(t *testing.T) {
	options := map[string]string{"type": "cifs", "device": "//server/share", "o": "username=u,password=marker,pass=mar,,ker,pass2=marker,uid=7"}
	if got := specs.VolumeOptions(options); got != "type=cifs,device=//server/share,o=username=u,password=…,pass=…,pass2=…,uid=7" {
		t.Errorf("got %s", got)
	}
}
