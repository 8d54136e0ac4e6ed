package mirrordaemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/host"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

// Config contains the daemon's settings.
type Config struct {
	// DataDir contains the records, and the copies that are files.
	DataDir string
	// VolumeGroup is the volume group of LVM for new copies, or "" for files.
	VolumeGroup string
	// ResyncRate limits all resyncs that this node receives together, in MiB a second.
	ResyncRate int
	// CompareInterval is the time between two comparisons of a volume's copies, or 0 for none.
	CompareInterval time.Duration
	// AllowUntested is the same as in drbd.Module.
	AllowUntested bool
	Logger        *slog.Logger

	// Tests replace these.
	host      host.Host
	subscribe func(changed func(volume string)) (io.Closer, error)
}

const (
	// runDir contains the files that must survive a restart of the daemon, but not a reboot. This
	// path is also hard-coded in the fence-peer helper.
	runDir = "/run/warren/mirror"
	// lingerTime is how long an idle daemon waits for a connection before it exits.
	lingerTime = time.Second
	// stopTime limits how long the daemon waits for running commands when it shuts down. They may
	// be stuck on a disk.
	stopTime = 3 * time.Second
)

// validID matches the ids of volumes, which become names of files and resources.
var validID = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

type daemon struct {
	Config
	pool    storage.Pool
	module  *drbd.Module
	lock    *os.File
	running sync.WaitGroup
	// uninstall means that all volumes are taken down.
	uninstall bool
	// changed is signaled when a volume or the connection has ended.
	changed signal

	mu      sync.Mutex
	volumes map[string]*volume
	agent   *connection // or nil
	// leaving and stopping are the requests Leave and Stop of the last connection.
	leaving, stopping bool
}

// signal wakes one goroutine. Several pending signals are merged into one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Run serves the agent on the listener. It returns when ctx ends, or when the node has no copy and
// the agent is not connected. Volumes stay as they are.
func Run(ctx context.Context, config Config, listener net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d, err := start(ctx, config, false)
	if err != nil {
		return err
	}
	defer d.stop(cancel)
	defer listener.Close()
	failed := make(chan error, 1)
	go func() { failed <- d.accept(ctx, listener) }()
	linger := time.NewTimer(lingerTime)
	defer linger.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-failed:
			return err
		case <-d.changed:
			linger.Reset(lingerTime)
		case <-linger.C:
			if idle, err := d.endIfIdle(cancel); idle {
				return err
			}
		}
	}
}

// TakeDown kills the users of all volumes, and removes the volumes from the kernel. The copies
// stay. TakeDown fails if the daemon is running.
func TakeDown(ctx context.Context, config Config) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d, err := start(ctx, config, true)
	if err != nil {
		return err
	}
	defer d.stop(cancel)
	for {
		if idle, err := d.endIfIdle(cancel); idle {
			return err
		}
		select {
		case <-d.changed:
		case <-ctx.Done():
			d.mu.Lock()
			defer d.mu.Unlock()
			ids := slices.Sorted(maps.Keys(d.volumes))
			return fmt.Errorf("the volumes %s are still in use: %w", strings.Join(ids, ", "), context.Cause(ctx))
		}
	}
}

// start starts a goroutine for each volume of which the node has a copy.
func start(ctx context.Context, config Config, uninstall bool) (*daemon, error) {
	if config.host.Exec == nil {
		config.host, config.subscribe = host.Local(), drbd.Subscribe
	}
	d := &daemon{Config: config, uninstall: uninstall, changed: newSignal(), volumes: map[string]*volume{}}
	d.pool = storage.Pool{Host: d.host, Dir: d.DataDir, Group: d.VolumeGroup}
	d.module = &drbd.Module{Host: d.host, RunDir: d.host.Path(runDir), Subscribe: d.subscribe, Changed: d.wake, AllowUntested: d.AllowUntested}
	if err := os.MkdirAll(d.host.Path(runDir), 0o700); err != nil {
		return nil, err
	}
	var err error
	if d.lock, err = os.Open(d.host.Path(runDir)); err != nil {
		return nil, err
	}
	if unix.Flock(int(d.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		d.lock.Close()
		return nil, errors.New("another warren-mirror is running: run `systemctl stop warren-mirror.socket warren-mirror.service`")
	}
	ids, err := d.knownVolumes()
	if err != nil {
		d.lock.Close()
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range ids {
		if validID.MatchString(id) {
			d.ensure(ctx, id).awaited = true
		}
	}
	return d, nil
}

// knownVolumes returns the ids of the volumes on the disk and in runDir. runDir lists all volumes
// that are up, so they are found even if the disk has failed.
func (d *daemon) knownVolumes() ([]string, error) {
	var ids []string
	entries, err := os.ReadDir(d.host.Path(runDir))
	for _, entry := range entries {
		if entry.IsDir() {
			ids = append(ids, entry.Name())
		}
	}
	stored, unreadable := []string(nil), os.MkdirAll(d.DataDir, 0o700)
	if unreadable == nil {
		stored, unreadable = d.pool.Volumes()
	}
	if len(ids) == 0 {
		err = errors.Join(err, unreadable)
	}
	return append(ids, stored...), err
}

// ensure returns a volume, and starts its goroutine if it is new. The caller holds d.mu.
func (d *daemon) ensure(ctx context.Context, id string) *volume {
	v := d.volumes[id]
	if v == nil {
		v = newVolume(d, id)
		d.volumes[id] = v
		d.running.Go(func() { v.run(ctx) })
	}
	return v
}

// retire removes a volume from the daemon unless the volume is assigned, and reports whether it has
// done so.
func (d *daemon) retire(v *volume) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if v.assigned {
		return false
	}
	v.removeRunFiles()
	delete(d.volumes, v.id)
	d.agent.notify()
	d.changed.send()
	return true
}

// wake makes one volume observe its state. If the id is drbd.AnyVolume, it wakes all volumes.
func (d *daemon) wake(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, v := range d.volumes {
		if id == v.id || id == drbd.AnyVolume {
			v.wake.send()
		}
	}
}

// endIfIdle calls cancel if the daemon has no work, and reports whether it has done so.
func (d *daemon) endIfIdle(cancel func()) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.volumes) > 0 || d.agent != nil {
		return false, nil
	}
	cancel()
	return true, d.module.RestoreHelper()
}

func (d *daemon) stop(cancel func()) {
	d.mu.Lock() // so that no request is about to start a goroutine
	cancel()
	d.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		d.running.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(stopTime):
	}
	d.lock.Close()
}

// support returns whether the node can have copies.
func (d *daemon) support(ctx context.Context) link.Support {
	if missing := d.module.Missing(ctx); missing != "" {
		return link.Support{Missing: missing}
	}
	if d.host.Find("mkfs.ext4") == "" || d.host.Find("resize2fs") == "" {
		return link.Support{Missing: "the tools for ext4 are missing: install the package e2fsprogs"}
	}
	free, err := d.pool.Free(ctx)
	if err != nil {
		return link.Support{Missing: err.Error()}
	}
	warning := cmp.Or(d.module.KernelWarning(), d.pool.Warning())
	return link.Support{FreeBytes: uint64(free), Untested: d.module.Untested(), Warning: warning, Repairs: true}
}
