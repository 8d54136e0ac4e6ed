package restores

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/backups/resticunit"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/volumes/seed"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/restictest"
)

// node has one volume or folder, and implements Tasks.
type node struct {
	*testing.T
	*Server
	dir  string
	data *warrenv1.NodeData
	path string // of the data, unless the store chooses it
}

type mirror struct{ volumes.OwnDisk }

func (m mirror) Use(ctx context.Context, _ string, f func(context.Context, string) error) error {
	return f(ctx, m.Data)
}

func (m mirror) Stage(ctx context.Context, s volumes.Staging, step volumes.StagingStep) error {
	return m.Staging(s).Do(ctx, step)
}

func (*node) AwaitLostWriters(context.Context, string) error { return nil }

func volume(name string) *warrenv1.Volume {
	return &warrenv1.Volume{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.VolumeSpec{Name: name}}
}

var kinds = []string{"plain", "new plain", "folder", "at path", "new at path", "bind", "new bind", "mount point", "mirrored"}

// newNode returns a node whose data has the file "old", unless it is new.
func newNode(t *testing.T, kind string) *node {
	v := volume("v")
	n := &node{T: t, dir: t.TempDir(), data: &warrenv1.NodeData{Volume: v}}
	n.path = n.dir + "/srv/data"
	n.restart()
	kind, isNew := strings.CutPrefix(kind, "new ")
	switch kind {
	case "folder":
		v.Spec.Folder = &warrenv1.VolumeFolder{Path: "data"}
	case "at path":
		v.Spec.Folder = &warrenv1.VolumeFolder{Path: "data", NodePath: n.path}
	case "mirrored":
		v.Spec.Mirrored = true
	case "mount point":
		if cmp.Or(os.MkdirAll(n.path, 0o755), unix.Mount("test", n.path, "tmpfs", 0, "size=1m")) != nil {
			t.Skip("mounts need root")
		}
		t.Cleanup(func() { unix.Unmount(n.path, unix.MNT_DETACH) })
		fallthrough
	case "bind":
		n.data = &warrenv1.NodeData{NodePath: n.path}
	}
	t.Cleanup(n.settle)
	if isNew {
		return n
	}
	if n.data.Volume != nil && !v.Spec.Mirrored {
		_, err := n.Volumes.OpenFolder(t.Context(), v, seed.Use{}, func(string) {})
		n.must(err)
	}
	n.must(os.MkdirAll(n.folder(), 0o755), os.WriteFile(n.folder()+"/old", nil, 0o600))
	return n
}

func (n *node) must(errs ...error) {
	n.Helper()
	if err := cmp.Or(errs...); err != nil {
		n.Fatal(err)
	}
}

func (n *node) fails(err error, want string) {
	n.Helper()
	if !strings.Contains(fmt.Sprint(err), want) {
		n.Fatalf("got %v, want %q", err, want)
	}
}

// settle waits for the work in the background.
func (n *node) settle() {
	for _, lock := range n.locks.Range {
		lock.(*sync.Mutex).Lock()
		lock.(*sync.Mutex).Unlock() //nolint:staticcheck // only waits
	}
}

func (n *node) restart() {
	if n.Server != nil {
		n.settle()
	}
	store, err := volumes.Open(n.dir + "/volumes")
	n.must(err)
	n.Server = &Server{
		Restic: resticunit.New(n.Context(), n.dir+"/run", n.dir+"/cache"), Volumes: store, Tasks: n, Mirrors: mirror{volumes.OwnDisk{Data: n.path}},
	}
}

func (n *node) folder() string {
	dir, _ := n.Volumes.Named("v")
	return cmp.Or(dir, n.path)
}

// find returns all files of the node with a name.
func (n *node) find(pattern string) (paths []string) {
	n.settle()
	for depth := range 7 {
		found, _ := filepath.Glob(n.dir + strings.Repeat("/*", depth) + "/" + pattern)
		paths = append(paths, found...)
	}
	return paths
}

// has checks that the node has only this one of the files of tests, and has it in its data.
func (n *node) has(name string) {
	n.Helper()
	if got := slices.Concat(n.find("old"), n.find("r?"), n.find(".warren-*")); !slices.Equal(got, []string{n.folder() + "/" + name}) {
		n.Fatalf("the node has %q, want only %s", got, name)
	}
}

