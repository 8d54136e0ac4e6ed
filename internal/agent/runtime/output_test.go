package runtime

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/containers"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/store/fdstore"
)

// If the environment variable inheritVariable is set, the test binary runs no tests. It only prints
// how many files it has inherited, see TestMain.
const inheritVariable = "WARREN_TEST_INHERIT"

// An agent with 5,000 containers can be restarted: systemd passes its 10,000 pipes to the next
// agent.
func TestAgentRestartWithThousandsOfPipes(t *testing.T) {
	var files unix.Rlimit
	const count = 5000
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil || files.Max < 2*count+100 {
		t.Skipf("needs %d open files, may have %d (%v)", 2*count+100, files.Max, err)
	}
	kept := &keeper{t: t, held: map[string]*os.File{}}
	r := openWithKeeper(t, t.TempDir(), kept)
	for n := range count {
		id := fmt.Sprintf("%016d-1", n)
		if err := os.MkdirAll(r.containerPath(id), 0o700); err != nil {
			t.Fatal(err)
		}
		for _, stream := range []string{stdout, stderr} {
			// Do not use logs.MakePipe, which gives each pipe a large buffer.
			if err := unix.Mkfifo(r.pipePath(id, stream), 0o600); err != nil {
				t.Fatal(err)
			}
			pipe, err := os.OpenFile(r.pipePath(id, stream), os.O_RDONLY|unix.O_NONBLOCK, 0)
			if err != nil {
				t.Fatal(err)
			}
			r.keepPipe(id, stream, pipe)
			pipe.Close()
		}
	}
	names := slices.Collect(maps.Keys(kept.held))
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	next := exec.CommandContext(t.Context(), "sh", "-c", `LISTEN_PID=$$ exec "$0"`, self)
	for _, name := range names {
		next.ExtraFiles = append(next.ExtraFiles, kept.held[name])
	}
	next.Env = append(os.Environ(), inheritVariable+"=1", fmt.Sprintf("LISTEN_FDS=%d", len(names)), "LISTEN_FDNAMES="+strings.Join(names, ":"))
	output, err := next.CombinedOutput()
	if want := fmt.Sprintln(2 * count); err != nil || string(output) != want {
		t.Errorf("the next agent: got %q files, error %v; want %q", bytes.TrimSpace(output), err, want)
	}
	for _, file := range kept.held {
		file.Close()
	}
}

// printInherited prints how many files with different names this process has inherited.
func printInherited() { fmt.Println(len(fdstore.Inherit().Inherited())) }

func TestAgentReadsPipesKeptByFirstRelease(t *testing.T) {
	kept := &keeper{t: t, held: map[string]*os.File{}}
	r := openWithKeeper(t, t.TempDir(), kept)
	for _, id := range []string{"runs-1", "removed-1"} {
		for _, stream := range []string{stdout, stderr} {
			pipe, err := logs.MakePipe(r.pipePath(id, stream))
			if err != nil {
				t.Fatal(err)
			}
			kept.held[id+"."+stream] = pipe
			kept.inherited = append(kept.inherited, id+"."+stream)
		}
	}
	writer, err := os.OpenFile(r.pipePath("runs-1", stdout), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writer.WriteString("last words"); err != nil {
		t.Fatal(err)
	}
	writer.Close()
	if err := os.RemoveAll(r.containerPath("removed-1")); err != nil {
		t.Fatal(err)
	}

	r.dropStrayPipes([]containers.Container{{ID: "runs-1"}})
	o, found, err := r.reopenOutput("runs-1")
	if err != nil || !found {
		t.Fatalf("got found %v, error %v; want the pipes of the earlier agent", found, err)
	}
	defer o.discard()
	text := make([]byte, 100)
	if n, err := o.stdout.Read(text); string(text[:n]) != "last words" {
		t.Errorf("got %q, error %v; want the last words", text[:n], err)
	}
	if names := slices.Collect(maps.Keys(kept.held)); len(names) != 2 || strings.Contains(strings.Join(names, " "), ".") {
		t.Errorf("got kept names %q, want two short ones", names)
	}
	r.dropPipes("runs-1")
	if len(kept.held) > 0 {
		t.Errorf("got kept files %v after they were dropped", kept.held)
	}
}
