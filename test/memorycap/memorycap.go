// Package memorycap runs a test in a process whose memory the kernel limits. Start with Run.
package memorycap

import (
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// childVariable is the environment variable that contains the name of the test in the child process.
const childVariable = "WARREN_TEST_UNDER_CAP"

// Run starts the test binary again, only for the test t, and calls the function `test` there. The
// test fails if that process needs more than `bytes` of additional memory.
func Run(t *testing.T, bytes int64, test func(t *testing.T)) {
	t.Helper()
	if os.Getenv(childVariable) == t.Name() {
		runCapped(t, bytes, test)
		return
	}
	levels := strings.Split(t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=3m", "-test.run="+strings.Join(levels, "/"))
	child.Env = append(os.Environ(), childVariable+"="+t.Name())
	output, err := child.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "--- PASS: "+t.Name()+" ") {
		t.Fatalf("with at most %d MiB: %v\n%.4000s", bytes>>20, err, output)
	}
	t.Logf("%s", grown.Find(output))
}

var grown = regexp.MustCompile(`the process has grown by \d+ MiB`)

func runCapped(t *testing.T, bytes int64, test func(t *testing.T)) {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		bytes *= 10 // the race detector needs this much: https://go.dev/doc/articles/race_detector#Runtime_Overheads
	}
	before, limit := status(t, "VmRSS"), uint64(status(t, "VmData")+bytes)
	if err := syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: limit, Max: limit}); err != nil {
		t.Fatal(err)
	}
	debug.SetMemoryLimit(bytes / 2) // Go does not collect garbage when the kernel refuses memory
	test(t)
	// The kernel can let one allocation exceed the limit, if Go has reserved its addresses before.
	used := status(t, "VmHWM") - before
	t.Logf("the process has grown by %d MiB", used>>20)
	if used > bytes {
		t.Fail()
	}
}

// status returns a size in /proc/self/status, in bytes.
func status(t *testing.T, name string) int64 {
	text, err := os.ReadFile("/proc/self/status")
	found := regexp.MustCompile(name + `:\s*(\d+) kB`).FindSubmatch(text)
	if found == nil {
		t.Fatalf("read %s of this process: %v", name, err)
	}
	kib, _ := strconv.ParseInt(string(found[1]), 10, 64) // only digits
	return kib << 10
}
