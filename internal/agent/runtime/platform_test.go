package runtime

import (
	"bytes"
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// armImage returns an image whose configuration names linux/arm64.
func armImage(t *testing.T, program string) v1.Image {
	t.Helper()
	image, err := containerdlab.ActorImage(program)
	if err != nil {
		t.Fatal(err)
	}
	config, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config = config.DeepCopy()
	config.Architecture = "arm64"
	if image, err = mutate.ConfigFile(image, config); err != nil {
		t.Fatal(err)
	}
	return image
}

func wantPlatforms(t *testing.T, err error, text string, platforms ...string) {
	t.Helper()
	why := reason.FromError(err)
	if err == nil || why.GetCode() != warrenv1.ReasonCode_REASON_CODE_IMAGE_NO_PLATFORM || !slices.Equal(why.GetImage().GetPlatforms(), platforms) {
		t.Errorf("got %v with the reason %v, want the platforms %v", err, why, platforms)
	}
	if got := reason.Text(why); got != text {
		t.Errorf("got text %q, want %q", got, text)
	}
}

func TestCreateContainerFromImageOfOtherPlatform(t *testing.T) {
	b := newBench(t)
	binary, err := os.ReadFile(b.lab.Actor)
	if err != nil {
		t.Fatal(err)
	}
	binary[18] = 183 // e_machine: EM_AARCH64
	foreign := filepath.Join(t.TempDir(), "actor")
	if err := os.WriteFile(foreign, binary, 0o755); err != nil {
		t.Fatal(err)
	}
	for tag, program := range map[string]string{"foreign:1": foreign, "mislabelled:1": b.lab.Actor} {
		if err := b.lab.Push(tag, armImage(t, program)); err != nil {
			t.Fatal(err)
		}
		pulled, err := b.Pull(t.Context(), b.lab.Registry+"/"+tag, nil)
		if err != nil {
			t.Fatal(err)
		}
		c := b.container(strings.TrimSuffix(tag, ":1"), "echo", "runs")
		c.Image = pulled
		if program == foreign {
			_, err := b.Create(t.Context(), c)
			wantPlatforms(t, err, "image is linux/arm64, node is linux/amd64", "linux/arm64")
			b.assertGone(c.ID)
			continue
		}
		b.run(c)
		b.exit(c.ID)
		if got := b.output(c.TaskID); got != "runs\n" {
			t.Errorf("got output %q", got)
		}
	}
}

func TestPullImageWithoutVariantForNodePlatform(t *testing.T) {
	b := newBench(t)
	of := func(os, arch, variant string) mutate.IndexAddendum {
		return mutate.IndexAddendum{Add: armImage(t, b.lab.Actor), Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: os, Architecture: arch, Variant: variant}}}
	}
	reference, err := name.ParseReference(b.lab.Registry + "/index:1")
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.WriteIndex(reference, mutate.AppendManifests(empty.Index, of("linux", "arm64", "v8"), of("linux", "arm", "v7"), of("unknown", "unknown", ""))); err != nil {
		t.Fatal(err)
	}
	_, err = b.Pull(t.Context(), b.lab.Registry+"/index:1", nil)
	wantPlatforms(t, err, "the image has no variant for linux/amd64, only for linux/arm64, linux/arm/v7", "linux/arm64", "linux/arm/v7")
}

func TestFindEmulatorForOtherPlatform(t *testing.T) {
	// format is the text that the kernel shows in binfmtDir for Debian's qemu-user-static.
	const format = `interpreter /usr/libexec/qemu-binfmt/aarch64-binfmt-P
flags: POCF
offset 0
magic 7f454c460201010000000000000000000200b700
mask ffffffffffffff00fffffffffffffffffeffffff
`
	header, err := hex.DecodeString("7f454c460201010000000000000000000300b700")
	if err != nil {
		t.Fatal(err)
	}
	other := bytes.Clone(header)
	other[18] = 243 // EM_RISCV
	for _, c := range []struct {
		text   string
		header []byte
		want   bool
	}{
		{"enabled\n" + format, header, true}, {"enabled\n" + format, other, false}, {"disabled\n" + format, header, false},
		{"enabled\n" + format, header[:19], false}, {"enabled\n", header, false},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "qemu-aarch64"), []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := emulated(c.header, dir); got != c.want {
			t.Errorf("%x with %q: got %v", c.header, c.text, got)
		}
	}
}
