package runtime

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// startProgram runs the test program in a container for a user.
func (b *bench) startProgram(p Program, args ...string) *RunningProgram {
	b.t.Helper()
	p.Command = append([]string{"/bin/actor"}, args...)
	running, err := b.StartProgram(b.t.Context(), p)
	if err != nil {
		b.t.Fatal(err)
	}
	return running
}

// finish reads the output of a program and returns it with the exit code.
func (b *bench) finish(p *RunningProgram) (output string, code uint32) {
	b.t.Helper()
	read := make(chan struct{})
	var text []byte
	go func() {
		defer close(read)
		text, _ = io.ReadAll(p.Stdout)
	}()
	code, err := p.Wait(b.t.Context())
	if err := errors.Join(err, p.Drain(b.t.Context(), read)); err != nil {
		b.t.Fatal(err)
	}
	p.Close()
	<-read
	return string(text), code
}

// until reads the output of a program up to a text.
func (b *bench) until(p *RunningProgram, end string) {
	b.t.Helper()
	var text []byte
	for chunk := make([]byte, 1); !bytes.HasSuffix(text, []byte(end)); text = append(text, chunk...) {
		if _, err := p.Stdout.Read(chunk); err != nil {
			b.t.Fatalf("got %q and %v, want %q", text, err, end)
		}
	}
}

func TestUserProgramInputAndOutputUnchanged(t *testing.T) {
	b := newBench(t)
	c := b.container("copies")
	b.run(c)
	data := make([]byte, 3<<20)
	_, _ = rand.Read(data)
	p := b.startProgram(Program{Container: c.ID, Stdin: true}, "copy")
	go func() {
		_, _ = p.Write(data)
		_ = p.CloseInput(t.Context())
	}()
	if out, code := b.finish(p); code != 0 || out != string(data) {
		t.Errorf("got code %d and %d bytes, want the same %d bytes", code, len(out), len(data))
	}
	b.assertAlone(c.ID)
}

func TestUserProgramHasSettingsOfContainer(t *testing.T) {
	b := newBench(t)
	c := b.container("settings")
	c.Spec.Container.Env, c.Spec.Container.NoNewPrivileges, c.Spec.Container.CapDrop = []string{"COLOUR=blue"}, true, []string{"ALL"}
	b.run(c)
	for _, test := range []struct {
		p      Program
		uid    int
		groups []int
		cwd    string
		env    []string
	}{
		{Program{}, 0, []int{0}, "/", []string{"COLOUR=blue", "FROM=image"}},
		{Program{User: "app", Groups: []string{"audio"}, Workdir: "/etc", Env: []string{"COLOUR=green", "A=b=c"}}, 1000, []int{1001, 2000, 2001}, "/etc", []string{"COLOUR=green", "A=b=c", "FROM=image"}},
	} {
		test.p.Container = c.ID
		out, code := b.finish(b.startProgram(test.p, "show"))
		var s seen
		if err := json.Unmarshal([]byte(out), &s); err != nil || code != 0 {
			t.Fatalf("got code %d, %v: %s", code, err, out)
		}
		if s.UID != test.uid || !slices.Equal(s.Groups, test.groups) || s.Cwd != test.cwd {
			t.Errorf("%+v: got user %d, groups %v, folder %s", test.p, s.UID, s.Groups, s.Cwd)
		}
		for _, want := range test.env {
			if !slices.Contains(s.Env, want) {
				t.Errorf("no %s in %q", want, s.Env)
			}
		}
		if s.Status["CapBnd"] != "0000000000000000" || s.Status["NoNewPrivs"] != "1" || s.Status["Seccomp"] != "2" {
			t.Errorf("the restrictions of the container do not apply: %v", s.Status)
		}
	}
	if _, err := b.StartProgram(t.Context(), Program{Container: c.ID, User: "nobody-knows", Command: []string{"/bin/actor"}}); err == nil || !strings.Contains(err.Error(), "nobody-knows") {
		t.Errorf("an unknown user: got %v", err)
	}
	b.assertAlone(c.ID)
}

func TestUserProgramWithTerminal(t *testing.T) {
	b := newBench(t)
	c := b.container("terminal")
	b.run(c)
	p := b.startProgram(Program{Container: c.ID, Stdin: true, Terminal: true, Rows: 40, Columns: 120}, "ask")
	b.until(p, "name? ")
	_, _ = io.WriteString(p, "size\n")
	b.until(p, "40 120, name? ")
	if err := p.Resize(t.Context(), 50, 132); err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(p, "size\n")
	b.until(p, "50 132, name? ")
	_, _ = io.WriteString(p, "\x03") // Ctrl-C
	if _, code := b.finish(p); code != 130 {
		t.Errorf("got code %d, want 130 after Ctrl-C", code)
	}
	b.assertAlone(c.ID)
}

