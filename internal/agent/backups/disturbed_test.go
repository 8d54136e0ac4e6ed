package backups

import (
	"os"
	"os/signal"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/test/restictest"
)

// writeWhenOpened creates a file, and changes it while the next program waits to open it.
func writeWhenOpened(t *testing.T, path string) {
	file, err := os.Create(path)
	must(t, err)
	opened, stop := signal.NotifyContext(t.Context(), unix.SIGIO)
	_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	must(t, err)
	go func() {
		defer file.Close()
		defer stop()
		<-opened.Done()
		<-time.After(20 * time.Millisecond) // the clock of files has steps
		file.WriteString("late")
	}()
}

func TestWriteDuringPause(t *testing.T) {
	restictest.Systemd(t)
	host := newNode(t, t.TempDir())
	host.shell("mkdir disk; truncate -s 64M image; mkfs.ext4 -q image; mount -o loop image disk")
	t.Cleanup(func() { unix.Unmount(host.dir+"/disk", unix.MNT_DETACH) })
	n := newNode(t, host.dir+"/disk")
	n.repository = restictest.NewRepository(t)
	l := n.begin(methodAny, "", "")
	l.steps(stepPrepare, stepFreeze)
	writeWhenOpened(t, n.data+"/table")
	l.expectFailure(`"./table" has changed during the pause`, false, stepCapture)

	n.shell("mkdir srv")
	l = n.begin(methodAny, n.dir+"/srv", "")
	l.steps(stepPrepare, stepFreeze)
	writeWhenOpened(t, n.dir+"/srv/table")
	if r := l.steps(stepCapture, stepUpload); !strings.Contains(r.GetWarning(), "has changed during the pause") {
		t.Errorf("got %v for a folder of the node, want a warning", r)
	}
}
