package images

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

const mib = 1 << 20

// smallDisk returns the lab with another containerd, whose data is on a small disk of its own.
func smallDisk(t *testing.T, size string) (l *containerdlab.Lab, resize func(size string)) {
	t.Helper()
	shared := containerdlab.Start(t)
	dir := t.TempDir()
	root := filepath.Join(dir, "root")
	if err := unix.Mkdir(root, 0o700); err != nil {
		t.Fatal(err)
	}
	mount := func(flags uintptr, size string) {
		t.Helper()
		if err := unix.Mount("tmpfs", root, "tmpfs", flags, "size="+size); err != nil {
			t.Fatal(err)
		}
	}
	mount(0, size)
	t.Cleanup(func() { _ = unix.Unmount(root, unix.MNT_DETACH) })
	d, err := containerdlab.StartDaemon(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Kill)
	small := *shared
	small.Daemon = d
	return &small, func(size string) { mount(unix.MS_REMOUNT, size) }
}

// countDownloads starts a registry with the lab's images. The result `downloads` counts the
// requests for a layer.
func countDownloads(t *testing.T, l *containerdlab.Lab, layer v1.Layer) (host string, downloads *atomic.Int32) {
	t.Helper()
	digest, err := layer.Digest()
	if err != nil {
		t.Fatal(err)
	}
	downloads = new(atomic.Int32)
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/blobs/"+digest.String()) {
			downloads.Add(1)
		}
		containerdlab.Start(t).Handler.ServeHTTP(w, r)
	}))
	t.Cleanup(registry.Close)
	return strings.TrimPrefix(registry.URL, "http://"), downloads
}

func TestPullRefusesImageThatDoesNotFit(t *testing.T) {
	l, resize := smallDisk(t, "40m")
	layer, err := random.Layer(25*mib, types.DockerLayer) // 50 MiB together with the unpacked files
	if err != nil {
		t.Fatal(err)
	}
	image, err := mutate.AppendLayers(l.Image, layer)
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Push("large:1", image); err != nil {
		t.Fatal(err)
	}
	host, downloads := countDownloads(t, l, layer)
	b := openBench(t, testOptions(t, l))

	_, err = b.Pull(t.Context(), host+"/large:1", nil)
	why := reason.FromError(err)
	if why.GetCode() != warrenv1.ReasonCode_REASON_CODE_DISK_FULL || why.GetDisk().GetFolder() != filepath.Join(l.Dir, "root") ||
		why.GetDisk().GetNeededBytes() < 50*mib || why.GetDisk().GetFreeBytes() > 40*mib || registryUnreachable(err) {
		t.Errorf("got %v, %v", err, why)
	}
	if got := downloads.Load(); got != 0 {
		t.Errorf("%d downloads", got)
	}
	resize("100m")
	if err := b.pullAgain(t.Context(), host+"/large:1"); err != nil {
		t.Error(err)
	}
}

// The layers of this image grow so much that its size is known only after the first download.
func TestPullThatFillsDiskIsNotRepeated(t *testing.T) {
	l, resize := smallDisk(t, "40m")
	layer, err := random.Layer(4*mib, types.DockerLayer)
	if err != nil {
		t.Fatal(err)
	}
	image, err := mutate.AppendLayers(l.Image, layer)
	if err != nil {
		t.Fatal(err)
	}
	same := containerdlab.File{Header: tar.Header{Name: "same", Mode: 0o644}, Text: strings.Repeat("x", 60*mib)}
	if image, err = containerdlab.AddLayer(image, same); err != nil {
		t.Fatal(err)
	}
	if err := l.Push("growing:1", image); err != nil {
		t.Fatal(err)
	}
	host, downloads := countDownloads(t, l, layer)
	b := openBench(t, testOptions(t, l))

	for range 3 {
		err := b.pullAgain(t.Context(), host+"/growing:1")
		if why := reason.FromError(err); why.GetCode() != warrenv1.ReasonCode_REASON_CODE_DISK_FULL || why.GetDisk() == nil {
			t.Fatalf("got %v, %v", err, why)
		}
		b.collectGarbage(t.Context())
		if _, free, err := b.Disk(t.Context()); err != nil || free < 30*mib {
			t.Fatalf("%d bytes are free after the pull, %v", free, err)
		}
	}
	if got := downloads.Load(); got != 1 {
		t.Errorf("%d downloads", got)
	}
	resize("200m")
	if err := b.pullAgain(t.Context(), host+"/growing:1"); err != nil {
		t.Error(err)
	}
}

func TestFullDiskOfRegistryIsNotNodesDisk(t *testing.T) {
	refused := fmt.Errorf("mkdir /var/lib/registry/x: no space left on device: %w", remoteerrors.ErrUnexpectedStatus{StatusCode: http.StatusInternalServerError})
	for want, err := range map[bool]error{true: errors.New("write /var/lib/containerd/x: no space left on device: unknown"), false: refused} {
		if isDiskFull(err) != want {
			t.Errorf("%v: got %t", err, !want)
		}
	}
}

// pullAgain pulls an image. Unlike Pull, it does not return the error of a pull that has just
// failed.
func (b *bench) pullAgain(ctx context.Context, image string) error {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return err
	}
	_, err = b.pullMissing(ctx, named, "", func(string) {})
	return err
}