func TestUserProgramReceivesSignal(t *testing.T) {
	b := newBench(t)
	c := b.container("signals")
	b.run(c)
	p := b.startProgram(Program{Container: c.ID}, "sleep")
	b.until(p, "ready\n")
	if err := p.Signal(t.Context(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if out, code := b.finish(p); code != 0 || out != "got terminated\n" {
		t.Errorf("got code %d and %q", code, out)
	}
}

func TestUserProgramSurvivesContainerdRestart(t *testing.T) {
	b := newBench(t)
	c := b.container("upgraded")
	b.run(c)
	p := b.startProgram(Program{Container: c.ID}, "sleep")
	b.until(p, "ready\n")
	type result struct {
		code uint32
		err  error
	}
	ended := make(chan result, 1)
	go func() {
		code, err := p.Wait(t.Context())
		ended <- result{code, err}
	}()
	time.Sleep(200 * time.Millisecond) // until Wait waits
	b.lab.Kill()
	if err := b.lab.Start(); err != nil {
		t.Fatal(err)
	}
	b.heardResync()
	if err := p.Signal(t.Context(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if got := <-ended; got != (result{}) {
		t.Errorf("got %+v, want code 0", got)
	}
	p.Close()
	b.assertAlone(c.ID)
}

func TestEndedUserProgramLeavesNoProcess(t *testing.T) {
	b := newBench(t)
	c := b.container("leaves")
	b.run(c)
	for _, command := range []string{"family", "sleep"} { // like a lost connection
		p := b.startProgram(Program{Container: c.ID, Stdin: true}, command)
		output := map[string]io.Reader{"family": p.Stderr, "sleep": p.Stdout}[command]
		if _, err := output.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		p.Close()
		b.assertAlone(c.ID)
	}
}

func TestDaemonOfEndedUserProgramContinues(t *testing.T) {
	b := newBench(t)
	c := b.container("daemons")
	b.run(c)
	for i, command := range [][]string{{"daemon", "quiet"}, {"daemon"}} { // the second one keeps the output open
		if out, code := b.finish(b.startProgram(Program{Container: c.ID}, command...)); code != 0 || out != "" && out != "ready\n" {
			t.Errorf("got code %d and %q", code, out)
		}
		if n := b.processes(c.ID); n != 2+i {
			t.Errorf("%d processes run, want the first one and %d daemons", n, 1+i)
		}
	}
}

func TestDaemonContinuesIfUserReadsSlowly(t *testing.T) {
	b := newBench(t)
	c := b.container("slow")
	b.run(c)
	p := b.startProgram(Program{Container: c.ID}, "daemon", "quiet")
	if code, err := p.Wait(t.Context()); code != 0 || err != nil {
		t.Fatalf("got code %d, %v", code, err)
	}
	read := make(chan struct{})
	time.AfterFunc(4*outputTime, func() { close(read) })
	if err := p.Drain(t.Context(), read); err != nil {
		t.Fatal(err)
	}
	p.Close()
	if n := b.processes(c.ID); n != 2 {
		t.Errorf("%d processes run, want the first one and the daemon", n)
	}
}

func TestMissingUserProgram(t *testing.T) {
	b := newBench(t)
	c := b.container("bare")
	b.run(c)
	for _, command := range [][]string{nil, {"curl"}, {"/etc/passwd"}} {
		_, err := b.StartProgram(t.Context(), Program{Container: c.ID, Command: command})
		failed, ok := errors.AsType[*StartError](err)
		want := map[string]string{"": "sh", "curl": "curl", "/etc/passwd": ""}[strings.Join(command, "")]
		if !ok || failed.Missing != want {
			t.Errorf("%v: got %#v", command, err)
		}
	}
	b.assertAlone(c.ID)
}

func TestNextAgentStopsProgramsOfKilledAgent(t *testing.T) {
	l := containerdlab.Start(t)
	options := testOptions(t, l)
	b := openBench(t, options)
	image, err := b.Pull(t.Context(), l.Registry+"/test:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	b.image = image
	c := b.container("survives")
	b.run(c)
	b.startProgram(Program{Container: c.ID}, "family")
	debug := b.startProgram(Program{Container: c.ID, DebugImage: &image}, "sleep")
	next := openBench(t, options)
	kept := next.startProgram(Program{Container: c.ID}, "sleep")
	next.until(kept, "ready\n")
	if err := next.StopPrograms(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := next.processes(c.ID); n != 2 {
		t.Errorf("%d processes are left, want the first one and the one of the new agent", n)
	}
	next.assertGone(debug.container)
	kept.Close()
	next.assertAlone(c.ID)
}

func TestDebugContainerSharesNamespacesAndMounts(t *testing.T) {
	b := newBench(t)
	c := b.container("debugged")
	c.Spec.Container.User = "app" // another user than that of the debug container
	b.run(c)
	begun := time.Now()
	for file, want := range map[string]string{
		"/proc/1/cmdline":          "/bin/actor\x00sleep\x00",
		"/proc/1/root/etc/passwd":  "app:x:1000",
		"/etc/hostname":            "debugged",
		"/proc/self/status":        "Seccomp:\t2",
		"/proc/1/root/etc/missing": "no such file",
	} {
		p := b.startProgram(Program{Container: c.ID, DebugImage: &b.image}, "cat", file)
		if out, _ := b.finish(p); !strings.Contains(out, want) {
			t.Errorf("%s: got %q, want %q", file, out, want)
		}
		b.assertGone(p.container)
	}
	t.Log(fmt.Sprint("five debug containers in ", time.Since(begun)))
	b.assertAlone(c.ID)
}

func TestDebugContainerHasLimitsOfTask(t *testing.T) {
	b := newBench(t)
	c := b.container("limited")
	c.Spec.Limits = &warrenv1.Resources{MemoryBytes: 64 << 20}
	b.run(c)
	p := b.startProgram(Program{Container: c.ID, DebugImage: &b.image}, "sleep")
	defer p.Close()
	b.until(p, "ready\n")
	if usage, err := b.Usage(p.container); err != nil || usage.MemoryLimit != 64<<20 {
		t.Errorf("got %+v, %v; want the memory limit of the task", usage, err)
	}
}
