//go:build linux

package terminal

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// programs is a mock of the ExecService with a few programs.
type programs struct {
	warrenv1connect.UnimplementedExecServiceHandler
}

func (programs) ExecTask(ctx context.Context, stream warrenv1connect.ExecServiceExecTaskServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	send := func(m *warrenv1.ProgramOutput) { _ = stream.Send(&warrenv1.ExecTaskResponse{Output: m}) }
	end := func(code uint32) { send(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{Code: code}}) }
	send(&warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{TaskName: "web.1", Node: "n1"}})
	switch command := first.GetStart().GetCommand(); command[0] {
	case "shell", "cat":
		if command[0] == "shell" {
			send(&warrenv1.ProgramOutput{Stdout: []byte("$ ")})
		}
		for {
			m, err := stream.Receive()
			if err != nil || m.GetInput().GetEnd() {
				end(0)
				return err
			}
			send(&warrenv1.ProgramOutput{Stdout: m.GetInput().GetData()})
		}
	case "fail":
		send(&warrenv1.ProgramOutput{Stdout: []byte("out"), Stderr: []byte("err")})
		end(7)
	case "report": // report the size, then what arrives, until a signal arrives
		size := first.GetStart().GetTerminal()
		for {
			send(&warrenv1.ProgramOutput{Stdout: fmt.Appendf(nil, "%dx%d\n", size.GetColumns(), size.GetRows())})
			m, err := stream.Receive()
			if err != nil {
				return err
			}
			if size = m.GetInput().GetTerminal(); size == nil {
				send(&warrenv1.ProgramOutput{Stdout: []byte(m.GetInput().GetSignal())})
				end(128)
				return nil
			}
		}
	case "vi": // uses the whole screen, hides the cursor, and loses the connection
		send(&warrenv1.ProgramOutput{Stdout: []byte("\x1b[?1049h\x1b[?2")})
		send(&warrenv1.ProgramOutput{Stdout: []byte("5l")})
		return connect.NewError(connect.CodeUnavailable, "the manager is shutting down")
	case "sleep": // reads no input, but ends with a signal
		send(&warrenv1.ProgramOutput{InputLimit: 1 << 20})
		for {
			m, err := stream.Receive()
			if err != nil {
				return err
			}
			if m.GetInput().GetSignal() == "SIGTERM" {
				end(143)
				return nil
			}
		}
	case "stuck": // the way to the program is blocked
		<-ctx.Done()
		return ctx.Err()
	case "wait":
		_, err := stream.Receive()
		return err
	}
	return nil
}

