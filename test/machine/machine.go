//go:build linux

package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrOff is the error of a command on a machine that is powered off.
var ErrOff = errors.New("the machine is off")

// Machine is one test machine of a lab. Its disk, its name and its addresses exist as long as the
// lab. Its processes, its memory and its network namespace exist only while the machine is powered
// on.
type Machine struct {
	lab  *Lab
	name string
	way  Way
	addr netip.Prefix // on the lab's network: the machine's own address, or its router's
	dir  string
	root string // the root file system with which the machine's disk started

	vm atomic.Pointer[VMOptions] // nil unless this is a virtual machine

	mu     sync.Mutex
	power  *exec.Cmd     // the running systemd-nspawn or QEMU, nil when off
	leader int           // see Leader
	off    chan struct{} // closed when the power is off

	// Only for virtual machines that have booted.
	powered    context.Context // ends when the power is off
	endControl func()          // ends the connections to the machine
}

// Name returns the machine's name in the lab, which is also its host name.
func (m *Machine) Name() string { return m.name }

// IP returns the machine's own address. The address belongs to the lab's network, except if the
// machine is behind a router.
func (m *Machine) IP() netip.Addr {
	if m.way == Translated {
		return insideRouter.Addr().Next()
	}
	return m.addr.Addr()
}

// Leader returns the process id that the machine's process 1 has on the host. With this id, a user
// can enter the machine with nsenter. Leader returns 0 while the machine is off. For a virtual
// machine, it returns the id of QEMU.
func (m *Machine) Leader() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leader
}

// HostPath converts the path of a file on the machine's disk to the path of the same file on the
// host. It does not work for file systems that the machine itself mounts, such as /run and /proc,
// nor for virtual machines. [Machine.WriteFile] and [Machine.ReadFile] work for both kinds.
func (m *Machine) HostPath(path string) string { return filepath.Join(m.dir, "root", path) }

// ownDirs contains the folders that are stored directly on the machine's disk. All other folders
// are on an overlay file system over the root file system that all machines share. containerd needs
// the first folder, because it creates its own overlays there. The second folder contains a
// database.
var ownDirs = []string{"/var/lib/containerd", dataDir}

func (m *Machine) makeDisk() error {
	upper, work, root := filepath.Join(m.dir, "upper"), filepath.Join(m.dir, "work"), filepath.Join(m.dir, "root")
	for _, dir := range []string{upper, work, root} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	err := mount("overlay", root, "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", m.root, upper, work))
	if err != nil {
		return err
	}
	for _, own := range ownDirs {
		dir := filepath.Join(m.dir, "own", filepath.Base(own))
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return err
		}
		if err := os.MkdirAll(m.HostPath(own), 0o711); err != nil {
			return err
		}
		if err := mount(dir, m.HostPath(own), "", unix.MS_BIND, ""); err != nil {
			return err
		}
	}
	if size := m.lab.dataBytes; size > 0 {
		const bytesPerInode = 64 << 10
		options := fmt.Sprintf("size=%d,nr_inodes=%d,mode=0711", size, size/bytesPerInode)
		return mount("tmpfs", m.HostPath(dataDir), "tmpfs", 0, options)
	}
	return nil
}

// PowerOn powers the machine on, with the disk as it was before. It returns when systemd has
// started all services, including containerd.
func (m *Machine) PowerOn(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.power != nil {
		return fmt.Errorf("power on %s: the machine is already on", m.name)
	}
	err := m.powerOn(ctx)
	if errors.Is(err, errBootHangs) {
		if err = m.cutPower(); err == nil {
			err = m.powerOn(ctx)
		}
	}
	if err != nil {
		return fmt.Errorf("power on %s: %w", m.name, errors.Join(err, m.cutPower()))
	}
	return nil
}

func (m *Machine) powerOn(ctx context.Context) error {
	network := networkPath(m.lab.id, m.name)
	if err := createNetwork(network); err != nil {
		return err
	}
	cgroups, err := createCgroups(m.lab.id, m.name)
	if err != nil {
		return err
	}
	if m.IsVM() {
		return m.powerOnVM(ctx, network, cgroups)
	}
	if err := m.connect(ctx, network); err != nil {
		return err
	}
	boot, err := listenForBoot(filepath.Join(m.dir, "notify"))
	if err != nil {
		return err
	}
	defer boot.close()

	var output bytes.Buffer
	power := hostCommand(ctx, cgroups, m.nspawn(network))
	power.Env = append(os.Environ(), "SYSTEMD_NSPAWN_API_VFS_WRITABLE=1", "NOTIFY_SOCKET="+boot.path)
	power.Stdout, power.Stderr = &output, &output
	if err := m.start(power); err != nil {
		return err
	}
	leader, err := boot.wait(ctx, m.off)
	if err != nil {
		m.endBoot()
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(output.String()))
	}
	m.leader = leader
	return m.checkBoot(ctx)
}

