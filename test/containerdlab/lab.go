// Package containerdlab runs a containerd and a registry for the tests of the agent's image store and
// runtime. Start with Start; TestMain must call Stop.
package containerdlab

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// Daemon is a containerd for the tests only, with its own folders and socket.
type Daemon struct {
	Dir     string
	Address string

	mu      sync.Mutex
	process *exec.Cmd
}

// StartDaemon starts a containerd with its data and its socket in the folder dir.
func StartDaemon(dir string) (*Daemon, error) {
	d := &Daemon{Dir: dir, Address: filepath.Join(dir, "containerd.sock")}
	config := fmt.Sprintf(`version = 2
root = %q
state = %q
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs",
  "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.aufs", "io.containerd.internal.v1.opt"]
[grpc]
  address = %q
`, filepath.Join(dir, "root"), filepath.Join(dir, "state"), d.Address)
	if err := os.WriteFile(filepath.Join(dir, "config.toml"), []byte(config), 0o600); err != nil {
		return nil, err
	}
	return d, d.Start()
}

// Start starts containerd again after Kill.
func (d *Daemon) Start() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.process = exec.CommandContext(context.Background(), "containerd", "--config", filepath.Join(d.Dir, "config.toml"))
	output, err := os.OpenFile(filepath.Join(d.Dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	d.process.Stderr = output
	d.process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return d.process.Start()
}

// Kill kills containerd, to simulate a crash.
func (d *Daemon) Kill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = d.process.Process.Kill() // fails if containerd has ended
	_ = d.process.Wait()         // reports the signal
}

// Lab has what all tests of a package share: containerd, a registry, and an image with the test
// program testdata/actor.
type Lab struct {
	*Daemon
	Registry string       // host:port
	Handler  http.Handler // serves the registry
	Actor    string       // path of the program that the image contains
	Image    v1.Image
}

const actorPackage = "github.com/cuemby/warren/test/containerdlab/testdata/actor"

var shared struct {
	once sync.Once
	lab  *Lab
	err  error
	dir  string
	web  *httptest.Server
}

// Start returns the lab. The first call starts containerd and a registry with the image test:1.
// Start skips the test if the test does not run as root or if containerd is not installed.
func Start(t testing.TB) *Lab {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root: it runs containers")
	}
	for _, program := range []string{"containerd", "runc", "containerd-shim-runc-v2"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs containerd and runc: ", err)
		}
	}
	shared.once.Do(func() { shared.lab, shared.err = newLab() })
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return shared.lab
}

func newLab() (*Lab, error) {
	// Use a short path, because the path of a socket can have at most 108 bytes.
	dir, err := os.MkdirTemp("", "wrt")
	if err != nil {
		return nil, err
	}
	shared.dir = dir
	l := &Lab{Actor: filepath.Join(dir, "actor")}
	build := exec.CommandContext(context.Background(), "go", "build", "-ldflags", "-s -w", "-o", l.Actor, actorPackage)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build actor: %w: %s", err, output)
	}
	shared.web = httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	l.Handler = shared.web.Config.Handler
	l.Registry = strings.TrimPrefix(shared.web.URL, "http://")
	if l.Image, err = ActorImage(l.Actor); err != nil {
		return nil, err
	}
	if err := l.Push("test:1", l.Image); err != nil {
		return nil, err
	}
	l.Daemon, err = StartDaemon(dir)
	return l, err
}

// Push stores an image in the registry. Its name has the form NAME:TAG.
func (l *Lab) Push(image string, content v1.Image) error {
	reference, err := name.ParseReference(l.Registry + "/" + image)
	if err != nil {
		return err
	}
	return remote.Write(reference, content)
}

// File is a file to put into an image.
type File struct {
	tar.Header
	Text string
}

// AddLayer returns an image with a further layer.
func AddLayer(image v1.Image, files ...File) (v1.Image, error) {
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for _, file := range files {
		file.Size = int64(len(file.Text))
		if err := w.WriteHeader(&file.Header); err != nil {
			return nil, err
		}
		if _, err := io.WriteString(w, file.Text); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	tarred, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(layer.Bytes())), nil })
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(image, tarred)
}

// ActorImage returns an image with one layer. It contains the test program and the files that
// define users and groups.
func ActorImage(program string) (v1.Image, error) {
	binary, err := os.ReadFile(program)
	if err != nil {
		return nil, err
	}
	image, err := AddLayer(empty.Image,
		File{tar.Header{Name: "bin/actor", Mode: 0o755}, string(binary)},
		File{tar.Header{Name: "etc/passwd", Mode: 0o644}, "root:x:0:0::/:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n"},
		File{tar.Header{Name: "etc/group", Mode: 0o644}, "root:x:0:\napp:x:1001:\nmedia:x:2000:app\naudio:x:2001:\n"},
	)
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture = "linux", "amd64"
	config.Config = v1.Config{
		Entrypoint: []string{"/bin/actor"},
		Cmd:        []string{"sleep"},
		Env:        []string{"FROM=image", "COLOUR=red"},
		StopSignal: "SIGINT",
	}
	return mutate.ConfigFile(image, config)
}

// Stop ends the lab's containerd and registry, and removes its files. It returns the path of the
// removed folder, or an empty string if no test has started the lab.
func Stop() string {
	if shared.lab != nil && shared.lab.Daemon != nil {
		shared.lab.Kill()
	}
	if shared.web != nil {
		shared.web.Close()
	}
	if shared.dir != "" {
		_ = os.RemoveAll(shared.dir)
	}
	return shared.dir
}
