package transfer

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/agent/volumes"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var errEnded = errors.New("the manager has ended the stream")

// stream simulates the manager. The channel `sent` has the agent's messages. The test writes the
// manager's messages to the channel `received`.
type stream struct {
	sent     chan *warrenv1.VolumeData
	received chan *warrenv1.RelayResponse
}

func newStream() *stream {
	return &stream{sent: make(chan *warrenv1.VolumeData, 1000), received: make(chan *warrenv1.RelayResponse, 1000)}
}

func (s *stream) Send(m *warrenv1.RelayRequest) error {
	data := m.GetVolumeData()
	data.Data = bytes.Clone(data.GetData()) // the sender uses its buffer again
	s.sent <- data
	return nil
}

func (s *stream) Receive(context.Context) (*warrenv1.RelayResponse, error) {
	m, ok := <-s.received
	if !ok {
		return nil, errEnded
	}
	return m, nil
}

func volume(id string) *warrenv1.Volume {
	return &warrenv1.Volume{Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.VolumeSpec{Name: "data-" + id}}
}

// newNode returns the store of a node that has the volume v1 with one file.
func newNode(t *testing.T, text string) (*volumes.Store, Transfer) {
	t.Helper()
	s, err := volumes.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if text != "" {
		write(t, s, text)
	}
	return s, Transfer{Store: s, Tasks: lostTasks(nil)}
}

// lostTasks simulates the tasks of a node. If it is not nil, lost tasks use all volumes until it is
// closed.
type lostTasks chan struct{}

func (l lostTasks) AwaitLostUsers(ctx context.Context, _ string) error {
	if l == nil {
		return nil
	}
	select {
	case <-l:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func write(t *testing.T, s *volumes.Store, text string) {
	t.Helper()
	dir, err := s.CreateNamed(volume("v1"), func(string) error { return nil })
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "file"), []byte(text), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func content(t *testing.T, s *volumes.Store, id string) string {
	t.Helper()
	dir, _ := s.Named(id)
	text, err := os.ReadFile(filepath.Join(dir, "file"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// backup returns the archive of a volume, in messages like those that a manager sends for a
// restore.
func backup(t *testing.T, node Transfer) []*warrenv1.RelayResponse {
	t.Helper()
	s := newStream()
	if err := node.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1"}, s); err != nil {
		t.Fatal(err)
	}
	var parts []*warrenv1.RelayResponse
	for {
		m := <-s.sent
		parts = append(parts, &warrenv1.RelayResponse{Data: m.GetData(), Done: m.GetDone()})
		if m.GetDone() {
			return parts
		}
	}
}

func TestVolumeBackupAndRestore(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes owners")
	}
	_, from := newNode(t, "old row")
	archive := backup(t, from)
	var noFiles bytes.Buffer // what `tar c .` writes in an empty folder
	w := tar.NewWriter(&noFiles)
	if err := errors.Join(w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "./", Mode: 0o755}), w.Close()); err != nil {
		t.Fatal(err)
	}
	empty := []*warrenv1.RelayResponse{{Data: noFiles.Bytes(), Done: true}}
	for _, c := range []struct {
		name, existing string
		replace        bool
		archive        []*warrenv1.RelayResponse
		want, problem  string
	}{
		{name: "missing volume", archive: archive, want: "old row"},
		{name: "replaced volume", existing: "new row", replace: true, archive: archive, want: "old row"},
		{name: "volume with files", existing: "new row", archive: archive, want: "new row", problem: "not empty"},
		{name: "interrupted archive", existing: "new row", replace: true, archive: archive[:len(archive)-1], want: "new row", problem: errEnded.Error()},
		{name: "incomplete archive", existing: "new row", replace: true, archive: []*warrenv1.RelayResponse{{Data: archive[1].GetData()[:50], Done: true}}, want: "new row", problem: "archive"},
		{name: "archive without files", existing: "new row", replace: true, archive: empty, want: "new row", problem: "the archive contains no files"},
	} {
		t.Run(c.name, func(t *testing.T) {
			node, to := newNode(t, c.existing)
			s := newStream()
			for _, m := range c.archive {
				s.received <- m
			}
			close(s.received)
			err := to.Write(t.Context(), &warrenv1.WriteVolumePurpose{Volume: volume("v1"), Replace: c.replace}, s)
			if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
				t.Errorf("got error %v, want %q", err, c.problem)
			}
			if got := content(t, node, "v1"); got != c.want {
				t.Errorf("the volume contains %q, want %q", got, c.want)
			}
		})
	}
}

