package specs

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCheckServiceBackup(t *testing.T) {
	const commands = `backup {command: "dump" restore_command: "load" `
	for text, want := range map[string]string{
		commands + `command_mounts: "/db/" file_mounts: "/bind"}`: "",
		commands + `}`: "backup.command_mounts",
		commands + `command_mounts: ["/bind", "/sub"]}`:     "backup.command_mounts[1]",
		commands + `command_mounts: "/db"} global_job {}`:   "backup.command",
		`backup {command: "dump" command_mounts: "/db"}`:    "backup.restore_command",
		`backup {restore_command: "load"}`:                  "backup.command",
		`backup {file_mounts: "/missing"}`:                  "backup.file_mounts[0]",
		`backup {file_mounts: "/db" skipped_mounts: "/db"}`: "backup.skipped_mounts[0]",
	} {
		spec := &warrenv1.ServiceSpec{}
		if err := prototext.Unmarshal([]byte(text+` task {container {image: "db"
			mounts {type: MOUNT_TYPE_VOLUME source: "db" target: "/db"} mounts {type: MOUNT_TYPE_BIND source: "/srv" target: "/bind"}
			mounts {type: MOUNT_TYPE_VOLUME source: "db" target: "/sub" volume {subpath: "a"}}}}`), spec); err != nil {
			t.Fatal(err)
		}
		var fields []string
		for _, p := range Check(spec) {
			fields = append(fields, p.Field)
		}
		if got := strings.Join(fields, " "); got != want {
			t.Errorf("%s: got problems in %q, want %q", text, got, want)
		}
	}
}