func (n *node) call(ctx context.Context, handler http.Handler, serve func(*restictest.Stream) error) error {
	stream := restictest.NewStream(ctx, handler)
	err := serve(stream)
	if stream.Done.Load() != (err == nil) {
		n.Errorf("done is %v after %v", stream.Done.Load(), err)
	}
	return err
}

// stage stages a folder with one file, which has the name of the restore.
func (n *node) stage(id string) error {
	_, err := n.Volumes.CreateNamed(volume(id), func(dir string) error {
		return cmp.Or(os.Chmod(dir, 0o710), os.WriteFile(dir+"/"+id, nil, 0o600))
	})
	n.must(err)
	defer n.Volumes.DeleteNamed(id)
	return n.call(n.Context(), nil, func(s *restictest.Stream) error {
		return n.Stage(n.Context(), &warrenv1.StageRestorePurpose{RestoreId: id, Data: n.data, FromVolumeId: id}, s)
	})
}

func (n *node) finish(id string, discard bool) error {
	return n.call(n.Context(), nil, func(s *restictest.Stream) error {
		return n.Finish(n.Context(), &warrenv1.FinishRestorePurpose{RestoreId: id, Data: []*warrenv1.NodeData{n.data}, Discard: discard}, s)
	})
}

func (n *node) setState(from, to string) {
	record := n.find(from)[0]
	n.must(os.Rename(record, filepath.Dir(record)+"/"+to))
}

func TestFinishSurvivesRestartsAndRepetition(t *testing.T) {
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, kind)
			n.fails(n.finish("r1", false), "missing")
			n.must(n.finish("r1", true), n.stage("r1"), n.stage("r2"), n.finish("r1", true))
			n.fails(n.finish("r1", false), "missing")
			n.setState("staged", "exchanging") // killed before the exchange
			n.restart()
			n.must(n.finish("r2", false))
			n.has("r2")
			n.setState("finished", "exchanging") // killed after it
			n.restart()
			n.must(n.finish("r2", false), os.Rename(n.folder()+"/r2", n.folder()+"/r3"), n.finish("r2", true), n.finish("r2", false))
			n.has("r3")
			if info, _ := os.Stat(n.folder()); info.Mode().Perm() != 0o710 {
				t.Errorf("the folder has the mode %v", info.Mode())
			}
			if kind == "folder" && len(n.Volumes.ListWritten()) != 1 {
				t.Error("a deploy would overwrite the restored files")
			}
			if _, exists := n.Volumes.Named("v"); exists != (n.data.Volume != nil && kind != "mirrored") {
				t.Errorf("the volume exists: %v", exists)
			}
		})
	}
}

func TestUnfinishedRestoresLeaveOldFiles(t *testing.T) {
	for _, kind := range []string{"plain", "bind", "mount point", "mirrored"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, kind)
			n.must(n.stage("r1"), os.RemoveAll(filepath.Dir(n.find("r1")[0])))
			n.fails(n.finish("r1", false), "missing")
			n.must(n.stage("r2"), n.finish("r2", true))
			n.has("old")

			n.must(n.stage("r3"))
			parts := []*warrenv1.NodeBackupPart{{Data: n.data}}
			n.Sweep(t.Context(), &warrenv1.BackUpPurpose{Parts: parts})
			n.must(os.Chtimes(n.find("staged")[0], time.Time{}, time.Now().Add(-keepDespiteBackup)))
			n.Sweep(t.Context(), &warrenv1.BackUpPurpose{Parts: parts, BeforeRestore: true})
			n.Sweep(t.Context(), nil)
			if len(n.find("r3")) != 1 {
				t.Fatal("the staged files are gone")
			}
			n.Sweep(t.Context(), &warrenv1.BackUpPurpose{Parts: parts})
			n.has("old")
		})
	}
}

func TestStagedFilesAreDeletedWithVolume(t *testing.T) {
	n := newNode(t, "at path")
	n.must(n.stage("r1"), n.Volumes.DeleteNamed("v"))
	n.has("old")
	n.fails(n.stage("r2"), "has files already")
	n.has("old")
}

func TestStageRefusesPaths(t *testing.T) {
	n := newNode(t, "bind")
	n.Volumes.Hidden = []string{n.dir + "/volumes"}
	n.must(n.stage("r1"), os.Symlink(n.dir+"/volumes", n.dir+"/link"), os.WriteFile(n.dir+"/file", nil, 0o600))
	for path, want := range map[string]string{
		n.path + "/inner": "cannot replace both", n.dir + "/link": "belongs to Warren", n.dir + "/file": "another kind", "": "not an absolute",
	} {
		n.data.NodePath = path
		n.fails(n.stage("r1"), want)
	}
}

