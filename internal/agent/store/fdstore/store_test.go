package fdstore

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// manager simulates systemd, with the functions that the store uses.
type manager struct {
	t    *testing.T
	conn *net.UnixConn
	held map[string][]int // descriptors by name
}

func newManager(t *testing.T) *manager {
	t.Helper()
	address := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: address})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", address)
	return &manager{t: t, conn: conn, held: map[string][]int{}}
}

// receive handles the next message from the store.
func (m *manager) receive() {
	m.t.Helper()
	text, rights := make([]byte, 4096), make([]byte, 4096)
	if err := m.conn.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		m.t.Fatal(err)
	}
	n, rn, _, _, err := m.conn.ReadMsgUnix(text, rights)
	if err != nil {
		m.t.Fatal(err)
	}
	fields := map[string]string{}
	for line := range strings.SplitSeq(string(text[:n]), "\n") {
		key, value, _ := strings.Cut(line, "=")
		fields[key] = value
	}
	name := fields["FDNAME"]
	switch {
	case fields["FDSTORE"] == "1" && fields["FDPOLL"] == "0":
		messages, err := unix.ParseSocketControlMessage(rights[:rn])
		if err != nil || len(messages) != 1 {
			m.t.Fatalf("%v in %q", err, rights[:rn])
		}
		fds, err := unix.ParseUnixRights(&messages[0])
		if err != nil {
			m.t.Fatal(err)
		}
		m.held[name] = append(m.held[name], fds...)
	case fields["FDSTOREREMOVE"] == "1":
		for _, fd := range m.held[name] {
			unix.Close(fd)
		}
		delete(m.held, name)
	default:
		m.t.Fatalf("got message %q", text[:n])
	}
}

// giveBack passes copies of the files in m.held to s, as systemd does when it restarts a process. s
// is the store of the new process.
func (m *manager) giveBack(s *Store) {
	m.t.Helper()
	for name, fds := range m.held {
		for _, fd := range fds {
			again, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
			if err != nil {
				m.t.Fatal(err)
			}
			s.inherited[name] = append(s.inherited[name], os.NewFile(uintptr(again), name))
		}
	}
}

func pipe(t *testing.T) (*os.File, *os.File) {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reader.Close(); writer.Close() })
	return reader, writer
}

func TestStoredPipeKeepsContentAfterRestart(t *testing.T) {
	m := newManager(t)
	first := Inherit()
	reader, writer := pipe(t)
	if err := first.Keep("a.stdout", reader); err != nil {
		t.Fatal(err)
	}
	m.receive()
	reader.Close()
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := writer.WriteString("last words"); err != nil {
		t.Fatal(err)
	}
	writer.Close()

	second := Inherit()
	m.giveBack(second)
	if got := second.Inherited(); !slices.Equal(got, []string{"a.stdout"}) {
		t.Errorf("got inherited files %q, want a.stdout", got)
	}
	got := second.Take("a.stdout")
	if got == nil || second.Take("a.stdout") != nil {
		t.Fatal("want the file from the first Take and nil from the second")
	}
	defer got.Close()
	if text, err := io.ReadAll(got); err != nil || !bytes.Equal(text, []byte("last words")) {
		t.Errorf("got %q, error %v; want the last words", text, err)
	}
	if err := second.Drop("a.stdout"); err != nil {
		t.Fatal(err)
	}
	m.receive()
	if len(m.held) > 0 {
		t.Errorf("got held files %v after Drop, want none", m.held)
	}
}

func TestFileStoreClosesDroppedFile(t *testing.T) {
	newManager(t)
	s := Inherit()
	reader, writer := pipe(t)
	s.inherited["a.stdout"] = []*os.File{reader}
	if err := s.Drop("a.stdout"); err != nil {
		t.Fatal(err)
	}
	if _, err := writer.WriteString("to nobody"); err == nil {
		t.Error("the pipe is still open for reading")
	}
	if got := s.Inherited(); len(got) > 0 {
		t.Errorf("got inherited files %q, want none", got)
	}
}

func TestFileStoreIsFullIfNamesAreTooLong(t *testing.T) {
	m := newManager(t)
	s := Inherit()
	reader, _ := pipe(t)
	var names []string
	for s.size+200 < maxNames {
		names = append(names, strings.Repeat("n", 100)+strconv.Itoa(len(names)))
		s.hold(names[len(names)-1])
	}
	rest := strings.Repeat("r", maxNames-s.size-1)
	if err := s.Keep(rest+"r", reader); !errors.Is(err, ErrFull) {
		t.Errorf("got %v for a name that is one byte too long, want %v", err, ErrFull)
	}
	if err := s.Keep(rest, reader); err != nil {
		t.Errorf("got %v for a name that fits", err)
	}
	m.receive()

	// start starts a process that receives these names in its environment, as from systemd.
	start := func(names string) error {
		next := exec.CommandContext(t.Context(), "true")
		next.Env = []string{"LISTEN_FDNAMES=" + names}
		return next.Run()
	}
	all := strings.Join(append(names, rest), ":")
	if err := start(all); err != nil {
		t.Errorf("the next process cannot start: %v", err)
	}
	if err := start(all + ":r"); !errors.Is(err, unix.E2BIG) {
		t.Errorf("got %v with one more name, want %v: the limit is too low", err, unix.E2BIG)
	}

	if err := s.Drop(rest); err != nil {
		t.Fatal(err)
	}
	m.receive()
	if err := s.Keep("next", reader); err != nil {
		t.Errorf("got %v after another file was dropped", err)
	}
	m.receive()
}

func TestFileStoreKeepsNothingWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	s := Inherit()
	reader, _ := pipe(t)
	if err := s.Keep("a", reader); err != nil {
		t.Error(err)
	}
	if err := s.Drop("a"); err != nil {
		t.Error(err)
	}
	if s.Take("a") != nil || len(s.Inherited()) > 0 {
		t.Error("got a file, want none without systemd")
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func TestFileStoreReconnectsAfterSystemdRestart(t *testing.T) {
	m := newManager(t)
	s := Inherit()
	if err := s.Drop("a"); err != nil {
		t.Fatal(err)
	}
	m.conn.Close()
	if err := s.Drop("b"); err == nil {
		t.Error("got no error although systemd does not listen")
	}
	next := newManager(t)
	s.socket = os.Getenv("NOTIFY_SOCKET")
	next.held["c"] = nil
	if err := s.Drop("c"); err != nil {
		t.Fatal(err)
	}
	next.receive()
}
