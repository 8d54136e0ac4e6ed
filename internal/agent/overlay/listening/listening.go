package listening

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"time"
)

// Pauses between the checks of a Watch. A Watch needs a timer because the kernel does not report
// calls of listen(2) and bind(2). Tracing these calls would need more rights and a newer kernel
// than Warren requires. sock_diag(7) can report closed sockets, but only together with the end of
// every connection.
//
// While a program starts, the pause doubles after each check. So if a program opens a port 20 ms
// after its start, the Watch detects this at most 20 ms later. The delay is never longer than 100
// ms. If a program takes minutes to start and listens on no port yet, this costs ten checks per
// second, of 0.1 ms each.
//
// After the start, the ports of most programs never change. A program that opens ports on demand
// leaves some of its ports closed. Such a program is checked 2 s after a change, and then less and
// less often. A program that listens on all ports is checked every 10 s.
const (
	firstPause   = time.Millisecond
	longestPause = 100 * time.Millisecond
	urgentPause  = 10 * time.Millisecond // instead of longestPause, during startTime: see Watch.Urgent
	startTime    = 10 * time.Second

	firstLaterPause   = 2 * time.Second
	longestLaterPause = 10 * time.Second
	// firstIPv6Pause is the pause before the second check for IPv6. A program that accepts IPv6 usually
	// does so from the start.
	firstIPv6Pause = time.Second
)

// The values of Port.Protocol.
const (
	TCP = "tcp"
	UDP = "udp"
)

// Port is a port on which a task should listen.
type Port struct {
	Protocol string // TCP or UDP
	Number   uint16
}

// String returns the port in the format 80/tcp.
func (p Port) String() string { return strconv.Itoa(int(p.Number)) + "/" + p.Protocol }

// Target is the network namespace and the address whose ports are checked.
type Target struct {
	Namespace string     // path of the network namespace: /proc/PID/ns/net, or its mount point
	Address   netip.Addr // the task's address in this namespace
	IPv6      netip.Addr // its IPv6 address; the zero Addr if it has none
}

// Missing returns the ports in the list on which no program listens, in the same order. A program
// listens on a port if one of its sockets receives packets to this port of the target's address.
// Sockets that are bound to a loopback address, or that accept only IPv6, do not count.
func Missing(at Target, ports []Port) ([]Port, error) {
	if len(ports) == 0 {
		return nil, nil
	}
	w := Watch{at: at}
	defer w.Close()
	return w.Missing(ports)
}

// Watch repeatedly checks on which ports the program of one target listens. It is not safe for
// concurrent use.
type Watch struct {
	// Urgent is set if clients wait for the program, because the task that it replaces has stopped.
	Urgent bool
	// Serves is set while the task receives connections. Nobody waits for its first port then.
	Serves bool

	at      Target
	sockets *sockets // nil between checks that are far apart

	started, changed time.Time // the first check, and the last one with another result than before
	ports, missing   []Port    // of the last check
	acceptsIPv6      bool      // the last result of AcceptsIPv6
}

// NewWatch returns a Watch of a target. Close it after use, and at the latest when the task ends.
func NewWatch(at Target) *Watch { return &Watch{at: at} }

// Close releases the network namespace.
func (w *Watch) Close() {
	if w.sockets != nil {
		w.sockets.close()
		w.sockets = nil
	}
}

// Missing returns the ports in the list on which no program of the target listens. The result also
// determines how long Wait waits before the next check.
func (w *Watch) Missing(ports []Port) ([]Port, error) {
	missing, err := w.look(ports)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	if w.started.IsZero() {
		w.started = now
	}
	if w.changed.IsZero() || !slices.Equal(ports, w.ports) || !slices.Equal(missing, w.missing) {
		w.changed = now
	}
	w.ports, w.missing = ports, missing
	return missing, nil
}