func serve(t *testing.T) warrenv1connect.ExecServiceClient {
	t.Helper()
	mux := http.NewServeMux()
	srv := connect.NewServer()
	warrenv1connect.RegisterExecServiceHandler(srv, programs{})
	connecthttp.Mount(mux, srv)
	socket := filepath.Join(t.TempDir(), "manager.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: mux, Protocols: new(http.Protocols)}
	server.Protocols.SetUnencryptedHTTP2(true)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(l) // returns after Close
	}()
	t.Cleanup(func() {
		server.Close()
		<-served
	})
	c, err := client.New(client.Options{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	return c.Exec
}

// openPTY returns both ends of a new pseudo-terminal.
func openPTY(t *testing.T) (user, program *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { user.Close() })
	fd := int(user.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err := errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	if program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	// Do not close it: after Exec has returned, a goroutine can still ask for the terminal's size.
	return user, program
}

func settings(t *testing.T, f *os.File) unix.Termios {
	t.Helper()
	now, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return *now
}

func start(command ...string) *warrenv1.ExecStart { return &warrenv1.ExecStart{Command: command} }

func TestPipedInputAndOutputUnchanged(t *testing.T) {
	data := make([]byte, 3<<20)
	_, _ = rand.Read(data)
	copy(data, "\x10\x11\x03\x04\r\n\x00") // the detach keys, Ctrl-C, Ctrl-D
	var out bytes.Buffer
	s := &output.Streams{In: bytes.NewReader(data), Out: output.Stream{Writer: &out}, Err: output.Stream{Writer: io.Discard}}
	if err := Exec(t.Context(), serve(t), s, start("cat"), Options{Stdin: true, DetachKeys: []byte("\x10\x11")}); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(out.Bytes(), data) {
		t.Errorf("%d bytes came back different, of %d", out.Len(), len(data))
	}
}

func TestExitCodeOfProgram(t *testing.T) {
	var out, problems bytes.Buffer
	s := &output.Streams{In: strings.NewReader(""), Out: output.Stream{Writer: &out}, Err: output.Stream{Writer: &problems}}
	err := Exec(t.Context(), serve(t), s, start("fail"), Options{})
	if failure.ExitCode(err) != 7 || failure.Describe(err, nil) != nil || out.String() != "out" || problems.String() != "err" {
		t.Errorf("got %v, %q, %q", err, &out, &problems)
	}
}

func TestTerminalRestoredAfterLostConnection(t *testing.T) {
	user, tty := openPTY(t)
	before := settings(t, tty)
	s := &output.Streams{In: tty, Out: output.Stream{Writer: tty}, Err: output.Stream{Writer: tty}}
	err := Exec(t.Context(), serve(t), s, start("vi"), Options{Stdin: true, Terminal: true, Lost: "the program was stopped"})
	if want := "lost the connection to web.1 on n1, and the program was stopped: "; err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %s…", err, want)
	}
	if settings(t, tty) != before {
		t.Error("the terminal is not restored")
	}
	_, _ = tty.WriteString("$") // the shell's prompt marks the end, because the output can arrive in parts
	shown, err := bufio.NewReader(user).ReadString('$')
	if want := "\x1b[?25h\x1b[?1049l"; err != nil || !strings.Contains(shown, want) {
		t.Errorf("the terminal received %q, %v; want %q", shown, err, want)
	}
}

func TestTerminalRestoredAfterDetachKeysAndSignal(t *testing.T) {
	client := serve(t)
	for name, c := range map[string]struct {
		do   func(user *os.File)
		want error
	}{
		"keys":   {func(user *os.File) { _, _ = user.WriteString("a\x10\x11") }, ErrDetached},
		"signal": {func(*os.File) { _ = syscall.Kill(os.Getpid(), syscall.SIGTERM) }, failure.ErrInterrupted},
	} {
		user, tty := openPTY(t)
		before := settings(t, tty)
		prompt := make(lines, 8)
		s := &output.Streams{In: tty, Out: output.Stream{Writer: prompt}, Err: output.Stream{Writer: tty}}
		go func() {
			<-prompt // now the terminal is in raw mode
			c.do(user)
		}()
		o := Options{Stdin: true, Terminal: true, DetachKeys: []byte("\x10\x11")}
		if err := Exec(t.Context(), client, s, start("shell"), o); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if settings(t, tty) != before {
			t.Errorf("%s: the terminal is not restored", name)
		}
	}
}

// lines passes each write to a channel.
type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

func TestNewTerminalSizeAndSignalsSentToProgram(t *testing.T) {
	user, tty := openPTY(t)
	resize := func(columns uint16) {
		if err := unix.IoctlSetWinsize(int(user.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 30, Col: columns}); err != nil {
			t.Error(err)
		}
	}
	resize(90)
	out, ended := make(lines, 8), make(chan error)
	s := &output.Streams{In: tty, Out: output.Stream{Writer: out}, Err: output.Stream{Writer: tty}}
	go func() { ended <- Exec(t.Context(), serve(t), s, start("report"), Options{Terminal: true}) }()
	if got := <-out; got != "90x30\n" {
		t.Errorf("the first size is %q", got)
	}
	resize(100)
	// The kernel signals only the processes whose controlling terminal has a new size.
	if err := syscall.Kill(os.Getpid(), syscall.SIGWINCH); err != nil {
		t.Fatal(err)
	}
	if got := <-out; got != "100x30\n" {
		t.Errorf("the new size is %q", got)
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	if got := <-out; got != "SIGUSR1" {
		t.Errorf("the program received the signal %q", got)
	}
	if err := <-ended; failure.ExitCode(err) != 128 {
		t.Errorf("got %v", err)
	}
}

// endless is an input that never ends.
type endless struct{ read chan<- struct{} }

func (e endless) Read(p []byte) (int, error) {
	select {
	case e.read <- struct{}{}:
	default: // the test has not received the last notice yet
	}
	_, _ = rand.Read(p)
	return len(p), nil
}

func TestSignalEndsProgramWhileInputBlocked(t *testing.T) {
	client := serve(t)
	for program, want := range map[string]int{"sleep": 143, "stuck": failure.Interrupted} {
		read := make(chan struct{}, 1)
		s := &output.Streams{In: endless{read}, Out: output.Stream{Writer: io.Discard}, Err: output.Stream{Writer: io.Discard}}
		go func() {
			// Exec reads its input only when it handles signals. Before that, SIGTERM would end the test.
			<-read
			for blocked := false; !blocked; { // until the program's node, or the manager, accepts no more
				select {
				case <-read:
				case <-time.After(300 * time.Millisecond):
					blocked = true
				}
			}
			_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
		}()
		if err := Exec(t.Context(), client, s, start(program), Options{Stdin: true}); failure.ExitCode(err) != want {
			t.Errorf("%s: got %v, want exit code %d", program, err, want)
		}
	}
}

// A program that needs an image starts only after the download.
func TestTerminalSizeChangedWhileProgramStarts(t *testing.T) {
	user, tty := openPTY(t)
	resize := func(columns uint16) {
		if err := unix.IoctlSetWinsize(int(user.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 30, Col: columns}); err != nil {
			t.Error(err)
		}
	}
	resize(90)
	sent := make(chan *warrenv1.ProgramInput, 1)
	s := &output.Streams{In: tty, Out: output.Stream{Writer: tty}, Err: output.Stream{Writer: tty}}
	err := run(t.Context(), s, Options{Terminal: true}, func(_ context.Context, size *warrenv1.TerminalSize) (program, error) {
		if size.GetColumns() != 90 {
			t.Errorf("the program was requested with the size %v", size)
		}
		outputs := []func() *warrenv1.ProgramOutput{
			func() *warrenv1.ProgramOutput {
				resize(100)
				return &warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{}}
			},
			func() *warrenv1.ProgramOutput {
				if got := (<-sent).GetTerminal(); got.GetColumns() != 100 {
					t.Errorf("the program received the size %v", got)
				}
				return &warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{}}
			},
		}
		return program{
			send: func(m *warrenv1.ProgramInput) error { sent <- m; return nil },
			receive: func() (*warrenv1.ProgramOutput, error) {
				next := outputs[0]
				outputs = outputs[1:]
				return next(), nil
			},
		}, nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestInterruptBeforeProgramStarts(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	s := &output.Streams{In: strings.NewReader(""), Out: output.Stream{Writer: io.Discard}, Err: output.Stream{Writer: io.Discard}}
	never := func(ctx context.Context, _ *warrenv1.TerminalSize) (program, error) {
		return program{receive: func() (*warrenv1.ProgramOutput, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}, nil
	}
	if err := run(ctx, s, Options{}, never); !errors.Is(err, failure.ErrInterrupted) {
		t.Errorf("got %v", err)
	}
}

func TestTerminalRequiredForInteractiveProgram(t *testing.T) {
	s := &output.Streams{In: strings.NewReader("")}
	if err := CheckInput(s, Options{Stdin: true, Terminal: true}); failure.ExitCode(err) != failure.Usage {
		t.Errorf("got %v", err)
	}
	if err := CheckInput(s, Options{Terminal: true}); err != nil {
		t.Error(err)
	}
}

func TestParseDetachKeys(t *testing.T) {
	for text, want := range map[string]string{
		DefaultKeys: "\x10\x11", "": "", "a": "a", "ctrl-a,A": "\x01A", "ctrl-@,ctrl-[,ctrl-\\,ctrl-],ctrl-^,ctrl-_": "\x00\x1b\x1c\x1d\x1e\x1f",
	} {
		if got, err := ParseKeys(text); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"ctrl-", "ctrl-1", "ab", ",", "ctrl-p,"} {
		if got, err := ParseKeys(text); failure.ExitCode(err) != failure.Usage {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}

func TestFindDetachKeysInTypedText(t *testing.T) {
	for _, c := range []struct {
		typed    []string
		pass     string
		detached bool
	}{
		{[]string{"ab"}, "", false}, // held back until the next key
		{[]string{"a", "a", "b", "x"}, "aabx", false},
		{[]string{"xa", "a", "ac"}, "xa", true}, // the keys begin with the second a
		{[]string{"aac"}, "", true},
		{[]string{"aax", "c"}, "aaxc", false},
	} {
		d := detacher{keys: []byte("aac")}
		if c.typed[0] == "ab" {
			d.keys = []byte("abc")
		}
		var pass []byte
		detached := false
		for _, typed := range c.typed {
			var now []byte
			now, detached = d.filter([]byte(typed))
			pass = append(pass, now...)
		}
		if string(pass) != c.pass || detached != c.detached {
			t.Errorf("%q: passed %q, detached %t", c.typed, pass, detached)
		}
	}
}

func TestTerminalModesSetByProgramAreReset(t *testing.T) {
	for text, want := range map[string]string{
		"plain \x1b[31mred\x1b[0m":                "",
		"\x1b[?1049h\x1b[?1049l":                  "",
		"\x1b[?1000;1006h":                        "\x1b[?1000l\x1b[?1006l\x1b[0m\x1b>",
		"\x1b\x1b[?25l":                           "\x1b[?25h\x1b[0m\x1b>",
		"\x1b[?25$p\x1b[?1$h":                     "", // a question to the terminal
		"\x1b[?" + strings.Repeat("9", 100) + "h": "",
	} {
		var m modes
		for i := range len(text) {
			m.watch([]byte{text[i]})
		}
		if got := m.reset(); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
