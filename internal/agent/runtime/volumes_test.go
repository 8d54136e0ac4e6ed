package runtime

import (
	"archive/tar"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// volumeBench returns a bench with an image that declares volumes.
func volumeBench(t *testing.T) *bench {
	t.Helper()
	b := newBench(t)
	dir := func(name string, mode int64, uid, gid int) containerdlab.File {
		return containerdlab.File{Header: tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: mode, Uid: uid, Gid: gid}}
	}
	b.pullVariant("volumes:1", func(c *v1.Config) {
		c.Volumes = map[string]struct{}{"/data": {}, "/empty/": {}, "/link": {}, "/missing/folder": {}}
	},
		dir("data/", 0o2770, 1000, 1001),
		containerdlab.File{
			Header: tar.Header{Name: "data/file", Mode: 0o640, Uid: 1000, Gid: 1001, PAXRecords: map[string]string{"SCHILY.xattr.user.colour": "blue"}},
			Text:   "of the image\n",
		},
		dir("data/folder/", 0o755, 0, 0),
		containerdlab.File{Header: tar.Header{Name: "data/folder/inner", Mode: 0o4755}, Text: "in a folder\n"},
		containerdlab.File{Header: tar.Header{Name: "data/link", Typeflag: tar.TypeSymlink, Linkname: "folder/inner", Uid: 1000, Gid: 1001}},
		dir("empty/", 0o1777, 0, 0),
		dir("real/", 0o755, 1000, 1001),
		containerdlab.File{Header: tar.Header{Name: "real/file", Mode: 0o644}, Text: "behind a link\n"},
		containerdlab.File{Header: tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "/real"}},
	)
	return b
}

// ran runs one attempt of a task and returns its output and exit code. The container runs the test
// program as the user "app", with a read-only root file system.
func (b *bench) ran(task, attempt string, mounts []*warrenv1.Mount, args ...string) (string, uint32) {
	b.t.Helper()
	c := b.container(task, args...)
	c.ID = task + "-" + attempt
	c.Spec.Container.User, c.Spec.Container.ReadOnly, c.Spec.Container.Mounts = "app", true, mounts
	before := b.output(task)
	b.run(c)
	code := b.exit(c.ID).Code
	output := strings.TrimPrefix(b.output(task), before)
	if err := b.Remove(b.t.Context(), c.ID); err != nil {
		b.t.Fatal(err)
	}
	return output, code
}

func TestTaskVolumesDeclaredByImage(t *testing.T) {
	b := volumeBench(t)
	for i, step := range []struct {
		task string
		args []string
		want string
	}{
		{"first", []string{"cat", "/data/file"}, "of the image\n"},
		{"first", []string{"cat", "/link/file"}, "behind a link\n"},
		{"first", []string{"write", "/data/file"}, ""},
		{"first", []string{"write", "/empty/new"}, ""},
		{"first", []string{"write", "/real/new"}, ""}, // the same folder as /link
		{"first", []string{"cat", "/data/file"}, "written\n"},
		{"first", []string{"cat", "/empty/new"}, "written\n"},
		{"second", []string{"cat", "/data/file"}, "of the image\n"},
	} {
		if got, code := b.ran(step.task, string(rune('1'+i)), nil, step.args...); got != step.want || code != 0 {
			t.Errorf("%s %v: got %q and exit code %d, want %q", step.task, step.args, got, code, step.want)
		}
	}
	if got, code := b.ran("first", "9", nil, "write", "/missing/folder/new"); code != 1 || !strings.Contains(got, "permission denied") {
		t.Errorf("a volume without a folder in the image: got %q and exit code %d, want that it belongs to root", got, code)
	}

	volumes := b.options.Volumes.Dir()
	for path, want := range map[string]struct {
		mode     uint32
		uid, gid uint32
	}{
		"second/%2Fdata":             {syscall.S_IFDIR | 0o2770, 1000, 1001},
		"second/%2Fdata/file":        {syscall.S_IFREG | 0o640, 1000, 1001},
		"second/%2Fempty":            {syscall.S_IFDIR | 0o1777, 0, 0},
		"second/%2Flink":             {syscall.S_IFDIR | 0o755, 1000, 1001},
		"second/%2Fmissing%2Ffolder": {syscall.S_IFDIR | 0o755, 0, 0},
	} {
		var stat syscall.Stat_t
		if err := syscall.Lstat(filepath.Join(volumes, path), &stat); err != nil {
			t.Error(err)
		} else if stat.Mode != want.mode || stat.Uid != want.uid || stat.Gid != want.gid {
			t.Errorf("%s: got mode %o and owner %d:%d, want %o and %d:%d", path, stat.Mode, stat.Uid, stat.Gid, want.mode, want.uid, want.gid)
		}
	}
	colour := make([]byte, 16)
	if n, err := unix.Getxattr(filepath.Join(volumes, "second/%2Fdata/file"), "user.colour", colour); err != nil || string(colour[:n]) != "blue" {
		t.Errorf("got attribute %q, %v", colour[:max(n, 0)], err)
	}
}

