package runtime

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

const testStream = warrenv1.OutputStream_OUTPUT_STREAM_STDOUT

// testViews returns the views of a container whose output is being read, and a function that adds
// a viewer.
func testViews() (*views, func(whole bool) *Viewer) {
	r := &Runtime{containers: map[string]*output{"c": {views: newViews()}}}
	return r.containers["c"].views, func(whole bool) *Viewer {
		v, _ := r.View("c", whole)
		return v
	}
}

// rest reads until the end of the output.
func rest(t *testing.T, v *Viewer) (stdout, stderr []byte) {
	t.Helper()
	for {
		c, err := v.Next(t.Context())
		if errors.Is(err, io.EOF) {
			return stdout, stderr
		}
		if err != nil {
			t.Fatal(err)
		}
		if c.Stream == testStream {
			stdout = append(stdout, c.Data...)
		} else {
			stderr = append(stderr, c.Data...)
		}
	}
}

func TestAttachedUsersReceiveSameOutput(t *testing.T) {
	all, view := testViews()
	early, whole := view(false), view(true)
	all.write(testStream, []byte("name? "))
	late := view(false)
	all.write(testStream, []byte("\x00\xff\r\n"))
	all.end()
	for _, test := range []struct {
		viewer *Viewer
		want   string
	}{{early, "name? \x00\xff\r\n"}, {whole, "name? \x00\xff\r\n"}, {late, "\x00\xff\r\n"}} {
		if got, _ := rest(t, test.viewer); string(got) != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}

func TestSlowAttachedUserDoesNotStopProgram(t *testing.T) {
	all, view := testViews()
	slow := view(false)
	chunk := bytes.Repeat([]byte("x"), 64<<10)
	for range 100 {
		all.write(testStream, chunk) // never waits
	}
	if c, err := slow.Next(t.Context()); err != nil || len(c.Data) != len(chunk) {
		t.Fatalf("got %d bytes, %v", len(c.Data), err)
	}
	all.end()
	got, notice := rest(t, slow)
	if len(got) != viewerBuffer-len(chunk) || !strings.Contains(string(notice), "[warren: 5505024 bytes of output were skipped here") {
		t.Errorf("got %d bytes and the notice %q", len(got), notice)
	}
}

func TestProgramWaitsForUserWhoNeedsAllOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, view := testViews()
		owner := view(true)
		const total = 100
		written := 0
		go func() {
			for range total {
				all.write(testStream, make([]byte, 64<<10))
				written++
			}
			all.end()
		}()
		synctest.Wait()
		if written != viewerBuffer/(64<<10) {
			t.Errorf("the program wrote %d chunks that nobody has read", written)
		}
		if got, notice := rest(t, owner); len(got) != total*64<<10 || notice != nil {
			t.Errorf("got %d bytes and the notice %q, want all bytes", len(got), notice)
		}
	})
}

func TestProgramContinuesWhenAttachedUserLeaves(t *testing.T) {
	for name, release := range map[string]func(*views, *Viewer){
		"viewer closed":    func(_ *views, v *Viewer) { v.Close() },
		"output discarded": func(all *views, _ *Viewer) { all.end() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all, view := testViews()
				owner := view(true)
				all.write(testStream, make([]byte, viewerBuffer))
				done := make(chan struct{})
				go func() {
					all.write(testStream, []byte("more"))
					close(done)
				}()
				synctest.Wait()
				release(all, owner)
				<-done
			})
		})
	}
}

// read reads the viewer's output until it ends with a text.
func (b *bench) read(v *Viewer, end string) {
	b.t.Helper()
	var text []byte
	for !bytes.HasSuffix(text, []byte(end)) {
		c, err := v.Next(b.t.Context())
		if err != nil {
			b.t.Fatalf("got %q and %v, want %q", text, err, end)
		}
		text = append(text, c.Data...)
	}
}

func (b *bench) view(id string) *Viewer {
	b.t.Helper()
	v, err := b.View(id, true)
	if err != nil {
		b.t.Fatal(err)
	}
	return v
}

// typeInto writes to the standard input of a container, like a user who then disconnects.
func (b *bench) typeInto(id, text string) {
	b.t.Helper()
	pipe, err := b.Stdin(id)
	if err != nil {
		b.t.Fatal(err)
	}
	if _, err := io.WriteString(pipe, text); err != nil {
		b.t.Fatal(err)
	}
	if err := pipe.Close(); err != nil {
		b.t.Fatal(err)
	}
}

func TestStandardInputStaysOpenAcrossUsersAndAgents(t *testing.T) {
	for name, tty := range map[string]bool{"pipe": false, "terminal": true} {
		t.Run(name, func(t *testing.T) {
			l := containerdlab.Start(t)
			options := testOptions(t, l)
			b := openBench(t, options)
			image, err := b.Pull(t.Context(), l.Registry+"/test:1", nil)
			if err != nil {
				t.Fatal(err)
			}
			b.image = image
			c := b.container("asks", "ask")
			c.Spec.Container.Stdin, c.Spec.Container.Tty = true, tty
			// Users can also attach to a task whose output is not stored.
			c.Spec.Log = &warrenv1.LogOptions{Driver: warrenv1.LogDriver_LOG_DRIVER_NONE}
			if _, err := b.Create(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			v := b.view(c.ID)
			if tty {
				if err := b.ResizeTerminal(t.Context(), c.ID, 50, 132); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := b.Start(t.Context(), c.ID); err != nil {
				t.Fatal(err)
			}
			b.read(v, "name? ")
			b.typeInto(c.ID, "ann\n")
			b.read(v, "hello ann, name? ")

			// Simulate a crash of the agent: see TestContainerOutputContinuesAfterAgentRestart.
			b.dropOutput(c.ID)
			second := openBench(t, options)
			if err := second.Reattach(t.Context(), c.ID); err != nil {
				t.Fatal(err)
			}
			v = second.view(c.ID)
			second.typeInto(c.ID, "bob\n")
			second.read(v, "hello bob, name? ")
			if got := second.output("asks"); got != "" {
				t.Errorf("got stored output %q, want none", got)
			}
			if tty {
				second.typeInto(c.ID, "size\n")
				second.read(v, "50 132, name? ")
				second.typeInto(c.ID, "\x04")
			} else if err := second.CloseStdin(t.Context(), c.ID); err != nil {
				t.Fatal(err)
			}
			second.read(v, "bye")
			if code, err := second.WaitExit(t.Context(), c.ID); code != 3 || err != nil {
				t.Errorf("got exit code %d, %v; want 3", code, err)
			}
		})
	}
}

func TestStandardInputIsEmptyByDefault(t *testing.T) {
	b := newBench(t)
	c := b.container("alone", "ask")
	b.run(c)
	if e := b.exit(c.ID); e.Code != 3 {
		t.Errorf("got exit %+v, want code 3 after the end of the input", e)
	}
	if _, err := b.Stdin(c.ID); !errors.Is(err, syscall.ENOENT) {
		t.Errorf("Stdin: got %v, want ENOENT", err)
	}
}