// AcceptsIPv6 reports whether the target's program accepts connections over IPv6 on all ports on which
// it accepts them over IPv4. It does not if IPv6 is disabled in the task. Of UDP, it considers only the
// given ports, because clients have UDP sockets too. The result also determines how long Wait waits before
// the next check.
func (w *Watch) AcceptsIPv6(ports []Port) (bool, error) {
	accepts := false
	if w.at.IPv6.IsValid() {
		if err := w.open(); err != nil {
			return false, err
		}
		ipv4, ipv6 := map[Port]bool{}, map[Port]bool{}
		for _, protocol := range []string{TCP, UDP} {
			if protocol == UDP && !slices.ContainsFunc(ports, func(p Port) bool { return p.Protocol == UDP }) {
				continue
			}
			found, err := w.sockets.listening(protocol)
			if err != nil {
				return false, fmt.Errorf("look for listening ports in %s: %w", w.at.Namespace, err)
			}
			for _, s := range found {
				p := Port{protocol, s.port}
				if protocol == TCP || slices.Contains(ports, p) {
					ipv4[p] = ipv4[p] || s.receives(w.at.Address)
					ipv6[p] = ipv6[p] || s.receives(w.at.IPv6)
				}
			}
		}
		accepts = slices.Contains(slices.Collect(maps.Values(ipv6)), true)
		for p, on := range ipv4 {
			accepts = accepts && (ipv6[p] || !on)
		}
		if accepts {
			var err error
			if accepts, err = hasIPv6(w.at.Namespace, w.at.IPv6); err != nil {
				return false, fmt.Errorf("look for the IPv6 address in %s: %w", w.at.Namespace, err)
			}
		}
	}
	if accepts != w.acceptsIPv6 {
		w.acceptsIPv6, w.changed = accepts, time.Now()
	}
	return accepts, nil
}

// ListensOnTCP reports whether the target's program accepts connections on any TCP port.
func (w *Watch) ListensOnTCP() (bool, error) {
	if err := w.open(); err != nil {
		return false, err
	}
	found, err := w.sockets.listening(TCP)
	if err != nil {
		return false, fmt.Errorf("look for listening ports in %s: %w", w.at.Namespace, err)
	}
	return slices.ContainsFunc(found, func(s socket) bool { return s.receives(w.at.Address) }), nil
}

// SetIPv6 changes the IPv6 address of the target. The task may get this address a moment later, so the next
// checks follow soon.
func (w *Watch) SetIPv6(addr netip.Addr) {
	if w.at.IPv6 != addr {
		w.at.IPv6, w.changed = addr, time.Now()
	}
}

// Wait waits until it is time for the next check, or until the channel `changed` is closed. It
// returns an error only if ctx ends first.
func (w *Watch) Wait(ctx context.Context, changed <-chan struct{}) error {
	var due <-chan time.Time
	if pause := w.pause(time.Now()); pause > 0 {
		if pause > longestPause {
			w.Close() // a node can have thousands of tasks
		}
		timer := time.NewTimer(pause)
		defer timer.Stop()
		due = timer.C
	}
	select {
	case <-due:
	case <-changed:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// pause returns the time until the next check. It returns 0 if there is nothing to check.
func (w *Watch) pause(now time.Time) time.Duration {
	unchanged := now.Sub(w.changed)
	switch {
	case len(w.missing) == 0 && w.at.IPv6.IsValid():
		return min(max(unchanged, firstIPv6Pause), longestLaterPause)
	case len(w.ports) == 0:
		return 0
	case len(w.missing) == 0:
		return longestLaterPause
	case w.Urgent && now.Sub(w.started) < startTime:
		return min(max(unchanged, firstPause), urgentPause)
	case len(w.missing) == len(w.ports) && !w.Serves, now.Sub(w.started) < startTime:
		return min(max(unchanged, firstPause), longestPause)
	}
	return min(max(unchanged/100, firstLaterPause), longestLaterPause)
}

// open connects to the kernel's list of sockets, if it is not connected yet.
func (w *Watch) open() error {
	if w.sockets != nil {
		return nil
	}
	if !w.at.Address.IsValid() {
		return errors.New("look for listening ports: the task's address is missing")
	}
	s, err := openSockets(w.at.Namespace)
	if err != nil {
		return fmt.Errorf("look for listening ports in %s: %w", w.at.Namespace, err)
	}
	w.sockets, w.at.Address = s, w.at.Address.Unmap()
	return nil
}

// look returns the ports on which no program listens.
func (w *Watch) look(ports []Port) ([]Port, error) {
	for _, p := range ports {
		if p.Protocol != TCP && p.Protocol != UDP {
			return nil, fmt.Errorf("look for listening ports: %s: protocol must be %s or %s", p, TCP, UDP)
		}
	}
	if len(ports) == 0 {
		return nil, nil
	}
	if err := w.open(); err != nil {
		return nil, err
	}
	missing := slices.Clone(ports)
	for _, protocol := range []string{TCP, UDP} {
		wanted := func(p Port) bool { return p.Protocol == protocol }
		if !slices.ContainsFunc(missing, wanted) {
			continue
		}
		found, err := w.sockets.listening(protocol)
		if err != nil {
			return nil, fmt.Errorf("look for listening ports in %s: %w", w.at.Namespace, err)
		}
		missing = slices.DeleteFunc(missing, func(p Port) bool {
			return wanted(p) && slices.ContainsFunc(found, func(s socket) bool {
				return s.port == p.Number && s.receives(w.at.Address)
			})
		})
	}
	return missing, nil
}
