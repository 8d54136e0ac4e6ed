package drbd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

// Helper is the program that the kernel calls for events of all resources. The package installs it
// from systemd/warren-mirror.helper.
const Helper = "/usr/lib/warren/drbd-helper"

const helperParameter = "/sys/module/drbd/parameters/usermode_helper"

// Module is the kernel module, which all resources share.
type Module struct {
	Host host.Host
	// RunDir is the folder in which the helper looks for its files.
	RunDir string
	// Subscribe is this package's function Subscribe. Tests replace it.
	Subscribe func(changed func(volume string)) (io.Closer, error)
	// Changed is called when the state of a volume's resource may have changed.
	Changed func(volume string)
	// AllowUntested lets existing copies run on a DRBD 9 that emulates the interface of version 8.4.
	AllowUntested bool

	mu           sync.Mutex // held during netlink requests, which can wait for a disk
	subscription io.Closer
	helperMu     sync.Mutex
	restored     bool // RestoreHelper was called
}

// Missing returns why the machine cannot use DRBD and what to install, or "". It does not load the
// module.
func (m *Module) Missing(ctx context.Context) string {
	text, err := os.ReadFile(m.Host.Path("/proc/drbd"))
	_, noHelper := os.Stat(m.Host.Path(Helper))
	switch {
	case err == nil && !strings.HasPrefix(string(text), "version: 8.4."):
		return "the loaded module drbd is not version 8.4: use a node with the kernel's own module"
	case m.Untested() && !m.AllowUntested:
		return "the kernel has DRBD 9, with which Warren is untested: boot an earlier kernel, " +
			"or set `allow-untested-drbd: true` in /etc/warren/mirror.yaml to run the existing copies"
	case err != nil && m.Host.Run(ctx, "modprobe", "--dry-run", "drbd") != nil:
		return link.NoModule
	case m.Host.Find(setup) == "" || m.Host.Find("drbdmeta") == "":
		return "the tools for DRBD 8.4 are missing: install the package drbd-utils"
	case noHelper != nil:
		return Helper + " is missing: install the package warren-mirror again"
	}
	return ""
}

// Create loads the module, and creates a resource whose device has no disk yet. It returns the
// device's minor number.
func (m *Module) Create(ctx context.Context, r Resource) (minor int, err error) {
	if !m.loaded() {
		if err := r.Host.Run(ctx, "modprobe", "drbd"); err != nil {
			return 0, err
		}
	}
	if missing := m.Missing(ctx); missing != "" {
		return 0, errors.New(missing)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// Subscribe and set the helper each time, because the module may have been reloaded since the
	// last resource was removed.
	if err := errors.Join(m.subscribe(), m.SetHelper()); err != nil {
		return 0, err
	}
	if minor, err = r.create(ctx); err != nil {
		// A daemon that was killed may have left the resource with a device that has no disk.
		return 0, errors.Join(err, r.Down(ctx))
	}
	return minor, os.WriteFile(m.marker(minor), nil, 0o600)
}

// marker is the file by which the helper recognizes a device of Warren.
func (m *Module) marker(minor int) string {
	return filepath.Join(m.RunDir, "minor-"+strconv.Itoa(minor))
}

// Owns reports whether a device belongs to Warren.
func (m *Module) Owns(minor int) bool {
	_, err := os.Stat(m.marker(minor))
	return err == nil
}

// Forget removes the marker file of a device that no longer exists.
func (m *Module) Forget(minor int) {
	_ = os.Remove(m.marker(minor)) // a marker only matters for a device that exists
}

func (m *Module) loaded() bool {
	_, err := os.Stat(m.Host.Path("/proc/drbd"))
	return err == nil
}

// Watch subscribes to the events of resources that exist already, unless that has been done.
func (m *Module) Watch() error {
	if !m.mu.TryLock() {
		return nil // another call subscribes
	}
	defer m.mu.Unlock()
	if m.subscription != nil {
		return nil
	}
	return m.subscribe()
}

func (m *Module) subscribe() error {
	next, err := m.Subscribe(m.Changed)
	if err != nil {
		return fmt.Errorf("subscribe to DRBD's events: %w", err)
	}
	if m.subscription != nil {
		m.subscription.Close()
	}
	m.subscription = next
	m.Changed(AnyVolume)
	return nil
}

// SetHelper makes the kernel call Warren's helper. The helper passes the calls for other resources
// on to the program that was set before.
func (m *Module) SetHelper() error {
	m.helperMu.Lock()
	defer m.helperMu.Unlock()
	if m.restored { // a background check can still run after the last volume has stopped
		return errors.New("warren-mirror is shutting down")
	}
	current, err := os.ReadFile(m.Host.Path(helperParameter))
	if err != nil || strings.TrimSpace(string(current)) == Helper {
		return err
	}
	if err := os.WriteFile(m.previousHelper(), current, 0o600); err != nil {
		return err
	}
	return os.WriteFile(m.Host.Path(helperParameter), []byte(Helper), 0o644)
}

func (m *Module) previousHelper() string { return filepath.Join(m.RunDir, "previous-helper") }

// RestoreHelper undoes SetHelper. No resource of Warren may exist.
func (m *Module) RestoreHelper() error {
	m.helperMu.Lock()
	defer m.helperMu.Unlock()
	m.restored = true
	current, _ := os.ReadFile(m.Host.Path(helperParameter)) // the module may not be loaded
	if strings.TrimSpace(string(current)) != Helper {
		return nil
	}
	previous, err := os.ReadFile(m.previousHelper())
	if err != nil {
		return err
	}
	return os.WriteFile(m.Host.Path(helperParameter), []byte(strings.TrimSpace(string(previous))), 0o644)
}

// HelpersRun reports whether the kernel waits for a fence-peer helper of a resource that has lost
// its peer. The result covers all resources of the machine, because the kernel's threads do not
// show to which resource they belong.
func (m *Module) HelpersRun() (bool, error) {
	processes, err := os.ReadDir(m.Host.Path("/proc"))
	return slices.ContainsFunc(processes, func(p os.DirEntry) bool {
		if _, err := strconv.Atoi(p.Name()); err != nil {
			return false
		}
		name, _ := os.ReadFile(m.Host.Path("/proc", p.Name(), "comm")) // the process may have ended
		return string(name) == "drbd_async_h\n"
	}), err
}
