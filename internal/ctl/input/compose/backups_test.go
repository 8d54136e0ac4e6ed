package compose_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const withBackup = `volumes: {data: {x-warren: {backup: files}}, logs: {x-warren: {backup: files}}}
services:
  db:
    image: postgres
    volumes:
      - data:/uploads
      - ./data:/db
      - {type: volume, source: logs, target: /logs, x-warren: {backup: none}}
      - {type: bind, source: ./cache, target: /cache, x-warren: {backup: none}}
    x-warren: `

func TestComposeBackupKeys(t *testing.T) {
	want := &warrenv1.ServiceBackup{
		Command: []string{"dump", "010", "1.50"}, RestoreCommand: []string{"sh", "-c", "a | b"},
		CommandMounts: []string{"/db"}, FileMounts: []string{"/uploads"}, SkippedMounts: []string{"/logs", "/cache"},
	}
	file := []byte(withBackup + `{backup-command: [dump, 010, 1.50], restore-command: "sh -c 'a | b'", backup-volumes: ./data/}`)
	for range 2 { // the output of `stack config` means the same
		stack := load(t, write(t, map[string]string{"compose.yaml": string(file)}))
		if got := stack.Spec.GetServices()[0].GetBackup(); !proto.Equal(got, want) {
			t.Errorf("got %v from\n%s", got, file)
		}
		file, _ = stack.YAML()
	}
}

func TestComposeBackupMistakes(t *testing.T) {
	for keys, want := range map[string]string{
		`{backup-command: a, backup-volumes: [data]}`:                          "restore-command",
		`{backup-command: a, restore-command: b}`:                              "backup-volumes",
		`{backup-command: a, restore-command: b, backup-volumes: [/db]}`:       "does not mount /db",
		`{backup-command: a | gzip, restore-command: b, backup-volumes: data}`: "write sh -c",
		`{backup-command: {a: b}, restore-command: b, backup-volumes: data}`:   "list of texts",
	} {
		_, err := compose.Load(t.Context(), write(t, map[string]string{"compose.yaml": withBackup + keys}))
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "compose.yaml:10") {
			t.Errorf("%s: got %v, want %q", keys, err, want)
		}
	}
}
