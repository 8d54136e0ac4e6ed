package runtime

import (
	"archive/tar"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// The first bytes of a 32-bit and of a 64-bit program. The fifth byte says for how many bits a
// program is.
const program32, program64 = "\x7fELF\x01 and more", "\x7fELF\x02 and more"

func TestFindImagesWith32BitPrograms(t *testing.T) {
	for name, test := range map[string]struct {
		files map[string]string // the program's text, by its path
		mode  os.FileMode
		want  bool
	}{
		"an empty image":        {},
		"64-bit programs":       {files: map[string]string{"bin/a": program64, "bin/b": "#!/bin/a", "bin/c": ""}, mode: 0o755},
		"a static program":      {files: map[string]string{"bin/a": program64, "opt/tool/bin/b": program32}, mode: 0o755, want: true},
		"data of such a format": {files: map[string]string{"firmware": program32}, mode: 0o644},
	} {
		root := t.TempDir()
		for path, text := range test.files {
			path = filepath.Join(root, path)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text), test.mode); err != nil {
				t.Fatal(err)
			}
		}
		if got := may32Bit(root); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
	large := t.TempDir()
	for n := range searchedFiles {
		if err := os.Symlink("bin", filepath.Join(large, strconv.Itoa(n))); err != nil {
			t.Fatal(err)
		}
	}
	if !may32Bit(large) {
		t.Error("a large image counts as if it had no 32-bit program")
	}
}

func TestSeccompArchitecturesOfContainer(t *testing.T) {
	b := newBench(t)
	machine := architectures[goruntime.GOARCH]
	check := func(id string, mounts []*warrenv1.Mount, want ...specs.Arch) {
		t.Helper()
		c := b.container(id, "exit", "0")
		c.Spec.Container.Mounts = mounts
		b.run(c)
		if e := b.exit(c.ID); e.Code != 0 {
			t.Errorf("%s: got exit %+v", id, e)
		}
		record, err := b.client.ContainerService().Get(b.context(t.Context()), c.ID)
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := typeurl.UnmarshalAny(record.Spec)
		if err != nil {
			t.Fatal(err)
		}
		if got := decoded.(*specs.Spec).Linux.Seccomp.Architectures; !slices.Equal(got, want) {
			t.Errorf("%s: got architectures %v, want %v", id, got, want)
		}
	}
	check("native", nil, machine.native)
	check("mounted", []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: t.TempDir(), Target: "/tools"}}, machine.native, machine.compat32)
	b.pullVariant("static:1", nil, containerdlab.File{Header: tar.Header{Name: "opt/static", Mode: 0o755}, Text: program32})
	check("static", nil, machine.native, machine.compat32)
}
