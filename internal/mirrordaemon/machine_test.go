package mirrordaemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/host"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

const (
	copySize        = 8 << 20
	compareInterval = time.Hour
	helperParameter = "/sys/module/drbd/parameters/usermode_helper"
	// foreign is a device of another resource, with the first minor number that Warren would use.
	foreign = "147000: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n"
)

// machine is the node "a" with the volume "v", in a temporary folder. It imitates the programs and
// the kernel's files, and plays the agent. It needs a synctest bubble.
type machine struct {
	t    *testing.T
	host host.Host

	stop     func()
	ended    chan error // receives the result of Run
	listener *pipeListener
	agent    *link.Conn[link.Request, link.Event]
	stream   net.Conn

	mu      sync.Mutex
	kernel  kernel
	changed func(volume string)
	ran     []string
	args    string // of the last command
	// before is called before a command takes effect. An error makes it fail.
	before func(command string) error
	states []link.State
	grant  link.Grant
}

// kernel is the state of the volume's device, in the words of /proc/drbd.
type kernel struct {
	minor, link, disk, mount string
	primary, frozen          bool
	// outOfSync is in KiB. others contains the lines of other devices.
	outOfSync int
	others    string
	// requests contains the counters of open requests.
	requests string
}

func newMachine(t *testing.T) *machine {
	m := &machine{t: t, changed: func(string) {}}
	m.host = host.Host{Root: t.TempDir(), Exec: m.exec}
	for _, path := range []string{drbd.Helper, "/sbin/drbdmeta", "/lib/drbd/drbdsetup-84", "/sbin/mkfs.ext4", "/sbin/resize2fs"} {
		m.write(path, "")
	}
	m.write(helperParameter, "/sbin/previous\n")
	m.show()
	return m
}

func (m *machine) check(err error) {
	if m.t.Helper(); err != nil {
		m.t.Error(err)
	}
}

// write replaces a file in one step, because the daemon may read it at any time.
func (m *machine) write(path, text string) {
	path = m.host.Path(path)
	m.check(os.MkdirAll(filepath.Dir(path), 0o755))
	m.check(os.WriteFile(path+"~", []byte(text), 0o644))
	m.check(os.Rename(path+"~", path))
}

func (m *machine) read(path string) string {
	text, _ := os.ReadFile(m.host.Path(path))
	return string(text)
}

func (m *machine) exists(path string) bool {
	_, err := os.Stat(m.host.Path(path))
	return err == nil
}

// show writes the kernel's files.
func (m *machine) show() {
	k, devices, mounts := m.kernel, "version: 8.4.11 (api:1/proto:86-101)\n"+foreign, ""
	if k.minor != "" {
		role, flags := "Secondary", "r-----"
		if k.primary {
			role = "Primary"
		}
		if k.frozen {
			flags = "s-----"
		}
		devices += fmt.Sprintf("%s: cs:%s ro:%s/Unknown ds:%s/UpToDate C %s\n", k.minor, k.link, role, k.disk, flags)
		devices += fmt.Sprintf("    ns:0 %s wo:f oos:%d\n", k.requests, k.outOfSync) + k.others
		m.write("/sys/block/drbd"+k.minor+"/size", fmt.Sprintln(copySize/512))
	}
	if k.mount != "" {
		mounts = fmt.Sprintf("1 2 147:%s / %s rw - ext4 /dev/drbd rw\n", k.minor, k.mount)
	}
	m.write("/proc/self/mountinfo", mounts)
	m.write("/proc/drbd", devices)
}

// happen changes the kernel's state, sends an event, and waits for the daemon's reaction.
func (m *machine) happen(change func(*kernel)) {
	m.mu.Lock()
	change(&m.kernel)
	m.show()
	changed := m.changed
	m.mu.Unlock()
	changed("v")
	synctest.Wait()
}

