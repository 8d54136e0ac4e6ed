package archive

import (
	"bytes"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/test/released"
)

// TestExtractVolumeBackupsOfReleasedVersion restores a volume with a file, a hard link and a symbolic
// link.
func TestExtractVolumeBackupsOfReleasedVersion(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners or mounts a file system")
	}
	byCommand, bySchedule, passphrase := released.Fourth.VolumeBackups(t)
	want := []string{
		". 40755 0:0 2026-12-28T08:11:51.777134968Z dev 0",
		"a 100644 0:0 2026-12-28T08:11:51.771979635Z dev 0 links a 4 bytes f817a89f",
		"b 100644 0:0 2026-12-28T08:11:51.771979635Z dev 0 links a 4 bytes f817a89f",
		"c 120777 0:0 2026-12-28T08:11:51.777134968Z dev 0 -> a",
	}
	for name, file := range map[string][]byte{"command": byCommand, "schedule": bySchedule} {
		plain, err := backupfile.Open(bytes.NewReader(file), func() (string, error) { return passphrase, nil })
		must(t, err)
		dir := t.TempDir()
		_, err = Extract(t.Context(), dir, plain, false)
		must(t, err)
		if diff := cmp.Diff(want, describeTree(t, dir)); diff != "" {
			t.Errorf("the backup of the %s has other files (-want +got):\n%s", name, diff)
		}
	}
}
