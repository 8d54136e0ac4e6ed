package sets

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestKeepingFewerBackupsFreesFullDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it mounts a small disk")
	}
	disk := t.TempDir()
	must(0, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=4m"))
	t.Cleanup(func() { must(0, unix.Unmount(disk, unix.MNT_DETACH)) })
	f := newFixture(t, "a", keepingAll(schedule("x", disk)))
	f.save(time.Now(), strings.Repeat("a", 1950<<10))
	f.save(time.Now(), strings.Repeat("b", 1950<<10))
	for _, spec := range []*warrenv1.ScheduleSpec{f.spec, schedule("x", disk)} {
		w := must(f.Begin(t.Context(), spec))
		_, err := w.PutContent(t.Context(), []byte("small"))
		wantError(t, err, "too little space is left")
		w.Close()
	}
	f.save(time.Now(), "small")
}
