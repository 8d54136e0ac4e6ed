package mirrors

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// manager is the manager's end of a stream.
type manager struct {
	in  chan *warrenv1.RelayResponse
	out chan *warrenv1.VolumeData
}

func newManager(messages ...*warrenv1.RelayResponse) *manager {
	m := &manager{in: make(chan *warrenv1.RelayResponse, 8), out: make(chan *warrenv1.VolumeData, 64)}
	for _, message := range messages {
		m.in <- message
	}
	return m
}

func (m *manager) Send(r *warrenv1.RelayRequest) error {
	m.out <- r.GetVolumeData()
	return nil
}

func (m *manager) Receive(ctx context.Context) (*warrenv1.RelayResponse, error) {
	select {
	case r := <-m.in:
		return r, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// pass returns the data of all messages up to the next one with `done`.
func (m *manager) pass() []byte {
	var data bytes.Buffer
	for part := range m.out {
		if data.Write(part.GetData()); part.GetDone() {
			break
		}
	}
	return data.Bytes()
}

func put(t *testing.T, dir string, files map[string]string) string {
	t.Helper()
	for name, text := range files {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// expect checks the files of a folder, and that nothing is left beside the folder.
func expect(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		text, _ := os.ReadFile(filepath.Join(dir, entry.Name()))
		got[entry.Name()] = string(text)
	}
	if beside, _ := os.ReadDir(filepath.Dir(dir)); err != nil || !maps.Equal(got, want) || len(beside) != 1 {
		t.Errorf("got the files %v beside %v, %v; want %v", got, beside, err, want)
	}
}

var volume = &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "pgdata"}}

func TestImageFillsOnlyEmptyVolume(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	if empty, err := n.Prepare(t.Context(), "v1"); !empty || err != nil {
		t.Fatalf("got %v, %v", empty, err)
	}
	image := put(t, t.TempDir(), map[string]string{"a": "first"})
	if err := errors.Join(os.Chmod(image, 0o750), n.Fill(t.Context(), "v1", image)); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(n.data); err != nil || info.Mode().Perm() != 0o750 {
		t.Errorf("got %v, %v, want the mode of the image's folder", info, err)
	}
	if err := n.Fill(t.Context(), "v1", put(t, t.TempDir(), map[string]string{"a": "second", "b": "second"})); err != nil {
		t.Fatal(err)
	}
	expect(t, n.data, map[string]string{"a": "first"})
	if sizes := n.Sizes(t.Context(), []string{"other", "v1"}); len(sizes) != 1 || sizes[0].GetVolumeId() != "v1" {
		t.Errorf("got the sizes %v", sizes)
	}
	n.until("the helpers have no leases", func() bool { return len(n.status.Users) == 0 })
}

// A takeover is a power cut for the file system, at any moment of a fill or a restore.
func TestPrepareRepairsInterruptedChanges(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	put(t, n.data, map[string]string{"a": "moved"})
	put(t, filepath.Join(n.data, "../image"), map[string]string{"b": "not moved yet"})
	put(t, filepath.Join(n.data, "../new"), map[string]string{"c": "of an incomplete restore"})
	if empty, err := n.Prepare(t.Context(), "v1"); empty || err != nil {
		t.Fatalf("got %v, %v", empty, err)
	}
	expect(t, n.data, map[string]string{"a": "moved", "b": "not moved yet"})
}

func TestMissingDataFolderIsNotCreatedAgain(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	if err := os.Remove(n.data); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Prepare(t.Context(), "v1"); err == nil || errors.Is(err, workload.ErrTransient) {
		t.Errorf("got %v, want that the task is rejected", err)
	}
	if _, err := os.Stat(n.data); err == nil {
		t.Error("an empty folder has replaced the data")
	}
}

func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	put(t, n.data, map[string]string{"a": "saved"})
	backup := newManager()
	if err := n.Read(t.Context(), &warrenv1.ReadVolumePurpose{VolumeId: "v1"}, backup); err != nil {
		t.Fatal(err)
	}
	archive, newer := backup.pass(), map[string]string{"a": "changed", "b": "new"}
	put(t, n.data, newer)
	restore := func(data []byte, replace bool) error {
		return n.Write(t.Context(), &warrenv1.WriteVolumePurpose{Volume: volume, Replace: replace},
			newManager(&warrenv1.RelayResponse{Data: data}, &warrenv1.RelayResponse{Done: true}))
	}
	if err := restore(archive, false); err == nil || !strings.Contains(err.Error(), "volume pgdata is not empty") {
		t.Errorf("without --replace: %v", err)
	}
	if restore(archive[:len(archive)/2], true) == nil {
		t.Error("half an archive was restored")
	}
	expect(t, n.data, newer)
	if err := restore(archive, true); err != nil {
		t.Fatal(err)
	}
	expect(t, n.data, map[string]string{"a": "saved"})
}