func TestMountReplacesVolumeOfImage(t *testing.T) {
	b := volumeBench(t)
	source := t.TempDir()
	if err := os.WriteFile(filepath.Join(source, "file"), []byte("of the node\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	mounts := []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: source, Target: "/data"}}
	if got, code := b.ran("mounted", "1", mounts, "cat", "/data/file"); got != "of the node\n" || code != 0 {
		t.Errorf("got %q and exit code %d", got, code)
	}
	if _, err := os.Stat(filepath.Join(b.options.Volumes.Dir(), "mounted/%2Fdata")); !os.IsNotExist(err) {
		t.Errorf("a volume was created that nobody uses: %v", err)
	}
}

func TestImageVolumeFailsIfPathIsFile(t *testing.T) {
	b := newBench(t)
	b.pullVariant("wrong-volume:1", func(c *v1.Config) { c.Volumes = map[string]struct{}{"/etc/passwd": {}} })
	_, err := b.Create(t.Context(), b.container("wrong", "sleep"))
	if err == nil || !strings.Contains(err.Error(), "volume /etc/passwd: the image has a file at the path of the volume") {
		t.Errorf("got error %v", err)
	}
}

// namedVolume returns a mount of the volume "data", and the volumes of an assignment with this
// mount.
func namedVolume(target string, change func(*warrenv1.Mount)) (*warrenv1.Mount, map[string]*warrenv1.Volume) {
	m := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: target, Volume: &warrenv1.VolumeMount{}}
	if change != nil {
		change(m)
	}
	return m, map[string]*warrenv1.Volume{"data": {
		Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data", Options: m.GetVolume().GetOptions()},
	}}
}

// ranWith runs a task that mounts a named volume, and returns its output and exit code.
func (b *bench) ranWith(task, target string, change func(*warrenv1.Mount), args ...string) (string, uint32) {
	b.t.Helper()
	c := b.container(task, args...)
	var m *warrenv1.Mount
	m, c.Volumes = namedVolume(target, change)
	c.Spec.Container.Mounts = []*warrenv1.Mount{m}
	var err error
	if c.VolumeDirs, err = b.OpenVolumes(b.t.Context(), c, func(string) {}); err != nil {
		return err.Error(), 0
	}
	b.run(c)
	code := b.exit(c.ID).Code
	output := b.output(task)
	if err := b.Remove(b.t.Context(), c.ID); err != nil {
		b.t.Fatal(err)
	}
	return output, code
}

// After a reboot, the disk with the volumes is not mounted. The task must not start with a new,
// empty volume, because nobody would notice the loss of its data.
func TestMissingVolumeOfRestartedTaskIsNotCreated(t *testing.T) {
	b := volumeBench(t)
	c := b.container("restarted", "cat", "/data/file")
	m, named := namedVolume("/data", nil)
	c.Spec.Container.Mounts, c.Volumes, c.Attempt = []*warrenv1.Mount{m}, named, 2
	if _, err := b.OpenVolumes(t.Context(), c, func(string) {}); err == nil || !strings.Contains(err.Error(), "the volume's data is missing") {
		t.Errorf("got error %v", err)
	}
	if _, exists := b.options.Volumes.Named("v1"); exists {
		t.Error("an empty volume replaces the missing one")
	}
}

func TestNamedVolumeContentInContainers(t *testing.T) {
	b := volumeBench(t)
	readOnly := func(m *warrenv1.Mount) { m.ReadOnly = true }
	subpath := func(path string) func(*warrenv1.Mount) {
		return func(m *warrenv1.Mount) { m.Volume.Subpath = path }
	}
	for i, step := range []struct {
		target string
		change func(*warrenv1.Mount)
		args   []string
		want   string
		code   uint32
	}{
		{"/missing", nil, []string{"cat", "/missing/file"}, "no such file", 1}, // the volume stays empty
		{"/data", nil, []string{"cat", "/data/file"}, "of the image\n", 0},     // an empty volume is filled
		{"/data", nil, []string{"write", "/data/file"}, "", 0},
		{"/srv", readOnly, []string{"cat", "/srv/file"}, "written\n", 0},
		{"/srv", readOnly, []string{"write", "/srv/file"}, "read-only file system", 1},
		{"/srv", subpath("folder"), []string{"cat", "/srv/inner"}, "in a folder\n", 0},
		{"/srv", subpath("nothing"), nil, "volume data: the volume has no folder nothing", 0},
	} {
		task := "t" + string(rune('1'+i))
		if got, code := b.ranWith(task, step.target, step.change, step.args...); !strings.Contains(got, step.want) || code != step.code {
			t.Errorf("%s %v: got %q and exit code %d, want %q and %d", step.target, step.args, got, code, step.want, step.code)
		}
		if err := b.options.Volumes.Remove(task); err != nil {
			t.Error(err)
		}
	}

	dir, ok := b.options.Volumes.Named("v1")
	if !ok {
		t.Fatal("the volume does not exist after its tasks")
	}
	for path, want := range map[string]struct {
		mode     uint32
		uid, gid uint32
	}{
		"":             {syscall.S_IFDIR | 0o2770, 1000, 1001},
		"file":         {syscall.S_IFREG | 0o640, 1000, 1001},
		"folder/inner": {syscall.S_IFREG | 0o4755, 0, 0},
		"link":         {syscall.S_IFLNK | 0o777, 1000, 1001},
	} {
		var stat syscall.Stat_t
		if err := syscall.Lstat(filepath.Join(dir, path), &stat); err != nil {
			t.Error(err)
		} else if stat.Mode != want.mode || stat.Uid != want.uid || stat.Gid != want.gid {
			t.Errorf("%q: got mode %o and owner %d:%d, want %o and %d:%d", path, stat.Mode, stat.Uid, stat.Gid, want.mode, want.uid, want.gid)
		}
	}
	colour := make([]byte, 16)
	if n, err := unix.Getxattr(filepath.Join(dir, "file"), "user.colour", colour); err != nil || string(colour[:n]) != "blue" {
		t.Errorf("got attribute %q, %v", colour[:max(n, 0)], err)
	}
	if to, err := os.Readlink(filepath.Join(dir, "link")); err != nil || to != "folder/inner" {
		t.Errorf("got a link to %q, %v", to, err)
	}
}

func TestVolumeWithOptionNocopyStaysEmpty(t *testing.T) {
	b := volumeBench(t)
	noCopy := func(m *warrenv1.Mount) { m.Volume.NoCopy = true }
	if got, code := b.ranWith("t1", "/data", noCopy, "cat", "/data/file"); !strings.Contains(got, "no such file") || code != 1 {
		t.Errorf("got %q and exit code %d, want an empty volume", got, code)
	}
}

func TestVolumeWithOptionsOfLocalDriver(t *testing.T) {
	b := volumeBench(t)
	tmpfs := func(m *warrenv1.Mount) {
		m.Volume.Options = map[string]string{"type": "tmpfs", "device": "tmpfs", "o": "size=1m"}
	}
	if got, code := b.ranWith("t1", "/data", tmpfs, "cat", "/data/file"); got != "of the image\n" || code != 0 {
		t.Errorf("a named volume: got %q and exit code %d", got, code)
	}
	anonymous := func(m *warrenv1.Mount) { tmpfs(m); m.Source = "" }
	if got, code := b.ranWith("t2", "/data", anonymous, "cat", "/data/file"); got != "of the image\n" || code != 0 {
		t.Errorf("an anonymous volume: got %q and exit code %d", got, code)
	}
	if list := b.options.Volumes.ListNamed(); len(list) > 0 {
		t.Errorf("the volumes %v are in folders of the node", list)
	}
}
