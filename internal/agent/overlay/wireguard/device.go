package wireguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"regexp"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// Kind is an implementation of WireGuard.
type Kind string

// The kinds of devices. Auto and the zero Kind select Kernel if the kernel has WireGuard, and
// otherwise Userspace.
const (
	Auto      Kind = "auto"
	Kernel    Kind = "kernel"
	Userspace Kind = "userspace"
)

// DefaultSocket is the path of the socket on which the process for userspace devices listens.
const DefaultSocket = "/run/warren/wireguard.sock"

// Options configures the device that Open opens.
type Options struct {
	Name   string // name of the link, at most 15 characters
	MTU    int
	Socket string // socket of the process for userspace devices; empty for DefaultSocket
	Kind   Kind
	Logger *slog.Logger
}

// Limits of the MTU. Every IPv4 host must accept packets of 576 bytes. With the largest MTU, a
// packet and WireGuard's headers still fit into the largest datagram.
const (
	minMTU = 576
	maxMTU = 65535 - 80
)

var linkName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,14}$`)

func (o *Options) check() error {
	if !linkName.MatchString(o.Name) {
		return fmt.Errorf("device name %q: it must be 1 to 15 letters, digits and . _ -, beginning with a letter or digit", o.Name)
	}
	if err := checkMTU(o.MTU); err != nil {
		return err
	}
	switch o.Kind {
	case "":
		o.Kind = Auto
	case Auto, Kernel, Userspace:
	default:
		return fmt.Errorf("device kind %q: it must be %s, %s or %s", o.Kind, Auto, Kernel, Userspace)
	}
	if o.Socket == "" {
		o.Socket = DefaultSocket
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

func checkMTU(mtu int) error {
	if mtu < minMTU || mtu > maxMTU {
		return fmt.Errorf("MTU %d: it must be %d to %d", mtu, minMTU, maxMTU)
	}
	return nil
}

// Device is a WireGuard device that is up. It is safe for concurrent use, and stays in the network
// namespace in which it was opened.
type Device struct {
	name   string
	kind   Kind
	logger *slog.Logger
	links  *links
	implementation

	mu         sync.Mutex
	mtu        int
	port       int
	config     Config                         // configuration of the last Apply
	endpoints  map[wgtypes.Key]netip.AddrPort // the endpoints in config; nil before the first Apply
	publicKey  wgtypes.Key                    // of the private key in config
	keyChanged time.Time                      // when the private key was last set
	// isolatedUntil is the deadline of AwaitSession. It is zero once a peer has a session.
	isolatedUntil time.Time
	// handshakes contains the new peers whose first handshake may not be complete yet.
	handshakes map[wgtypes.Key]pendingHandshake
}

// implementation contains the operations that differ between Kernel and Userspace devices.
type implementation interface {
	// read returns the device's configuration and the status of each peer, in the same order.
	read(ctx context.Context) (Config, []PeerStatus, error)
	write(ctx context.Context, d delta) error
	setMTU(ctx context.Context, mtu int) error
	remove(ctx context.Context) error
	// lost returns a channel that is closed when the device no longer exists, and also when close
	// is called.
	lost() <-chan struct{}
	close() error
}

// Open opens the node's device in the current network namespace. An existing device keeps its
// configuration, its peers and their sessions. If no device exists, Open creates it.
func Open(ctx context.Context, o Options) (*Device, error) {
	d, err := open(ctx, o)
	if err != nil {
		return nil, fmt.Errorf("open the WireGuard device %s: %w", o.Name, err)
	}
	return d, nil
}

func open(ctx context.Context, o Options) (*Device, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	links, err := openLinks()
	if err != nil {
		return nil, err
	}
	d := &Device{name: o.Name, logger: o.Logger, links: links, mtu: o.MTU, handshakes: map[wgtypes.Key]pendingHandshake{}}
	if err := d.openDevice(ctx, o); err != nil {
		return nil, errors.Join(err, d.release())
	}
	return d, nil
}

// openDevice opens the existing device or creates it.
func (d *Device) openDevice(ctx context.Context, o Options) (err error) {
	if d.kind, err = d.links.ensure(o.Name, o.MTU, o.Kind); err != nil {
		return err
	}
	if err := d.openImplementation(ctx, o.Socket); err != nil {
		return err
	}
	if err := d.ensureUp(ctx); err != nil {
		return err
	}
	have, _, err := d.read(ctx)
	if err != nil {
		return err
	}
	d.port = have.ListenPort
	d.logger.Info("the WireGuard device is up", "device", d.name, "kind", d.kind, "mtu", d.mtu, "port", d.port, "peers", len(have.Peers))
	return nil
}

func (d *Device) openImplementation(ctx context.Context, socket string) error {
	if d.kind == Kernel {
		k, err := openKernel(d.links, d.name)
		if err == nil {
			d.implementation = k
		}
		return err
	}
	p, err := openProcess(ctx, socket, d.name, d.mtu)
	if err == nil {
		d.implementation = p
	}
	return err
}

// ensureUp brings the link up and sets its MTU. The caller must hold d.mu. Only openDevice does not
// need it, because no other goroutine uses the device yet.
func (d *Device) ensureUp(ctx context.Context) error {
	state, err := d.links.find(d.name)
	if err != nil {
		return err
	}
	if state.mtu != d.mtu {
		if err := d.setMTU(ctx, d.mtu); err != nil {
			return fmt.Errorf("set the device's MTU to %d: %w", d.mtu, err)
		}
	}
	if !state.up {
		return d.links.up(d.name)
	}
	return nil
}

// Kind returns Kernel or Userspace.
func (d *Device) Kind() Kind { return d.kind }

// Name returns the link's name.
func (d *Device) Name() string { return d.name }

// Port returns the UDP port on which the device listens. It is the port that this process last read
// or set.
func (d *Device) Port() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.port
}

// Apply applies a complete configuration to the device. Peers that do not change keep their
// sessions. Apply writes the endpoint of a peer only if it differs from the endpoint in the last
// configuration. So a peer that has moved keeps its current endpoint. If an earlier process has
// configured the device, peers with a session also keep their endpoints.
//
// Apply starts a handshake with each new peer, so that a session exists before there is traffic.
// The caller must retry handshakes without an answer: see NextHandshakeRetry.
//
// After an error the device may be partly changed, and Apply can be called again. If the port is in
// use, the error is unix.EADDRINUSE. The device then keeps its old port, and nothing else is
// changed.
func (d *Device) Apply(ctx context.Context, c Config) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.apply(ctx, c); err != nil {
		return fmt.Errorf("configure the WireGuard device %s: %w", d.name, err)
	}
	return nil
}

func (d *Device) apply(ctx context.Context, c Config) error {
	want, err := c.normalize()
	if err != nil {
		return err
	}
	if err := d.ensureUp(ctx); err != nil {
		return err
	}
	have, status, err := d.read(ctx)
	if err != nil {
		return err
	}
	d.port = have.ListenPort
	todo := changes(keepEndpoints(have, status, d.endpoints, want, time.Now()), want)
	if todo.port != nil {
		if err := d.setPort(ctx, have.ListenPort, want.ListenPort); err != nil {
			return err
		}
		todo.port = nil
	}
	d.config, d.publicKey = want, want.PrivateKey.PublicKey()
	switch {
	case todo.privateKey == nil:
	case have.PrivateKey != (wgtypes.Key{}):
		d.keyChanged = time.Now()
	default:
		// The first peers of a new device may know its key from before a reboot, and would not start a
		// handshake. But peers that follow soon have probably joined the cluster at the same time.
		defer func() { d.keyChanged = time.Now() }()
		d.isolatedUntil = time.Now().Add(firstSessionWait)
	}
	if !todo.empty() {
		if err := d.writeWithHandshakes(ctx, todo, true); err != nil {
			return err
		}
		d.logger.Debug("the WireGuard device is configured", "device", d.name, "peers", len(want.Peers), "changed", len(todo.peers), "key", todo.privateKey != nil)
	}
	d.endpoints = endpointsOf(want)
	maps.DeleteFunc(d.handshakes, func(key wgtypes.Key, _ pendingHandshake) bool {
		_, is := d.endpoints[key]
		return !is
	})
	return nil
}

func endpointsOf(c Config) map[wgtypes.Key]netip.AddrPort {
	endpoints := make(map[wgtypes.Key]netip.AddrPort, len(c.Peers))
	for _, p := range c.Peers {
		endpoints[p.PublicKey] = p.Endpoint
	}
	return endpoints
}

// setPort changes the UDP port on which the device listens.
func (d *Device) setPort(ctx context.Context, old, port int) error {
	err := d.write(ctx, delta{port: &port})
	if err == nil {
		d.port = port
		return nil
	}
	err = fmt.Errorf("listen on port %d: %w", port, err)
	if errors.Is(err, unix.EADDRINUSE) {
		err = fmt.Errorf("%w: stop the program that uses this port, or choose another port", err)
		// A userspace device has already closed the old port, so it must open this port again.
		if back := d.write(ctx, delta{port: &old}); back != nil {
			err = errors.Join(err, fmt.Errorf("listen on the previous port %d again: %w", old, back))
		}
	}
	return err
}

// SetMTU changes the link's MTU.
func (d *Device) SetMTU(ctx context.Context, mtu int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := checkMTU(mtu)
	if err == nil {
		d.mtu = mtu
		err = d.ensureUp(ctx)
	}
	if err != nil {
		return fmt.Errorf("change the WireGuard device %s: %w", d.name, err)
	}
	return nil
}

// Peers returns the status of all peers.
func (d *Device) Peers(ctx context.Context) ([]PeerStatus, error) {
	_, status, err := d.read(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the WireGuard device %s: %w", d.name, err)
	}
	return status, nil
}

// Lost returns a channel that is closed when the device no longer exists or can no longer be
// watched, for example because its process has ended or the link was deleted. The caller must then
// close the device and open it again. Close and Remove also close the channel.
func (d *Device) Lost() <-chan struct{} { return d.lost() }

// Close closes the handles of the device. The device stays up.
func (d *Device) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.release()
}

func (d *Device) release() error {
	d.links.close()
	if d.implementation == nil {
		return nil
	}
	return d.implementation.close()
}

// Remove deletes the device and closes its handles. A missing device is no error.
func (d *Device) Remove(ctx context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.implementation.remove(ctx)
	if err = errors.Join(err, d.release()); err != nil {
		return fmt.Errorf("remove the WireGuard device %s: %w", d.name, err)
	}
	d.logger.Info("removed the WireGuard device", "device", d.name, "kind", d.kind)
	return nil
}
