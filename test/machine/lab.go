//go:build linux

package machine

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// labsDir is the folder with the disks of all test machines on this host. It contains one folder
// for each lab.
const labsDir = "/var/lib/warren-test"

// Options configures the machines of a lab.
type Options struct {
	// BinDir is a folder of the host that contains programs. Every machine sees it as
	// /usr/local/bin, and cannot write to it.
	BinDir string
	// Root is the folder with the root file system for the machines. If it is empty, the machines
	// use the root file system that rootimage.sh has built.
	Root string
	// DataBytes, if it is not 0, gives /var/lib/warren of every machine a file system of this size,
	// which a test can fill. The file system is in the host's memory, and survives a power cut.
	DataBytes int64
}

// Lab is a network of test machines with an image registry. Labs do not affect each other: each lab
// has its own network namespace, so all labs can use the same addresses.
type Lab struct {
	id     string
	dir    string
	binDir string
	root   string
	lock   *os.File

	dataBytes int64 // see Options.DataBytes

	network  string // path of the network namespace that holds the bridge
	registry *registryServer
	launcher *launcher

	compiling sync.Mutex // see compileRemote

	mu       sync.Mutex
	way      Way // how the machines that are added next are connected
	machines []*Machine
	closed   bool
}

// NewLab creates a lab without machines. Before that, it removes labs from this host that were
// never closed because their processes were killed.
func NewLab(ctx context.Context, options Options) (*Lab, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("new lab: only root can create test machines: run this program with sudo, or use make")
	}
	root := options.Root
	if root == "" {
		root = RootImage()
	}
	if _, err := os.Stat(root); err != nil {
		return nil, fmt.Errorf("new lab: the machines' root file system is missing, run \"make setup\": %w", err)
	}
	lab := &Lab{root: root, launcher: newLauncher(), way: Straight, dataBytes: options.DataBytes}
	if options.BinDir != "" {
		dir, err := filepath.Abs(options.BinDir)
		if err != nil {
			return nil, fmt.Errorf("new lab: %w", err)
		}
		lab.binDir = dir
	}
	if err := lab.build(ctx); err != nil {
		return nil, fmt.Errorf("new lab: %w", errors.Join(err, lab.Close()))
	}
	return lab, nil
}

func (l *Lab) build(ctx context.Context) error {
	if err := l.claimDir(); err != nil {
		return err
	}
	l.network = networkPath(l.id, "")
	if err := createNetwork(l.network); err != nil {
		return err
	}
	if err := createBridge(l.network, gateway, gatewayIPv6); err != nil {
		return err
	}
	registry, err := startRegistry(ctx, l.network, filepath.Join(l.dir, "registry"))
	if err != nil {
		return err
	}
	l.registry = registry
	return nil
}

// claimDir creates the folder of this lab, and locks a file in it. The lock lasts until this
// process ends. So if the lock of a lab's folder is free, the process of that lab no longer exists,
// and the lab can be removed.
func (l *Lab) claimDir() error {
	if err := os.MkdirAll(labsDir, 0o755); err != nil {
		return err
	}
	door, err := lockFile(filepath.Join(labsDir, ".lock"), unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer door.Close()
	if err := sweep(os.Stderr, cgroupPatience); err != nil {
		return fmt.Errorf("look for the remains of interrupted labs: %w", err)
	}

	var random [3]byte
	if _, err := rand.Read(random[:]); err != nil {
		return err
	}
	l.id = idPrefix + hex.EncodeToString(random[:])
	l.dir = filepath.Join(labsDir, l.id)
	if err := os.Mkdir(l.dir, 0o755); err != nil {
		return err
	}
	if l.lock, err = lockFile(filepath.Join(l.dir, lockName), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return err
	}
	return makeDiskSpace(filepath.Join(l.dir, disksName))
}

// makeDiskSpace creates the folder for the disks of the machines. The machines and their containers
// use overlay file systems, and an overlay cannot store its files on another overlay. So if the
// folder would be on an overlay, as in a container, makeDiskSpace mounts a file system in memory
// there.
func makeDiskSpace(dir string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	if stat.Type != unix.OVERLAYFS_SUPER_MAGIC {
		return nil
	}
	return mount("tmpfs", dir, "tmpfs", 0, "mode=0755")
}

// Dir returns the lab's folder on the host. Files that the caller puts there are removed with the lab.
func (l *Lab) Dir() string { return l.dir }

// Network returns the path of the network namespace that contains the lab's bridge and registry. It
// has routes only to the machines.
func (l *Lab) Network() string { return l.network }

// CopyPrograms copies these programs from Options.BinDir to the folder bin in [Lab.Dir], and gives
// the machines that folder instead, so that a later build does not change them. Call it before the
// first machine boots.
func (l *Lab) CopyPrograms(names ...string) error {
	copies := filepath.Join(l.dir, "bin")
	if err := os.Mkdir(copies, 0o755); err != nil {
		return err
	}
	for _, name := range names {
		program, err := os.ReadFile(filepath.Join(l.binDir, name))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(copies, name), program, 0o755); err != nil {
			return err
		}
	}
	l.binDir = copies
	return nil
}

// Registry returns the address of the lab's image registry, as machines see it. The registry uses
// plain HTTP.
func (l *Lab) Registry() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.way == IPv6 {
		return registryName + ":" + registryPort // image names cannot contain IPv6 addresses
	}
	return registryAddress
}