// hostCommand returns a command that runs on the host, in the cgroups of a machine.
func hostCommand(ctx context.Context, cgroups, args []string) *exec.Cmd {
	script := append([]string{"-c", enterCgroups(cgroups) + `exec "$@"`, "sh"}, args...)
	// The machine must not end when ctx ends, because ctx only limits the time to boot.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "/bin/sh", script...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// start starts the process that runs the machine.
func (m *Machine) start(power *exec.Cmd) error {
	if err := m.lab.launcher.run(power.Start); err != nil {
		return err
	}
	off := make(chan struct{})
	go func() {
		_ = power.Wait() // the error does not matter: it was killed, or its machine powered itself off
		close(off)
	}()
	m.power, m.off = power, off
	return nil
}

func (m *Machine) connect(ctx context.Context, network string) error {
	if m.way != Translated {
		return connect(m.lab.network, network, m.name, m.addr)
	}
	if err := createNetwork(m.routerPath()); err != nil {
		return err
	}
	if err := connect(m.lab.network, m.routerPath(), m.name, m.addr); err != nil {
		return err
	}
	return translate(ctx, m.routerPath(), network, netip.PrefixFrom(m.IP(), insideRouter.Bits()))
}

func (m *Machine) routerPath() string { return networkPath(m.lab.id, m.name+"-router") }

// enterCgroups returns shell commands that move the shell itself into these cgroups.
func enterCgroups(dirs []string) string {
	var script strings.Builder
	script.WriteString("set -e\n")
	for _, dir := range dirs {
		fmt.Fprintf(&script, "echo $$ >%s/cgroup.procs\n", dir)
	}
	return script.String()
}

func (m *Machine) nspawn(network string) []string {
	args := []string{
		"systemd-nspawn", "--quiet", "--settings=no", "--boot", "--console=pipe",
		"--directory=" + filepath.Join(m.dir, "root"),
		"--machine=" + m.lab.id + "-" + m.name, "--hostname=" + m.name,
		"--register=no", "--keep-unit", // the host needs neither machined nor systemd
		"--notify-ready=yes",
		"--network-namespace-path=" + network,
		"--resolv-conf=off", "--timezone=off", "--link-journal=no",
		// By default, systemd-nspawn forbids some things that root can do on a real machine. Allow
		// them.
		"--capability=all", "--system-call-filter=add_key keyctl bpf fanotify_init fanotify_mark",
	}
	if _, err := os.Stat("/dev/net/tun"); err == nil {
		args = append(args, "--bind=/dev/net/tun")
	}
	if m.lab.binDir != "" {
		args = append(args, "--bind-ro="+m.lab.binDir+":/usr/local/bin")
	}
	// On a host with cgroup v1, systemd 256 and 257 boot only with this argument.
	return append(args, "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1")
}

// checkBoot returns an error if systemd could not start some units. The error contains the names of
// these units.
func (m *Machine) checkBoot(ctx context.Context) error {
	state, err := m.command(ctx, m.leader, "systemctl", "is-system-running", "--wait").CombinedOutput()
	if err == nil {
		return nil
	}
	units, _ := m.command(ctx, m.leader, "systemctl", "--failed", "--plain", "--no-legend").CombinedOutput()
	return fmt.Errorf("the machine has booted, but systemd reports the state %s: %s", bytes.TrimSpace(state), bytes.TrimSpace(units))
}

// Kill powers the machine off like a pulled plug, so its processes cannot react. Kill does nothing
// if the machine is off.
func (m *Machine) Kill() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.cutPower(); err != nil {
		return fmt.Errorf("cut the power of %s: %w", m.name, err)
	}
	return nil
}

// Shutdown powers the machine off cleanly, like the command poweroff.
func (m *Machine) Shutdown(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.power == nil {
		return fmt.Errorf("shut down %s: %w", m.name, ErrOff)
	}
	if err := m.requestShutdown(ctx); err != nil {
		return fmt.Errorf("shut down %s: %w", m.name, err)
	}
	select {
	case <-m.off:
	case <-ctx.Done():
		return fmt.Errorf("shut down %s: %w", m.name, context.Cause(ctx))
	}
	if err := m.cutPower(); err != nil {
		return fmt.Errorf("shut down %s: %w", m.name, err)
	}
	return nil
}

