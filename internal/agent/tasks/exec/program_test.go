package exec

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/agent/tasks/prober"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// rootVariable is set for the process that plays the program of a task. It contains the folder that
// becomes the root of the task's container.
const rootVariable = "WARREN_TEST_ROOT"

func TestMain(m *testing.M) {
	if root := os.Getenv(rootVariable); root != "" {
		if err := playProgram(root); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if len(os.Args) > 1 && os.Args[1] == HelperCommand {
		os.Exit(Help(os.Stdin, os.Stdout))
	}
	code := m.Run()
	containerdlab.Stop()
	os.Exit(code)
}

// startProgram starts a process with a root folder, a network and mounts of its own, like the
// program of a task. It returns a server for this task, whose id is t1.
func startProgram(t *testing.T, root string) (*Server, *exec.Cmd) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root: it starts a process with its own root and network")
	}
	program := exec.Command("/proc/self/exe")
	program.Env = append(os.Environ(), rootVariable+"="+root)
	program.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	output, err := program.StdoutPipe()
	if err == nil {
		err = program.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		program.Process.Kill()
		program.Wait()
	})
	if line, err := bufio.NewReader(output).ReadString('\n'); line != "ready\n" {
		t.Fatalf("the program says %q, %v", line, err)
	}
	dialer, err := prober.New(prober.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialer.Close() })
	task := supervisor.TaskInfo{ID: "t1", Name: "web.1", OwnNetwork: true, Status: &warrenv1.TaskStatus{Pid: uint32(program.Process.Pid)}}
	return &Server{Tasks: func() []supervisor.TaskInfo { return []supervisor.TaskInfo{task} }, Dial: dialer.Dial}, program
}

// playProgram mounts files as for a container, changes its own root to /data as unbound does, and opens
// ports. It then swaps the container's folder /swap with the link /link again and again, until the
// process is killed.
func playProgram(root string) error {
	loopback, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(loopback)
	}
	if err != nil {
		return err
	}
	at := func(name string) string { return filepath.Join(root, name) }
	err = errors.Join(
		unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""),
		unix.Mount(root, root, "", unix.MS_BIND, ""), // the new root must be a mount
		unix.Mount("tmpfs", at("memory"), "tmpfs", 0, "size=64k"),
		os.WriteFile(at("memory/file"), []byte("in memory"), 0o600),
		unix.Mount(at("hosts-on-node"), at("hosts"), "", unix.MS_BIND, ""),
		unix.Mount("tmpfs", at("read-only"), "tmpfs", unix.MS_RDONLY, ""),
		// The old root is mounted on the new one, and then removed: see pivot_root(2).
		os.Chdir(root), unix.PivotRoot(".", "."), unix.Unmount(".", unix.MNT_DETACH),
		os.Chdir("/"), unix.Chroot("/data"),
	)
	if err != nil {
		return err
	}
	tcp, err := net.Listen("tcp", "127.0.0.1:7000")
	if err != nil {
		return err
	}
	go serveCounts(tcp)
	udp, err := net.ListenPacket("udp", "127.0.0.1:7001")
	if err != nil {
		return err
	}
	go echoPackets(udp)
	fmt.Println("ready")
	for {
		if err := unix.Renameat2(unix.AT_FDCWD, "swap", unix.AT_FDCWD, "link", unix.RENAME_EXCHANGE); err != nil {
			return err
		}
	}
}

// serveCounts reads each connection to its end, and then answers with the number of bytes.
func serveCounts(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			n, _ := io.Copy(io.Discard, conn)
			fmt.Fprintf(conn, "%d bytes", n)
		}()
	}
}

func echoPackets(c net.PacketConn) {
	packet := make([]byte, packetBytes)
	for {
		n, from, err := c.ReadFrom(packet)
		if err != nil {
			return
		}
		c.WriteTo(packet[:n], from)
	}
}

// newRoot returns a folder for startProgram. Its links lead to the folder at the path `outside`.
func newRoot(t *testing.T, outside string) string {
	t.Helper()
	root := t.TempDir()
	at := func(name string) string { return filepath.Join(root, name) }
	up := strings.Repeat("../", 20)
	for _, dir := range []string{"memory", "read-only", "swap", "data"} {
		if err := os.Mkdir(at(dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, content := range map[string]string{"hosts": "", "hosts-on-node": "old", "swap/secret": "inside"} {
		if err := os.WriteFile(at(name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Symlink(outside, at("link")), os.Symlink(outside, at("absolute")), os.Symlink(up+outside, at("relative"))); err != nil {
		t.Fatal(err)
	}
	return root
}

// userStream simulates the manager. The channel `sent` has the agent's messages. The test writes
// the manager's messages to the channel `received`.
type userStream struct {
	sent     chan *warrenv1.RelayRequest
	received chan *warrenv1.RelayResponse
}

func newUserStream() *userStream {
	return &userStream{make(chan *warrenv1.RelayRequest, 10_000), make(chan *warrenv1.RelayResponse, 10_000)}
}

func (s *userStream) Send(m *warrenv1.RelayRequest) error {
	s.sent <- proto.CloneOf(m) // the sender uses its buffer again
	return nil
}

func (s *userStream) Receive(ctx context.Context) (*warrenv1.RelayResponse, error) {
	select {
	case m := <-s.received:
		return m, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// data returns the content of the messages that the agent has sent.
func (s *userStream) data() []byte {
	var b bytes.Buffer
	for len(s.sent) > 0 {
		m := <-s.sent
		b.Write(m.GetFiles().GetData())
		b.Write(m.GetPort().GetData())
	}
	return b.Bytes()
}
