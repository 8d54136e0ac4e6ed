package listening

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

var (
	taskAddress = netip.MustParseAddr("10.208.3.7")
	taskIPv6    = netip.MustParseAddr("fd12::7")
)

// TestMain runs runProgram if a test has started this process as the program that listens.
// Otherwise it runs the tests.
func TestMain(m *testing.M) {
	if os.Getenv("WARREN_TEST_PROGRAM") != "" {
		if err := runProgram(); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// runProgram is the program whose ports the tests check. It adds the task's address to its network
// namespace, and then executes the lines of its input. A line such as "tcp4 0.0.0.0:80" opens a
// socket, which stays open until the input ends. "close 0" closes the first socket, "accept 0"
// accepts a connection on this socket, and "write 0" sends data. "disable-ipv6 all" disables IPv6.
func runProgram() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	if err := netlink.LinkSetUp(lo); err != nil {
		return err
	}
	for _, addr := range []netip.Addr{taskAddress, taskIPv6} {
		if err := netlink.AddrAdd(lo, &netlink.Addr{IPNet: &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(addr.BitLen(), addr.BitLen())}}); err != nil {
			return err
		}
	}
	fmt.Println("ready")
	var held []io.Closer // open until the program ends
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		network, address, _ := strings.Cut(lines.Text(), " ")
		switch number, _ := strconv.Atoi(address); network {
		case "disable-ipv6":
			if err := os.WriteFile("/proc/sys/net/ipv6/conf/"+address+"/disable_ipv6", []byte("1"), 0); err != nil {
				return err
			}
		case "close":
			held[number].Close()
		case "write":
			if _, err := held[number].(net.Conn).Write([]byte("hello")); err != nil {
				return err
			}
		case "accept":
			if _, err := held[number].(net.Listener).Accept(); err != nil {
				return err
			}
		default:
			opened, err := listen(network, address)
			if err != nil {
				return err
			}
			held = append(held, opened)
		}
		fmt.Println("listening")
	}
	for _, c := range held {
		c.Close()
	}
	return nil
}

func listen(network, address string) (io.Closer, error) {
	network, onDevice := strings.CutSuffix(network, "@lo")
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		switch {
		case onDevice:
			_ = c.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), "lo") })
		case network == "defer":
			_ = c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 5) })
		}
		return err
	}}
	switch {
	case strings.HasPrefix(network, "connected"):
		return net.Dial("udp4", address)
	case network == "defer":
		return config.Listen(context.Background(), "tcp4", address)
	case network == "dial":
		return net.Dial("tcp4", address)
	case strings.HasPrefix(network, "udp"):
		return config.ListenPacket(context.Background(), network, address)
	default:
		return config.Listen(context.Background(), network, address)
	}
}

// program is a process in its own network namespace that executes runProgram.
type program struct {
	t      *testing.T
	pid    int
	input  io.WriteCloser
	output *bufio.Scanner
}

func start(t *testing.T) *program {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("creating a network namespace needs root")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = append(os.Environ(), "WARREN_TEST_PROGRAM=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Wait()
	})
	p := &program{t, cmd.Process.Pid, in, bufio.NewScanner(out)}
	p.expect("ready")
	return p
}

func (p *program) expect(want string) {
	p.t.Helper()
	if !p.output.Scan() || p.output.Text() != want {
		p.t.Fatalf("program: got output %q, want %q", p.output.Text(), want)
	}
}

func (p *program) listen(socket string) {
	p.t.Helper()
	if _, err := io.WriteString(p.input, socket+"\n"); err != nil {
		p.t.Fatal(err)
	}
	p.expect("listening")
}

func (p *program) target() Target {
	return Target{Namespace: "/proc/" + strconv.Itoa(p.pid) + "/ns/net", Address: taskAddress}
}

