package restictest

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Systemd replaces systemd-run and systemctl during a test, which it skips without root. The replacement
// runs the real restic with the unit's root, mounts, environment and streams, but without its limits.
func Systemd(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("mounts need root: \"make test\" runs this test as root")
	}
	Binary(t)
	dir := t.TempDir()
	self, err := os.Executable()
	if err := cmp.Or(err, os.Symlink(self, dir+"/systemd-run"), os.Symlink("/bin/true", dir+"/systemctl")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// During init, Go stays on the main thread, which gets the new mount namespace.
func init() {
	if filepath.Base(os.Args[0]) == "systemd-run" {
		runUnit(os.Args[1:])
	}
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "fake systemd-run:", err)
		os.Exit(1)
	}
}

func runUnit(args []string) {
	must(unix.Unshare(unix.CLONE_NEWNS))
	must(unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""))
	var root string
	var env []string
	end := slices.Index(args, "--")
	for _, arg := range args[:end] {
		key, value, _ := strings.Cut(strings.TrimPrefix(arg, "--property="), "=")
		switch fd := slices.Index([]string{"StandardInput", "StandardOutput", "StandardError"}, key); {
		case fd >= 0:
			dir, name := filepath.Split(strings.TrimPrefix(value, "file:"))
			must(os.Chdir(dir))
			conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: name})
			must(err)
			file, err := conn.File()
			must(cmp.Or(err, unix.Dup3(int(file.Fd()), fd, 0), unix.SetNonblock(fd, false)))
		case key == "--setenv":
			env = append(env, value)
		case key == "RootDirectory":
			root = value
		case key == "BindPaths", key == "BindReadOnlyPaths":
			from, to, _ := strings.Cut(value, ":")
			bind(from, root+to, key != "BindPaths")
		}
	}
	must(cmp.Or(unix.Chroot(root), os.Chdir("/")))
	must(unix.Exec(args[end+1], args[end+1:], env))
}

func bind(from, to string, readOnly bool) {
	info, err := os.Stat(from)
	must(err)
	if info.IsDir() {
		must(os.Mkdir(to, 0o700))
	} else {
		must(os.WriteFile(to, nil, 0o600))
	}
	must(unix.Mount(from, to, "", unix.MS_BIND|unix.MS_REC, ""))
	if readOnly {
		must(unix.Mount("", to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	}
}