func TestDamagedVolumeIsNotCopied(t *testing.T) {
	node, from := newNode(t, "text")
	dir, _ := node.Named("v1")
	// The next agent cannot move the files of an image from something that is not a folder.
	if err := os.WriteFile(filepath.Join(filepath.Dir(dir), "image"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	node, err := volumes.Open(filepath.Dir(node.NamedDir()))
	if err != nil {
		t.Fatal(err)
	}
	from.Store = node
	for _, moving := range []bool{false, true} {
		err := from.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1", Moving: moving}, newStream())
		if err == nil || !strings.Contains(err.Error(), "is damaged") {
			t.Errorf("moving %t: got error %v", moving, err)
		}
	}
	if err := from.Write(t.Context(), &warrenv1.WriteVolumePurpose{Volume: volume("v1")}, newStream()); err == nil || !strings.Contains(err.Error(), "is damaged") {
		t.Errorf("restore without --replace: got error %v", err)
	}
}

// A restore is possible while a volume is copied to another node. The move must not continue with the
// old folder, whose files are deleted.
func TestVolumeMoveFailsIfVolumeReplaced(t *testing.T) {
	source, from := newNode(t, "old")
	s := newStream()
	read := make(chan error, 1)
	go func() {
		read <- from.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1", Moving: true}, s)
	}()
	for done := false; !done; { // the first pass
		done = (<-s.sent).GetDone()
	}
	if err := source.ReplaceNamed(volume("v1"), func(dir string) error {
		return os.WriteFile(filepath.Join(dir, "file"), []byte("restored"), 0o600)
	}); err != nil {
		t.Fatal(err)
	}
	s.received <- &warrenv1.RelayResponse{SendChanges: true, Done: true}
	if err := <-read; err == nil || !strings.Contains(err.Error(), "was replaced") {
		t.Errorf("got error %v", err)
	}
}

// The node was disconnected, so the managers have marked its task as lost. But the task still runs,
// and may change files until it ends.
func TestVolumeMoveWaitsUntilTasksEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, from := newNode(t, "old")
		source.Use("t1", &warrenv1.Assignment{
			Spec: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Mounts: []*warrenv1.Mount{
				{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"},
			}}},
			Volumes: map[string]*warrenv1.Volume{"data": volume("v1")},
		})
		s := newStream()
		read := make(chan error, 1)
		go func() {
			read <- from.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1", Moving: true}, s)
		}()
		for done := false; !done; { // the first pass
			done = (<-s.sent).GetDone()
		}
		s.received <- &warrenv1.RelayResponse{SendChanges: true, Done: true}
		select {
		case <-s.sent:
			t.Error("the last pass has begun while a task runs")
		case <-time.After(100 * time.Millisecond):
		}
		if err := errors.Join(source.Remove("t1"), <-read); err != nil {
			t.Error(err)
		}
	})
}

// For the managers, a lost task has ended, so they report that the files belong together.
func TestVolumeBackupWaitsForLostTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, from := newNode(t, "text")
		lost := make(lostTasks)
		from.Tasks = lost
		s := newStream()
		read := make(chan error, 1)
		go func() { read <- from.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1"}, s) }()
		select {
		case <-s.sent:
			t.Error("the backup has begun while a lost task runs")
		case <-time.After(100 * time.Millisecond):
		}
		close(lost)
		if err := <-read; err != nil {
			t.Error(err)
		}
	})
}

func TestVolumeMoveSendsLaterChanges(t *testing.T) {
	source, from := newNode(t, "first")
	target, to := newNode(t, "")
	reading, writing := newStream(), newStream()
	read, written := make(chan error, 1), make(chan error, 1)
	go func() {
		read <- from.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1", Moving: true}, reading)
	}()
	go func() {
		written <- to.Write(t.Context(), &warrenv1.WriteVolumePurpose{Volume: volume("v1"), Moving: true}, writing)
	}()
	for _, next := range []*warrenv1.RelayResponse{{SendChanges: true}, {SendChanges: true, Done: true}, nil} {
		for {
			m := <-reading.sent
			writing.received <- &warrenv1.RelayResponse{Data: m.GetData()}
			if m.GetDone() {
				break
			}
		}
		if next != nil {
			write(t, source, "changed "+next.String())
			reading.received <- next
		}
	}
	writing.received <- &warrenv1.RelayResponse{Done: true}
	if err := errors.Join(<-read, <-written); err != nil {
		t.Fatal(err)
	}
	if got, want := content(t, target, "v1"), content(t, source, "v1"); got != want {
		t.Errorf("the moved volume contains %q, want %q", got, want)
	}
}

func TestNodeFolderIsRenamedOnlyAfterCompleteMove(t *testing.T) {
	for _, confirmed := range []bool{false, true} {
		node, from := newNode(t, "")
		v, path := volume("v1"), t.TempDir()+"/wiki"
		v.Spec.Folder = &warrenv1.VolumeFolder{Path: path, NodePath: path}
		if err := node.ReplaceNamed(v, func(dir string) error { return os.WriteFile(dir+"/page", nil, 0o600) }); err != nil {
			t.Fatal(err)
		}
		s := newStream()
		s.received <- &warrenv1.RelayResponse{SendChanges: true, Done: true}
		want := path + "/page"
		if confirmed {
			s.received <- &warrenv1.RelayResponse{Done: true}
			want = path + ".moved-*/page"
		}
		close(s.received)
		err := from.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1", Moving: true}, s)
		if found, _ := filepath.Glob(want); len(found) != 1 || (err == nil) != confirmed {
			t.Errorf("%s: got %q, %v", want, found, err)
		}
	}
}