func (m *Machine) requestShutdown(ctx context.Context) error {
	if m.IsVM() {
		// The error does not matter, because the shutdown may end the command before it has answered.
		_ = m.command(ctx, m.leader, "systemctl", "start", "--no-block", "--job-mode=replace-irreversibly", "poweroff.target").Run()
		return nil
	}
	if err := m.power.Process.Signal(syscall.SIGTERM); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// cutPower ends all processes of the machine, even during its boot. Then it removes everything that
// the machine has on the host, except its disk.
func (m *Machine) cutPower() error {
	if m.IsVM() {
		m.endBoot() // QEMU ends all at once, and must not see its disks or links disappear
	}
	// The cable goes first. The processes end one after the other, and the last ones could report
	// the end of the first ones. Also, the next power-on needs the cable's port at once.
	disconnected := disconnect(m.lab.network, m.name)
	m.endBoot()
	name := filepath.Join(m.lab.id, m.name)
	return errors.Join(
		disconnected,
		killCgroups(name),
		removeCgroups(name, cgroupPatience),
		removeNetwork(networkPath(m.lab.id, m.name)),
		removeNetwork(m.routerPath()),
		removeNspawnTraces(m.lab.id+"-"+m.name),
	)
}

// endBoot ends systemd-nspawn or QEMU, which also ends the processes of the machine.
func (m *Machine) endBoot() {
	if m.power == nil {
		return
	}
	_ = m.power.Process.Kill() // it may have ended already
	<-m.off
	if m.endControl != nil {
		m.endControl()
	}
	m.power, m.leader, m.endControl = nil, 0, nil
}

// Partition disconnects the machine's network cable. The interface of a virtual machine stays up.
func (m *Machine) Partition() error { return m.setCable(false) }

// Heal connects the machine's network cable again.
func (m *Machine) Heal() error { return m.setCable(true) }

func (m *Machine) setCable(plugged bool) error {
	if err := setPort(m.lab.network, m.name, plugged); err != nil {
		return fmt.Errorf("connect or disconnect the network cable of %s: %w", m.name, err)
	}
	return nil
}

// Command returns a command that runs on the machine as root. The command is searched in the PATH
// of the machine. When ctx ends, the command and its children are killed.
func (m *Machine) Command(ctx context.Context, args ...string) *exec.Cmd {
	leader := m.Leader()
	cmd := m.command(ctx, leader, args...)
	if leader == 0 {
		cmd.Err = fmt.Errorf("%s: %w", m.name, ErrOff)
	}
	return cmd
}

func (m *Machine) command(ctx context.Context, leader int, args ...string) *exec.Cmd {
	if m.IsVM() {
		return m.vmCommand(ctx, args)
	}
	enter := []string{"--target", strconv.Itoa(leader), "--all", "--root", "--wdns=/root", "--", "setsid"}
	cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	cmd.Env = []string{
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		"HOME=/root", "USER=root", "LANG=C.UTF-8", "TERM=" + os.Getenv("TERM"),
	}
	// Without a process group of its own, nsenter would also receive the signal when a user presses
	// Ctrl-C.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return endEntered(cmd.Process) }
	return cmd
}

// Interrupt sends SIGINT to a command that runs on a machine, as if a user had pressed Ctrl-C.
func Interrupt(cmd *exec.Cmd) error {
	if cmd.Args[0] != "nsenter" {
		return cmd.Process.Signal(syscall.SIGINT) // remote passes it on to its virtual machine
	}
	return signalEntered(cmd.Process, syscall.SIGINT)
}

// endEntered kills the command that nsenter has started, but not nsenter itself. nsenter must
// remain, because only nsenter waits for this command (wait(2)): the machine's process 1 does not
// do so for processes that have entered the machine from outside. Without this wait, the command
// stays in the process table, and the machine cannot end.
func endEntered(nsenter *os.Process) error {
	err := signalEntered(nsenter, syscall.SIGKILL)
	if errors.Is(err, os.ErrProcessDone) {
		return nsenter.Kill()
	}
	return err
}

// signalEntered sends a signal to the command that nsenter has started, and to the children of this
// command. They can all be reached together, because the command is the leader of its own session.
func signalEntered(nsenter *os.Process, signal syscall.Signal) error {
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", nsenter.Pid, nsenter.Pid))
	fields := strings.Fields(string(children))
	if err != nil || len(fields) != 1 {
		return os.ErrProcessDone
	}
	child, err := strconv.Atoi(fields[0])
	if err != nil {
		return err
	}
	// ESRCH means that the command has not created its session yet.
	if err := syscall.Kill(-child, signal); errors.Is(err, syscall.ESRCH) {
		return syscall.Kill(child, signal)
	}
	return nil
}

// Run runs a command on the machine and returns its output. If the command fails, the error also
// contains the output.
func (m *Machine) Run(ctx context.Context, args ...string) (string, error) {
	output, err := m.Command(ctx, args...).CombinedOutput()
	if err != nil {
		return string(output), fmt.Errorf("command on %s failed: %s: %w: %s", m.name, strings.Join(args, " "), err, bytes.TrimSpace(output))
	}
	return string(output), nil
}

// Dial opens a connection from inside the machine to an IP address and port.
func (m *Machine) Dial(ctx context.Context, protocol, address string) (net.Conn, error) {
	if m.IsVM() {
		return m.dialFromVM(ctx, protocol, address)
	}
	return dialIn(ctx, networkPath(m.lab.id, m.name), protocol, address)
}