func (m *machine) intercept(before func(command string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.before = before
}

func (m *machine) exec(_ context.Context, _ *os.File, program string, args ...string) (string, error) {
	command, last := program, args[len(args)-1]
	switch program {
	case "lvm":
		return map[string]string{"vgs": "1073741824 4194304"}[args[0]], nil
	case "drbdmeta":
		return "", nil
	case "drbdsetup-84":
		command = args[0]
	}
	m.mu.Lock()
	m.ran, m.args = append(m.ran, command), strings.Join(args, " ")
	before := m.before
	m.mu.Unlock()
	if before != nil {
		if err := before(command); err != nil {
			return "", err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch k := &m.kernel; command {
	case "new-minor":
		*k = kernel{minor: args[2], link: "StandAlone", disk: "Diskless"}
	case "attach":
		k.disk = "Consistent"
	case "connect":
		k.link = "WFConnection"
	case "disconnect":
		k.frozen, k.link = k.frozen || k.primary && k.link == "Connected" && last == "--force", "StandAlone"
	case "primary":
		if !m.exists(runDir + "/v/permit") {
			return "", errors.New("no permit")
		}
		k.primary, k.disk = true, "UpToDate"
	case "verify":
		k.link = "VerifyS"
	case "secondary":
		k.primary = false
	case "detach":
		k.disk = "Diskless"
	case "resume-io":
		k.frozen = false
	case "down":
		*k = kernel{}
	case "mount":
		k.mount = last
	case "umount":
		k.mount = ""
	case "rmdir":
		m.check(os.Remove(last))
	}
	m.show()
	return "", nil
}

// expect checks the commands since its last call.
func (m *machine) expect(want string) {
	m.t.Helper()
	synctest.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	if got := strings.Join(m.ran, " "); got != want {
		m.t.Errorf("got the commands %q, want %q", got, want)
	}
	m.ran = nil
}

func (m *machine) config() Config {
	return Config{
		DataDir: m.host.Path("/data"), VolumeGroup: "vg", ResyncRate: 100, CompareInterval: compareInterval,
		Logger: slog.New(slog.NewTextHandler(m.t.Output(), nil)),
		host:   m.host, subscribe: func(changed func(volume string)) (io.Closer, error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.changed = changed
			return io.NopCloser(nil), nil
		},
	}
}

// update changes the record file, as an earlier daemon would have, and returns its content.
func (m *machine) update(change func(*storage.Saved)) (saved storage.Saved) {
	pool := storage.Pool{Dir: m.host.Path("/data")}
	m.check(pool.Folder("v", func(s storage.Saved) { saved = s }).Update(change))
	return saved
}

// giveCopy gives the node a copy of the volume.
func (m *machine) giveCopy(r mirror.Record) {
	m.write("/dev/vg/warren-v", strings.Repeat("\x00", 4096))
	m.update(func(s *storage.Saved) {
		*s = storage.Saved{Record: r, Self: "a", Copy: 1, Size: copySize, Group: "vg", Created: time.Now().Unix()}
	})
}

// start starts the daemon, and connects to it.
func (m *machine) start() {
	ctx, cancel := context.WithCancel(m.t.Context())
	listener, ended := &pipeListener{streams: make(chan net.Conn), closed: make(chan struct{})}, make(chan error, 1)
	done := make(chan struct{})
	go func() {
		ended <- Run(ctx, m.config(), listener)
		close(done)
	}()
	m.listener, m.ended, m.stop = listener, ended, func() { cancel(); <-done }
	m.t.Cleanup(m.stop)
	m.connect()
}

func (m *machine) connect() {
	ours, theirs := net.Pipe()
	m.listener.streams <- theirs
	agent := link.NewConn[link.Request, link.Event](ours)
	m.agent, m.stream = agent, ours
	go func() {
		for {
			event, err := agent.Receive()
			if err != nil {
				return
			}
			m.mu.Lock()
			if event.State != nil {
				m.states = append(m.states, *event.State)
			} else {
				m.grant = *event.Grant
			}
			m.mu.Unlock()
		}
	}()
	synctest.Wait()
}

func (m *machine) send(r link.Request) {
	m.check(m.agent.Send(r))
	synctest.Wait()
}

func (m *machine) assign(r mirror.Record) {
	addresses := map[string]netip.Addr{"a": netip.MustParseAddr("127.0.47.1"), "b": netip.MustParseAddr("127.0.47.2")}
	m.send(link.Request{Assign: &link.Assign{Self: "a", Volumes: []link.Assignment{{Record: r, Port: 61947, Addresses: addresses}}}})
}

func (m *machine) acquire() link.Grant {
	m.send(link.Request{Acquire: &link.Lease{Volume: "v", User: "task", Cgroup: "/warren/task"}})
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.grant
}

// received returns the states since its last call.
func (m *machine) received() []link.State {
	synctest.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	states := slices.Clone(m.states)
	m.states = nil
	return states
}

// status returns the volume's newest status.
func (m *machine) status() link.Status {
	synctest.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	if volumes := m.states[len(m.states)-1].Volumes; len(volumes) > 0 {
		return volumes[0]
	}
	return link.Status{}
}

type pipeListener struct {
	streams chan net.Conn
	closed  chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case stream := <-l.streams:
		return stream, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error   { close(l.closed); return nil }
func (l *pipeListener) Addr() net.Addr { return nil }
