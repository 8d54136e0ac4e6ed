package drbd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
)

const (
	// Major is the major number of DRBD's devices.
	Major = 147
	// Warren's devices have the minor numbers 147000 to 147999. Administrators and other tools
	// count from 0 or 1000.
	firstMinor, minors = 147000, 1000

	setup = "drbdsetup-84"
)

// Resource is the DRBD resource of one volume. It has one device.
type Resource struct {
	Host   host.Host
	Volume string
	// Minor is the minor number of the device, or 0 if there is none.
	Minor int
}

// Endpoints are the addresses of a connection.
type Endpoints struct{ Local, Remote netip.AddrPort }

// Name returns the name of the resource. The fence-peer helper depends on the format of this name.
func (r Resource) Name() string { return namePrefix + r.Volume }

const namePrefix = "warren-"

// Device returns the path of the block device.
func (r Resource) Device() string { return r.Host.Path("/dev", "drbd"+r.minor()) }

func (r Resource) minor() string { return strconv.Itoa(r.Minor) }

func (r Resource) run(ctx context.Context, args ...string) error {
	return r.Host.Run(ctx, setup, args...)
}

// create adds the resource and its device to the kernel, and returns the device's minor number. The
// device has no disk until Attach is called.
func (r Resource) create(ctx context.Context) (minor int, err error) {
	if err := r.run(ctx, "new-resource", r.Name(), "--on-no-data-accessible=suspend-io"); err != nil {
		return 0, err
	}
	used, err := States(r.Host)
	if err != nil {
		return 0, err
	}
	for minor := firstMinor; minor < firstMinor+minors; minor++ {
		if _, taken := used[minor]; !taken {
			return minor, r.run(ctx, "new-minor", r.Name(), strconv.Itoa(minor), "0")
		}
	}
	return 0, fmt.Errorf("this machine has %d mirrored volumes, which is the limit", minors)
}

// Attach gives the device its disk. While tasks use the volume, the device sends the blocks of a resync
// at no more than `busyRate` bytes a second.
func (r Resource) Attach(ctx context.Context, data, metadata string, pace Pace, busyRate int64) error {
	if err := markDoubtfulBlocks(ctx, r.Host, metadata); err != nil {
		return err
	}
	args := []string{
		"attach", r.minor(), data, metadata, "flexible", "--fencing=resource-and-stonith", "--on-io-error=detach",
		"--c-min-rate=" + rateOption(busyRate),
	}
	return r.run(ctx, append(args, pace.options()...)...)
}

// CanListen returns an error if DRBD could not listen on the local address. DRBD itself would only
// end the connection, as if the peer had refused it.
func (e Endpoints) CanListen(ctx context.Context) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", e.Local.String())
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return fmt.Errorf("the node's overlay network is not up yet (%w)", syscall.EADDRNOTAVAIL)
	}
	if err != nil {
		return err
	}
	return l.Close()
}

func (e Endpoints) args() []string {
	family := "ipv4:"
	if e.Local.Addr().Is6() {
		family = "ipv6:"
	}
	return []string{family + e.Local.String(), family + e.Remote.String()}
}

// Connect starts to connect to the other copy, which must have the same token.
func (r Resource) Connect(ctx context.Context, e Endpoints, token string, discard bool) error {
	args := append([]string{"connect", r.Name()}, e.args()...)
	args = append(args, "--protocol=C", "--cram-hmac-alg=sha256", "--shared-secret="+token, "--verify-alg=crc32c",
		// A dead peer is noticed after two seconds. The timeouts are in tenths of a second.
		"--ping-int=1", "--ping-timeout=10", "--connect-int=2",
		// A peer whose disk hangs is noticed after six seconds. drbd.conf(5) wants `timeout` below
		// ping-int and connect-int, but the kernel never compares them: it uses `timeout` only for sends and
		// for ko-count (conn_connect, request_timer_fn). A shorter one would drop a peer that is only busy.
		"--timeout=20", "--ko-count=3",
		// Otherwise each attempt to connect sleeps for ping-timeout.
		"--socket-check-timeout=1")
	if discard {
		args = append(args, "--discard-my-data")
	}
	return r.run(ctx, args...)
}

// Disconnect ends the connection without telling the peer, so that a writer freezes.
func (r Resource) Disconnect(ctx context.Context, e Endpoints) error {
	return r.run(ctx, append(append([]string{"disconnect"}, e.args()...), "--force")...)
}

// Dismiss asks the peer to become Outdated, and then ends the connection. It waits until the peer has
// answered, or until the connection has timed out.
func (r Resource) Dismiss(ctx context.Context, e Endpoints) error {
	return r.run(ctx, append([]string{"disconnect"}, e.args()...)...)
}

// Command runs a command of drbdsetup whose only argument is the device, such as "primary --force".
func (r Resource) Command(ctx context.Context, command string) error {
	words := strings.Fields(command)
	return r.run(ctx, append([]string{words[0], r.minor()}, words[1:]...)...)
}

// Down removes the resource. It succeeds if there is none.
func (r Resource) Down(ctx context.Context) error { return r.run(ctx, "down", r.Name()) }

// Size returns the size of the device in bytes.
func (r Resource) Size() (int64, error) {
	text, err := os.ReadFile(r.Host.Path("/sys/block", "drbd"+r.minor(), "size"))
	if err != nil {
		return 0, err
	}
	sectors, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 54)
	return sectors * 512, err
}

// FileSystemErrors reports whether the mounted ext4 has recorded errors, which only e2fsck clears. The
// mount's flags would not show a damaged file system that was mounted again.
func (r Resource) FileSystemErrors() bool {
	count, err := os.ReadFile(r.Host.Path("/sys/fs/ext4", "drbd"+r.minor(), "errors_count"))
	return err == nil && strings.TrimSpace(string(count)) != "0"
}

// SetQueueOptions must be called before a mount, and then repeatedly, because each DRBD handshake resets
// the options.
func (r Resource) SetQueueOptions() error {
	return errors.Join(
		// fstrim would free the preallocated space of both copies.
		r.setQueueOption("discard_max_bytes", "0"),
		// A page that changes while DRBD writes and sends it makes the copies differ. Linux 6.11 has lost
		// this default, until the commit "drbd: always set BLK_FEAT_STABLE_WRITES" of 2026.
		r.setQueueOption("stable_writes", "1"),
	)
}

func (r Resource) setQueueOption(name, value string) error {
	path := r.Host.Path("/sys/block", "drbd"+r.minor(), "queue", name)
	has, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) || string(has) == value+"\n" {
		return nil
	}
	return os.WriteFile(path, []byte(value), 0o644)
}
