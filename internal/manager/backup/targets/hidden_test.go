package targets

import (
	"io/fs"
	"strings"
	"testing"
)

func TestBackupErrorExplainsFolderHiddenBySystemd(t *testing.T) {
	for path, hides := range map[string]bool{"/root/backups": true, "/home": true, "/srv/home/backups": false, "/homes": false} {
		err := folder{path: path, manager: "m1"}.explain(&fs.PathError{Op: "open", Path: path, Err: fs.ErrPermission})
		if !IsFinal(err) || strings.Contains(err.Error(), "add the lines [Service]") == hides {
			t.Errorf("%s: got %v", path, err)
		}
	}
}