func TestListeningPortsBySocketKind(t *testing.T) {
	t.Parallel()
	p := start(t)
	cases := []struct {
		socket string
		port   Port
		want   bool
	}{
		{"tcp4 0.0.0.0:1001", Port{TCP, 1001}, true},
		{"tcp [::]:1002", Port{TCP, 1002}, true},
		{"tcp4 10.208.3.7:1003", Port{TCP, 1003}, true},
		{"tcp6 [::]:1004", Port{TCP, 1004}, false}, // Go sets IPV6_V6ONLY for tcp6 sockets
		{"tcp4 127.0.0.1:1005", Port{TCP, 1005}, false},
		{"tcp6 [::1]:1006", Port{TCP, 1006}, false},
		{"tcp4@lo 0.0.0.0:1007", Port{TCP, 1007}, false},
		{"udp4 0.0.0.0:2001", Port{UDP, 2001}, true},
		{"udp [::]:2002", Port{UDP, 2002}, true},
		{"udp4 10.208.3.7:2003", Port{UDP, 2003}, true},
		{"udp6 [::]:2004", Port{UDP, 2004}, false},
		{"udp4 127.0.0.1:2005", Port{UDP, 2005}, false},
		{"connected 10.208.3.7:2006", Port{UDP, 2006}, false},
		{"udp4 0.0.0.0:3001", Port{TCP, 3001}, false},
		{"tcp4 0.0.0.0:3002", Port{UDP, 3002}, false},
	}
	for _, c := range cases {
		before, err := Missing(p.target(), []Port{c.port})
		if err != nil || len(before) != 1 {
			t.Fatalf("%s before the program listens: got missing %v, %v, want it", c.port, before, err)
		}
		p.listen(c.socket)
		after, err := Missing(p.target(), []Port{c.port})
		if err != nil {
			t.Fatal(err)
		}
		if got := len(after) == 0; got != c.want {
			t.Errorf("%s listens with %q: got %v, want %v", c.port, c.socket, got, c.want)
		}
	}
}

