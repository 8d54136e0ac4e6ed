package resticunit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/test/machine"
	"github.com/cuemby/warren/test/restictest"
)

const onMachine = "WARREN_TEST_ON_MACHINE"

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := cmp.Or(errs...); err != nil {
		t.Fatal(err)
	}
}

func shell(t *testing.T, script string, args ...string) string {
	t.Helper()
	out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// The test runs itself on a test machine, with the restrictions of the agent's unit.
func TestUnitsWithRealSystemd(t *testing.T) {
	if os.Getenv(onMachine) != "" {
		testUnits(t)
		return
	}
	if _, err := os.Stat(machine.RootImage()); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root, and the root file system that \"make setup\" builds")
	}
	bin := t.TempDir()
	shell(t, `cp "$1" "$3/unit.test"; cp "$2" "$3"`, os.Args[0], restictest.Binary(t), bin)
	lab, err := machine.NewLab(t.Context(), machine.Options{BinDir: bin})
	must(t, err)
	defer lab.Close()
	m, err := lab.Boot(t.Context(), "m1")
	must(t, err)
	limits := shell(t, `sed -n '/^OOMScore/p; /^Capab/,/^$/p' ../../../../systemd/warren-agent.service`)
	out, err := m.Run(t.Context(), "sh", "-c", `mkdir /run/systemd/system/agent.service.d
		printf '[Service]\n%s' "$1" >/run/systemd/system/agent.service.d/limits.conf
		systemctl daemon-reload
		systemd-run --unit=agent --pipe -E `+onMachine+`=1 -E TMPDIR=/var/lib unit.test -test.v -test.timeout=3m -test.run RealSystemd 2>&1
		timeout 20 sh -c 'while pgrep -x restic >/dev/null; do sleep 0.1; done' && echo restic has ended
		journalctl -u 'warren-restic-*' -o cat -n 30`, "sh", limits)
	if err != nil || !strings.Contains(out, "the agent dies") || !strings.Contains(out, "restic has ended") {
		t.Fatal(err, out)
	}
	t.Log(out)
}

