package freezer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == HelperCommand {
		os.Exit(Help(os.Stdin, os.Stdout))
	}
	if len(os.Args) > 1 && os.Args[1] == "agent" {
		version, _ := strconv.Atoi(os.Args[3])
		guard, _ := Start(context.Background())
		fmt.Println(guard.Freeze([]Group{{os.Args[2], version}}, time.Second, func(error) {}))
		time.Sleep(time.Hour)
	}
	os.Exit(m.Run())
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := cmp.Or(errs...); err != nil {
		t.Fatal(err)
	}
}

// eachVersion runs a test with a new group and a process, for each version that the machine has.
func eachVersion(t *testing.T, test func(*testing.T, Group)) {
	for dir, version := range map[string]int{"/freezer": 1, "/unified": 2, "": 2} {
		if _, err := os.Stat("/sys/fs/cgroup" + dir + "/cgroup.procs"); err != nil {
			continue
		}
		t.Run(fmt.Sprint("version", version), func(t *testing.T) {
			if os.Geteuid() != 0 {
				t.Skip("needs root: it creates a control group")
			}
			t.Parallel()
			dir, err := os.MkdirTemp("/sys/fs/cgroup"+dir, "warren-test-") //nolint:usetesting // a control group
			g, process := Group{dir, version}, exec.Command("sleep", "100")
			must(t, err, process.Start())
			t.Cleanup(func() { g.Thaw(); process.Process.Kill(); process.Wait(); os.Remove(dir) })
			must(t, os.WriteFile(dir+"/cgroup.procs", fmt.Append(nil, process.Process.Pid), 0))
			test(t, g)
		})
	}
}

func TestGuardSucceedsOnlyAfterUnbrokenPause(t *testing.T) {
	eachVersion(t, func(t *testing.T, g Group) {
		for name, end := range map[string]func(*Guard){
			"in time":        func(guard *Guard) { guard.Thaw() },
			"too long":       func(*Guard) {},
			"thawed by hand": func(guard *Guard) { g.Thaw(); guard.Thaw() },
			"terminated":     func(guard *Guard) { guard.cmd.Process.Signal(syscall.SIGTERM) },
			"killed":         func(guard *Guard) { guard.cmd.Process.Kill() },
			"stopped":        func(guard *Guard) { guard.cmd.Process.Signal(syscall.SIGSTOP) },
		} {
			guard, err := Start(t.Context())
			must(t, err)
			thawed := make(chan error)
			must(t, guard.Freeze([]Group{g}, time.Second, func(err error) { thawed <- err }))
			if g.running() {
				t.Fatal("not frozen")
			}
			end(guard)
			if err := <-thawed; !g.running() || (err == nil) != (name == "in time") || errors.Is(err, ErrTooLong) != (name == "too long") {
				t.Errorf("%s: %v; running: %t", name, err, g.running())
			}
		}
	})
}

func TestGuardThawsWithoutAgent(t *testing.T) {
	eachVersion(t, func(t *testing.T, g Group) {
		for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
			agent := exec.CommandContext(t.Context(), os.Args[0], "agent", g.Dir, strconv.Itoa(g.Version))
			out, err := agent.StdoutPipe()
			must(t, err, agent.Start())
			t.Cleanup(func() { agent.Wait() })
			if out.Read(make([]byte, 1)); g.running() {
				t.Fatal("not frozen")
			}
			must(t, agent.Process.Signal(signal))
			for began := time.Now(); !g.running(); time.Sleep(10 * time.Millisecond) {
				if time.Since(began) > 10*time.Second {
					t.Fatalf("still frozen after the agent was %s", signal)
				}
			}
		}
	})
}