// ConnectBy chooses how machines are connected to the lab's network. It applies to machines that
// are added later.
func (l *Lab) ConnectBy(way Way) error {
	if way != Straight && way != IPv6 && way != Translated {
		return fmt.Errorf("unknown way %q to connect machines: use %s, %s or %s", way, Straight, IPv6, Translated)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.way = way
	return nil
}

// Listen listens on a TCP port of the lab's network, for a server in this process. Machines reach it
// at the address of the registry.
func (l *Lab) Listen(ctx context.Context, port string) (net.Listener, error) {
	return listenIn(ctx, l.network, port)
}

// RegistryTransport returns an HTTP transport with which this process can reach the lab's network.
// Tests use it to push images to the lab's registry.
func (l *Lab) RegistryTransport() http.RoundTripper { return l.registry.transport }

// LockRegistry makes the lab's registry require this user name and password from now on.
func (l *Lab) LockRegistry(user, password string) {
	l.registry.lock.Store(url.UserPassword(user, password))
}

// Machines returns the machines in the order in which they were booted, including those that are
// off.
func (l *Lab) Machines() []*Machine {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.machines)
}

// Machine returns the machine with the given name, or nil.
func (l *Lab) Machine(name string) *Machine {
	for _, m := range l.Machines() {
		if m.name == name {
			return m
		}
	}
	return nil
}

// Boot adds a machine to the lab and powers it on. It returns when the machine's systemd has
// started everything, including containerd.
func (l *Lab) Boot(ctx context.Context, name string) (*Machine, error) {
	machines, err := l.BootAll(ctx, name)
	if err != nil {
		return nil, err
	}
	return machines[0], nil
}

// BootAll adds machines to the lab and powers them all on at the same time. Their addresses are in
// the order of the names.
func (l *Lab) BootAll(ctx context.Context, names ...string) ([]*Machine, error) {
	machines, err := l.addAll(l.root, names)
	if err != nil {
		return nil, err
	}
	return machines, powerOnAll(ctx, machines)
}

// addAll adds machines that are off, and whose disks contain this root file system.
func (l *Lab) addAll(root string, names []string) ([]*Machine, error) {
	var machines []*Machine
	for _, name := range names {
		m, err := l.add(root, name)
		if err != nil {
			return nil, fmt.Errorf("boot %s: %w", name, err)
		}
		machines = append(machines, m)
	}
	if err := l.nameMachines(); err != nil {
		return nil, fmt.Errorf("boot: %w", err)
	}
	return machines, nil
}

func (l *Lab) add(root, name string) (*Machine, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		return nil, errors.New("the lab is closed")
	case name == "" || len(name) > 12 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") != "":
		// The name also becomes the name of a network interface, which can have at most 15
		// characters.
		return nil, errors.New("a machine's name must consist of 1 to 12 lower-case letters and digits")
	case slices.ContainsFunc(l.machines, func(m *Machine) bool { return m.name == name }):
		return nil, errors.New("the lab already has a machine with this name")
	case len(l.machines) == maxMachines:
		return nil, fmt.Errorf("the lab cannot have more than %d machines", maxMachines)
	}
	m := &Machine{
		lab:  l,
		name: name,
		root: root,
		way:  l.way,
		addr: machineAddr(len(l.machines), l.way),
		dir:  filepath.Join(l.dir, disksName, name),
	}
	if err := m.makeDisk(); err != nil {
		return nil, err
	}
	l.machines = append(l.machines, m)
	return m, nil
}

// nameMachines writes an /etc/hosts to every machine that is not virtual. It contains the names and
// addresses of all machines.
func (l *Lab) nameMachines() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var hosts strings.Builder
	hosts.WriteString("127.0.0.1 localhost\n")
	via := gateway
	if l.way == IPv6 {
		via = gatewayIPv6
	}
	fmt.Fprintf(&hosts, "%s %s\n", via.Addr(), registryName)
	for _, m := range l.machines {
		fmt.Fprintf(&hosts, "%s %s\n", m.IP(), m.name)
	}
	for _, m := range l.machines {
		if m.IsVM() {
			continue
		}
		if err := os.WriteFile(m.HostPath("/etc/hosts"), []byte(hosts.String()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Close removes the lab from the host, with its machines, network and registry. Further calls do
// nothing.
func (l *Lab) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	machines := l.machines
	l.mu.Unlock()

	var failed []error
	for _, m := range machines {
		failed = append(failed, m.Kill())
	}
	l.launcher.stop()
	if l.registry != nil {
		failed = append(failed, l.registry.stop())
	}
	if l.id != "" {
		failed = append(failed, remove(l.id, cgroupPatience))
	}
	if l.lock != nil {
		failed = append(failed, l.lock.Close())
	}
	if err := errors.Join(failed...); err != nil {
		return fmt.Errorf("close lab %s: %w", l.id, err)
	}
	return nil
}

func lockFile(path string, how int) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	for {
		err = unix.Flock(int(file.Fd()), how)
		if !errors.Is(err, syscall.EINTR) {
			break
		}
	}
	if err != nil {
		return nil, errors.Join(&fs.PathError{Op: "lock", Path: path, Err: err}, file.Close())
	}
	return file, nil
}
