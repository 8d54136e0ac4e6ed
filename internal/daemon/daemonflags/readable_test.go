package daemonflags_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/cuemby/warren/internal/daemon/daemonflags"
)

func TestUnreadableConfigFileMessage(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can switch to another user")
	}
	dir := t.TempDir()
	if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil {
		t.Fatal(err)
	}
	path, closed := filepath.Join(dir, "config.yaml"), filepath.Join(dir, "closed")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(closed, 0o700); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		path: "open " + path + ": permission denied: user nobody has no permission to read the file: use root, or a member of the group warren after running \"chgrp warren " + path +
			" && chmod 640 " + path + `"`,
		filepath.Join(closed, "a", "token"): "user nobody cannot enter the folder " + closed + ": move the file to another folder, such as /etc/warren",
	} {
		err := asNobody(func() error {
			_, err := daemonflags.ReadFile(path)
			return err
		})
		if !errors.Is(err, fs.ErrPermission) || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestSwitchToMissingUserIsIgnored(t *testing.T) {
	if err := daemonflags.As("no such user"); err != nil {
		t.Error(err)
	}
}

// asNobody calls the function f on a thread that runs as the user nobody. The thread ends
// afterwards, so no other code runs as nobody.
func asNobody(f func() error) error {
	const nobody = 65534
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESGID, nobody, nobody, nobody); errno != 0 {
			result <- errno
			return
		}
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, nobody, nobody, nobody); errno != 0 {
			result <- errno
			return
		}
		result <- f()
	}()
	return <-result
}