func TestWatchDetectsOpenedAndClosedPorts(t *testing.T) {
	t.Parallel()
	p := start(t)
	w := NewWatch(p.target())
	defer w.Close()
	ports := []Port{{TCP, 80}, {UDP, 53}, {TCP, 443}}
	await := func(want ...Port) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for {
			missing, err := w.Missing(ports)
			if err != nil {
				t.Fatal(err)
			}
			if slices.Equal(missing, want) {
				return
			}
			if err := w.Wait(ctx, nil); err != nil {
				t.Fatalf("got missing %v, want %v", missing, want)
			}
		}
	}
	await(ports...)
	p.listen("tcp4 0.0.0.0:80")
	await(ports[1:]...)
	p.listen("udp [::]:53")
	await(ports[2])
	p.listen("tcp [::]:443")
	await()
	p.listen("close 0")
	if missing, err := w.Missing(ports); err != nil || !slices.Equal(missing, ports[:1]) {
		t.Errorf("after port 80 was closed: got missing %v, %v", missing, err)
	}

	changed := make(chan struct{})
	close(changed)
	if err := w.Wait(t.Context(), changed); err != nil {
		t.Errorf("got %v, want no error when the ports change", err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := w.Wait(ended, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the context", err)
	}
}

func TestPauseBetweenPortChecks(t *testing.T) {
	t.Parallel()
	now := time.Now()
	one, both := []Port{{TCP, 80}}, []Port{{TCP, 80}, {TCP, 443}}
	for name, c := range map[string]struct {
		age, unchanged time.Duration
		ports, missing []Port
		want           time.Duration
	}{
		"no ports":                       {time.Hour, time.Hour, nil, nil, 0},
		"first check":                    {0, 0, one, one, firstPause},
		"starts":                         {20 * time.Millisecond, 20 * time.Millisecond, one, one, 20 * time.Millisecond},
		"starts slowly":                  {time.Hour, time.Hour, one, one, longestPause},
		"opens one port after the other": {time.Second, 5 * time.Millisecond, both, one, 5 * time.Millisecond},
		"opens ports on demand":          {time.Hour, time.Second, both, one, firstLaterPause},
		"leaves a port closed":           {time.Hour, 5 * time.Minute, both, one, 3 * time.Second},
		"leaves a port closed for long":  {time.Hour, time.Hour, both, one, longestLaterPause},
		"listens on all ports":           {time.Hour, 0, both, nil, longestLaterPause},
	} {
		w := Watch{started: now.Add(-c.age), changed: now.Add(-c.unchanged), ports: c.ports, missing: c.missing}
		if got := w.pause(now); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestUrgentWatchChecksOftenDuringStart(t *testing.T) {
	now, ports := time.Now(), []Port{{TCP, 80}}
	for age, want := range map[time.Duration]time.Duration{time.Second: urgentPause, time.Minute: longestPause} {
		w := Watch{Urgent: true, started: now.Add(-age), changed: now.Add(-age), ports: ports, missing: ports}
		if got := w.pause(now); got != want {
			t.Errorf("after %v: got %v, want %v", age, got, want)
		}
	}
}

func TestWaitUntilConnectionsAccepted(t *testing.T) {
	t.Parallel()
	p := start(t)
	at := p.target().Namespace
	wait := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return WaitAccepted(ctx, at)
	}
	p.listen("tcp4 0.0.0.0:80")
	if err := wait(30 * time.Second); err != nil {
		t.Fatalf("without connections: %v", err)
	}
	p.listen("dial 10.208.3.7:80")
	if err := wait(50 * time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a connection waits: got %v, want a timeout", err)
	}
	returned := make(chan error, 1)
	go func() { returned <- wait(30 * time.Second) }()
	p.listen("accept 0")
	if err := <-returned; err != nil {
		t.Errorf("after the program accepted the connection: %v", err)
	}

	// With TCP_DEFER_ACCEPT, the kernel does not complete the handshake before the client has sent
	// data.
	p.listen("defer 0.0.0.0:81")
	p.listen("dial 10.208.3.7:81")
	if err := wait(50 * time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("during a handshake: got %v, want a timeout", err)
	}
	p.listen("write 3")
	p.listen("accept 2")
	if err := wait(30 * time.Second); err != nil {
		t.Errorf("after the handshake: %v", err)
	}
}

func TestListeningPortOfOtherNamespaceIgnored(t *testing.T) {
	t.Parallel()
	one, other := start(t), start(t)
	one.listen("tcp4 0.0.0.0:80")
	if missing, err := Missing(other.target(), []Port{{TCP, 80}}); err != nil || len(missing) != 1 {
		t.Fatalf("got missing %v, %v, want port 80", missing, err)
	}
}

func TestListeningCheckWithEmptyPortList(t *testing.T) {
	t.Parallel()
	nowhere := Target{Namespace: "/nowhere"}
	if missing, err := Missing(nowhere, nil); err != nil || missing != nil {
		t.Fatalf("got missing %v, %v, want none", missing, err)
	}
}

func TestListeningCheckInvalidArguments(t *testing.T) {
	t.Parallel()
	cases := []struct {
		at   Target
		port Port
		want string
	}{
		{Target{Namespace: "/proc/self/ns/net", Address: netip.Addr{}}, Port{TCP, 80}, "the task's address is missing"},
		{Target{Namespace: "/proc/self/ns/net", Address: taskAddress}, Port{"sctp", 80}, "80/sctp: protocol must be tcp or udp"},
		{Target{Namespace: "/nowhere", Address: taskAddress}, Port{TCP, 80}, "/nowhere: no such file"},
		{Target{Namespace: "/dev/null", Address: taskAddress}, Port{TCP, 80}, "/dev/null"},
	}
	for _, c := range cases {
		if _, err := Missing(c.at, []Port{c.port}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v %v: got error %v, want %q", c.at, c.port, err, c.want)
		}
	}
}

func TestIncompleteSocketMessageFromKernelIgnored(t *testing.T) {
	t.Parallel()
	for n := range answerSize {
		if _, ok := parse(make([]byte, n)); ok {
			t.Errorf("%d bytes: got a socket, want none", n)
		}
	}
	if _, ok := parse(append([]byte{unix.AF_INET6}, make([]byte, answerSize+2)...)); ok {
		t.Error("truncated attribute: got a socket, want none")
	}
}

func BenchmarkMissing(b *testing.B) {
	at := Target{Namespace: "/proc/self/ns/net", Address: taskAddress}
	ports := []Port{{TCP, 1}, {UDP, 1}}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Missing(at, ports); err != nil {
			b.Fatal(err)
		}
	}
}