func testUnits(t *testing.T) {
	ctx, repository := t.Context(), restictest.NewRepository(t)
	runner := New(ctx, "/run/test", t.TempDir())
	shell(t, `grep 'NoNewPrivs:.1' /proc/self/status`)
	// run calls `meanwhile` during restic's first request.
	run := func(ctx context.Context, job Job, meanwhile func()) (string, error) {
		var once sync.Once
		link := runner.Connect(ctx, restictest.NewStream(ctx, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if meanwhile != nil {
				once.Do(meanwhile)
			}
			repository.ServeHTTP(w, r)
		})))
		defer link.Close()
		job.Repository = repository.Access("")
		summary, err := link.Run(ctx, job)
		shell(t, `! pgrep -r D,R,S -x restic && test -z "$(ls /run/test)"`)
		return summary.Snapshot, err
	}
	source, target := filepath.Join(t.TempDir(), `a b:$c%n"\`), t.TempDir()
	shell(t, `mkdir "$1"; cd "$1"; echo a >a; ln a b; ln -s /etc c; mkfifo d; mknod e c 1 3; truncate -s 50M f
		chown -h 70:71 . *; chmod 6700 a; chmod 2700 .`, source)
	attributes := map[string]string{
		"user.a": "1", "trusted.b": "2", "security.capability": "\x01\x00\x00\x02\x00\x20" + strings.Repeat("\x00", 14),
		"system.posix_acl_access": "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x05\x00\x00\x00" +
			"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff",
	}
	for key, value := range attributes {
		must(t, unix.Setxattr(source+"/a", key, []byte(value), 0))
	}
	isolated := func() {
		shell(t, `set -x; cd /proc/$(pgrep -x restic); grep -x 1000 oom_score_adj; test $(cut -d' ' -f19 stat) = 10
			test ! -e root/etc/passwd; test ! -e root/proc/1; test ! -w root/; test ! -w root/root; test ! -w root/restic; test ! ns/net -ef /proc/1/ns/net
			grep -E '(memory:|^0::).*/warren-restic-' cgroup; ! grep secret environ cmdline`)
	}
	backup := Job{Args: []string{"backup", Data}, Source: source, Mirrored: true}
	snapshot, err := run(ctx, backup, func() {
		isolated()
		shell(t, `cd /proc/$(pgrep -x restic); test ! -w root/data -a cwd -ef "$1"`, source)
	})
	must(t, err)
	_, err = run(ctx, Job{Args: []string{"restore", "--sparse", "--target", Data, snapshot}, Source: target, Writable: true}, isolated)
	must(t, err)
	const list = `cd "$1"; stat -c '%N %A %u %g %h %y' . *; du f; cat b`
	if got, want := shell(t, list, target+Data), shell(t, list, source); got != want {
		t.Errorf("restored:\n%s\nwant:\n%s", got, want)
	}
	for key, want := range attributes {
		got := make([]byte, len(want))
		if _, err := unix.Getxattr(target+Data+"/a", key, got); err != nil || string(got) != want {
			t.Errorf("%s is %q: %v", key, got, err)
		}
	}

	dump, stdin := bytes.Repeat([]byte("row\n"), 1<<20), []string{"backup", "--stdin", "--stdin-filename", Dump}
	_, err = run(ctx, Job{Args: stdin, Stdin: bytes.NewReader(dump)}, nil)
	must(t, err)
	broken := io.MultiReader(bytes.NewReader(dump[4:]), iotest.ErrReader(io.ErrNoProgress))
	if _, err = run(ctx, Job{Args: stdin, Stdin: broken}, nil); !errors.Is(err, io.ErrNoProgress) {
		t.Errorf("a broken input: %v", err)
	}
	var got bytes.Buffer
	if _, err = run(ctx, Job{Args: []string{"dump", "latest", Dump}, Stdout: &got}, nil); err != nil || !bytes.Equal(got.Bytes(), dump) {
		t.Errorf("the dump has %d bytes: %v", got.Len(), err)
	}
	if _, err = run(ctx, Job{Args: []string{"backup", "--wrong"}, Stdin: bytes.NewReader(dump)}, nil); !strings.Contains(fmt.Sprint(err), "unknown flag") {
		t.Errorf("a failure of restic: %v", err)
	}

	stream, end := context.WithCancel(ctx)
	defer end()
	if _, err := run(stream, Job{Args: backup.Args, Source: source + "/a"}, end); !errors.Is(err, context.Canceled) {
		t.Errorf("the stream has ended: %v", err)
	}
	for _, stop := range []string{`kill -9 $(pgrep -x restic)`, `systemctl stop 'warren-restic-*'`} {
		if _, err := run(ctx, backup, func() { shell(t, stop) }); !strings.Contains(fmt.Sprint(err), "journalctl") {
			t.Errorf("%s: %v", stop, err)
		}
	}
	if !t.Failed() {
		run(ctx, backup, func() {
			fmt.Println("the agent dies")
			unix.Kill(os.Getpid(), unix.SIGKILL)
		})
	}
}

func TestSourceSwappedForLinkIsRefused(t *testing.T) {
	restictest.Systemd(t)
	source, bin := t.TempDir(), t.TempDir()
	next, err := exec.LookPath("systemd-run")
	script := fmt.Sprintf("#!/bin/sh\nrmdir %s; ln -s %s %[1]s; exec %[3]s \"$@\"", source, t.TempDir(), next)
	must(t, err, os.WriteFile(bin+"/systemd-run", []byte(script), 0o700))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	link := New(t.Context(), t.TempDir(), t.TempDir()).Connect(t.Context(), restictest.NewStream(t.Context(),
		http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("restic has reached the repository") })))
	defer link.Close()
	for _, want := range []string{"replaced while restic started", "symbolic link"} {
		_, err := link.Run(t.Context(), Job{Repository: new(restictest.Repository).Access(""), Args: []string{"backup", Data}, Source: source})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestUnusedCachesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Mkdir(dir+"/old", 0o700), os.Mkdir(dir+"/new", 0o700), os.Chtimes(dir+"/old", time.Time{}, time.Now().Add(-keepCache)))
	New(t.Context(), t.TempDir(), dir)
	if left := shell(t, `ls "$1"`, dir); left != "new" {
		t.Errorf("%q is left", left)
	}
}
