package nodefolder

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coreos/go-systemd/v22/unit"
)

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestUnmountedFindsDeclaredDisks(t *testing.T) {
	dir := Resolve(t.TempDir())
	d := Disks{Fstab: dir + "/fstab", Units: []string{dir + "/etc", dir + "/usr"}}
	write(t, d.Fstab, strings.ReplaceAll(`# /dev/a DIR/comment ext4
/dev/b / ext4 defaults 0 1
proc /proc proc
/dev/c none swap
/dev/d	DIR/my\040disk/	ext4	noauto,nofail`+"\r\n/dev/e DIR/alias ext4\n", "DIR", dir))
	write(t, dir+"/usr/"+unit.UnitNamePathEscape(dir+"/nas-1")+".automount", "[Automount]")
	write(t, dir+"/usr/"+unit.UnitNamePathEscape(dir+"/masked")+".mount", "[Mount]")
	write(t, dir+"/my disk/beneath", "")
	if err := errors.Join(os.Mkdir(dir+"/etc", 0o755), os.Symlink(os.DevNull, dir+"/etc/"+unit.UnitNamePathEscape(dir+"/masked")+".mount"),
		os.Symlink("my disk/apps", dir+"/link"), os.Symlink("real", dir+"/alias")); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/my disk": "/my disk", "/my disk/beneath": "/my disk", "/link/wiki": "/my disk", "/real/wiki": "/alias", "/nas-1/a/b": "/nas-1",
		"/my disk2": "", "/comment/a": "", "/masked/a": "", "": "",
	} {
		if got, err := d.Unmounted(dir + path); strings.TrimPrefix(got[dir+path], dir) != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", path, got, err, want)
		}
	}
	if got, err := d.Unmounted("/proc/missing"); len(got) > 0 || err != nil {
		t.Errorf("a mounted file system: got %q, %v", got, err)
	}
}

func FuzzParseFstab(f *testing.F) {
	f.Add("\ufeffa /b\\040c\\777\\0 d\r\n#\n x")
	f.Fuzz(func(t *testing.T, text string) {
		for _, at := range parseFstab(text) {
			if !filepath.IsAbs(at) || at == "/" {
				t.Errorf("got the mount point %q", at)
			}
		}
	})
}

func names(dir string) string {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "missing"
	}
	var all []string
	for _, e := range entries {
		all = append(all, e.Name())
	}
	return strings.Join(all, " ")
}

func TestReceiveKeepsFilesUnlessItReplacesThem(t *testing.T) {
	for name, c := range map[string]struct {
		has           string
		replace, fail bool
		problem, want string
	}{
		"missing folder":      {want: "new"},
		"new file system":     {has: "lost+found/x", want: "lost+found new"},
		"folder with files":   {has: "old", problem: "does not overwrite", want: "old"},
		"restore":             {has: "old", replace: true, want: "new"},
		"failed restore":      {has: "old", replace: true, fail: true, problem: "broken", want: "old"},
		"failed move":         {fail: true, problem: "broken", want: "missing"},
		"after a killed move": {has: arriving + "/x", want: "new"},
	} {
		path := t.TempDir() + "/apps/wiki"
		if c.has != "" {
			write(t, path+"/"+c.has, "")
		}
		err := Receive(path, c.replace, func(dir string) error {
			if write(t, dir+"/new", ""); c.fail {
				return errors.New("broken")
			}
			return nil
		})
		if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) || names(path) != c.want {
			t.Errorf("%s: got %v and the files %q", name, err, names(path))
		}
	}
}

func TestRecoverCompletesInterruptedRestore(t *testing.T) {
	for _, files := range [][]string{
		{"old", "a", complete + "/a", complete + "/b"},
		{"old", leaving + "/a", complete + "/a", complete + "/b"},
		{replaced + "/old", "a", complete + "/b"},
		{replaced + "/old", "a", "b"},
	} {
		path := t.TempDir()
		for _, name := range files {
			write(t, path+"/"+name, "")
		}
		if err := Recover(path); err != nil || names(path) != "a b" {
			t.Errorf("%q: got %v and the files %q", files, err, names(path))
		}
	}
}