// If the restore continued, its helper process would keep the volume mounted. Then the other copy
// could not take over.
func TestWithdrawalFailsUse(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	err := n.Use(t.Context(), "v1", func(ctx context.Context, _ string) error {
		n.until("it has a lease", func() bool { return len(n.status.Users) == 1 })
		if absent, _ := n.Absent("v1"); absent {
			t.Error("an offered volume is absent")
		}
		n.set(func() { n.status.Report.Offered = false })
		<-ctx.Done()
		return nil
	})
	if absent, _ := n.Absent("v1"); !absent || !errors.Is(err, errWithdrawn) {
		t.Errorf("got %v; absent: %t", err, absent)
	}
	n.until("the lease has ended", func() bool { return len(n.status.Users) == 0 })
}

func TestWithdrawalEndsRestore(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	put(t, n.data, map[string]string{"a": "kept"})
	result := make(chan error)
	go func() {
		result <- n.Write(t.Context(), &warrenv1.WriteVolumePurpose{Volume: volume, Replace: true}, newManager())
	}()
	n.until("the helper has a lease", func() bool { return len(n.status.Users) == 1 })
	n.set(func() { n.status.Report.Offered = false })
	if err := <-result; !errors.Is(err, errWithdrawn) {
		t.Errorf("got %v", err)
	}
	n.until("the lease has ended", func() bool { return len(n.status.Users) == 0 })
	n.set(func() { n.status.Report.Offered = true })
	n.until("the volume is offered", func() bool { return n.Reports().GetReports()[0].GetOffered() })
	if _, err := n.Prepare(t.Context(), "v1"); err != nil {
		t.Error(err)
	}
	expect(t, n.data, map[string]string{"a": "kept"})
}

// startImport starts to convert a plain volume, and waits for the end of the first pass.
func startImport(t *testing.T, files map[string]string) (n *node, plain string, m *manager, result <-chan error) {
	t.Helper()
	n, m = newNode(t), newManager()
	plain, err := n.Volumes.CreateNamed(volume, func(dir string) error {
		put(t, dir, files)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		defer close(m.out)
		ended <- n.Import(t.Context(), &warrenv1.ImportVolumePurpose{VolumeId: "v1", HoldId: "hold"}, m)
	}()
	n.set(func() { n.status.Report.Stored.Import, n.status.ImportPath = "hold", n.data })
	if data := m.pass(); len(data) > 0 {
		t.Error("the files were sent to the manager")
	}
	return n, plain, m, ended
}

func TestImportCopiesLastChanges(t *testing.T) {
	t.Parallel()
	n, plain, m, result := startImport(t, map[string]string{"a": "old", "b": "old"})
	put(t, plain, map[string]string{"a": "last write", "c": "new"})
	if err := os.Remove(filepath.Join(plain, "b")); err != nil {
		t.Fatal(err)
	}
	m.in <- &warrenv1.RelayResponse{SendChanges: true, Done: true}
	n.until("the daemon was told", func() bool { return len(n.imported) > 0 })
	expect(t, n.data, map[string]string{"a": "last write", "c": "new"})
	if err := <-result; err != nil {
		t.Error(err)
	}
}

func TestImportFailsIfDaemonFormatsAgain(t *testing.T) {
	t.Parallel()
	n, _, _, result := startImport(t, nil) // a helper that is being killed could still create files
	n.set(func() { n.status.ImportPath += "-2" })
	if err := <-result; err == nil || !strings.Contains(err.Error(), "interrupted the conversion") {
		t.Errorf("got %v", err)
	}
	if _, err := n.awaitLease("probe"); err != nil { // the daemon has read all earlier requests
		t.Fatal(err)
	}
	n.change(func() {
		if len(n.imported) > 0 {
			t.Errorf("the daemon was told %v", n.imported)
		}
	})
}

func TestSizesWithOldAndNewDaemon(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	if sizes := n.Sizes(t.Context(), []string{"v1"}); len(sizes) != 1 || sizes[0].GetSizeBytes() == 0 {
		t.Errorf("old daemon: got %v", sizes)
	}
	n.change(func() { n.usedBytes = 7 })
	if sizes := n.Sizes(t.Context(), []string{"v1"}); len(sizes) != 1 || sizes[0].GetSizeBytes() != 7 {
		t.Errorf("new daemon: got %v", sizes)
	}
}