func TestFinishFollowsNoLinkOfTask(t *testing.T) {
	n, other := newNode(t, "mount point"), t.TempDir()
	n.must(n.stage("r1"))
	stage := n.find(".warren-*")[0]
	n.must(os.RemoveAll(stage), os.Symlink(other, stage), os.Mkdir(other+"/data", 0o700))
	n.fails(n.finish("r1", false), "symbolic link")
	n.must(n.finish("r1", true), os.Remove(other+"/data"))
	n.has("old")
}

func TestFinishWaitsForTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, "plain")
		mounts := []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "v"}}
		task := &warrenv1.Assignment{
			Spec: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Mounts: mounts}}, Volumes: map[string]*warrenv1.Volume{"v": n.data.Volume},
		}
		n.Volumes.Use("t1", task)
		n.must(n.stage("r1"))
		n.fails(n.finish("r1", false), "still uses")
		time.AfterFunc(time.Second, func() { n.Volumes.Remove("t1") })
		n.must(n.finish("r1", false))
		n.Volumes.Use("t2", task)
		n.must(n.finish("r1", false))
		n.has("r1")
	})
}

type command func(stdin io.Reader) error

func (c command) Run(_ context.Context, _ string, _ []string, stdin io.Reader, _ io.Writer) error {
	return c(stdin)
}

func TestRestoresWithRestic(t *testing.T) {
	restictest.Systemd(t)
	ctx, n, repository := t.Context(), newNode(t, "mount point"), restictest.NewRepository(t)
	save := func(job resticunit.Job) *warrenv1.RepositoryAccess {
		link := n.Restic.Connect(ctx, restictest.NewStream(ctx, repository))
		defer link.Close()
		job.Repository = repository.Access("")
		summary, err := link.Run(ctx, job)
		n.must(err)
		return repository.Access(summary.Snapshot)
	}
	stage := func(ctx context.Context, leader http.Handler, from *warrenv1.RepositoryAccess) error {
		return n.call(ctx, leader, func(s *restictest.Stream) error {
			return n.Stage(ctx, &warrenv1.StageRestorePurpose{RestoreId: "r1", Data: n.data, Repository: from}, s)
		})
	}
	source, content := t.TempDir(), bytes.Repeat([]byte("row\n"), 2<<20)
	n.must(os.WriteFile(source+"/r1", content, 0o600), os.Chown(source, 70, 71))
	folder := save(resticunit.Job{Args: []string{"backup", resticunit.Data}, Source: source})
	n.fails(stage(ctx, repository, folder), "no room")
	n.has("old")
	stream, end := context.WithCancel(ctx)
	defer end()
	n.fails(stage(stream, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { end() }), folder), "canceled")
	n.has("old")
	n.must(unix.Mount("", n.path, "", unix.MS_REMOUNT, "size=30m"), stage(ctx, repository, folder), n.finish("r1", false))
	n.has("r1")
	var top unix.Stat_t
	if unix.Stat(n.path, &top); top.Uid != 70 {
		t.Errorf("the folder belongs to %d", top.Uid)
	}

	file := save(resticunit.Job{Args: []string{"backup", resticunit.Data}, Source: n.path + "/r1"})
	n.data.NodePath = n.dir + "/file"
	n.must(os.WriteFile(n.data.NodePath, nil, 0o600), stage(ctx, repository, file), n.finish("r1", false))
	if got, _ := os.ReadFile(n.data.NodePath); !bytes.Equal(got, content) {
		t.Errorf("the file has %d bytes", len(got))
	}

	dump := save(resticunit.Job{Args: []string{"backup", "--stdin", "--stdin-filename", resticunit.Dump}, Stdin: bytes.NewReader(content)})
	load := func(from *warrenv1.RepositoryAccess, c command) error {
		n.Commands = c
		return n.call(ctx, repository, func(s *restictest.Stream) error {
			return n.Command(ctx, &warrenv1.RestoreCommandPurpose{Repository: from}, s)
		})
	}
	read := func(stdin io.Reader) error {
		if got, err := io.ReadAll(stdin); err == nil && !bytes.Equal(got, content) {
			t.Errorf("the input has ended after %d bytes", len(got))
		}
		return nil
	}
	n.must(load(dump, read))
	n.fails(load(file, read), "not found in snapshot")
	n.fails(load(dump, func(io.Reader) error { return errors.New("syntax error") }), "syntax error")
}
