package session

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// When the leader changes, all agents need a new session at the same time. With thousands of agents,
// the managers need seconds for this, and each repeated attempt adds to their work. So agents of large
// clusters wait longer for a manager, and keep their connection if only the leader has changed.
//
// An agent recognizes a large cluster by its long heartbeat interval. It waits for one interval. A new
// leader waits at least 2.5 intervals for the node, so no task moves meanwhile. An agent that has just
// started knows no interval yet, and estimates it from the peers that it has stored.

// intervalPerPeer is how much each node adds to the heartbeat interval, because managers accept 200
// heartbeats in a second.
const intervalPerPeer = time.Second / 200

// patience returns how long a manager may take from the start of the connection to its welcome.
func (c *client) patience() time.Duration {
	interval := time.Duration(c.lastInterval.Load())
	if interval == 0 {
		interval = time.Duration(c.Network.PeerCount()) * intervalPerPeer
	}
	return max(welcomeTimeout, interval)
}

// spare is a connection that stays open after its session has ended, for the next session.
type spare struct {
	manager string
	conn    *connection
}

// worthKeeping reports whether the connection of a session that has ended with this error should be
// used again, which saves a TLS handshake. In a small cluster, it is better to try another manager at
// once: this manager may be cut off from the others, and the new leader waits only for a few seconds.
func (c *client) worthKeeping(err error) bool {
	return c.patience() > welcomeTimeout && answersUnavailable(err)
}

// setSpare replaces the spare connection, and closes the old one.
func (c *client) setSpare(s *spare) {
	if old := c.spare.Swap(s); old != nil {
		old.conn.close()
	}
}

// connectionTo returns the spare connection if it leads to this manager and has the node's current
// certificate, and otherwise a new one.
func (c *client) connectionTo(manager string) *connection {
	if s := c.spare.Swap(nil); s != nil {
		if s.manager == manager && s.conn.certificate == certificateOf(c.TLS()) {
			return s.conn
		}
		s.conn.close()
	}
	return c.sessionConnection(manager)
}

func (c *client) sessionConnection(manager string) *connection {
	conn := newConnection(manager, c.TLS(), c.patience())
	if lost := c.machineLost.Load(); lost != nil && time.Since(*lost) < dialTimeout {
		// This manager may have run on the silent machine. The new leader cannot confirm the failure
		// until the agent has reached another one.
		conn.dialer.Timeout = silentTimeout
	}
	probeMachine(&conn.dialer)
	c.avoidFloating(&conn.dialer)
	return conn
}

// A machine that loses its power closes no connection, and with rare heartbeats the agent would notice
// this only after half a minute. So the kernel sends a keep-alive probe if a session is silent for
// probeAfter, and then every second. The kernel of the manager answers, which costs the manager nothing.
// The connection fails if there is no answer for machineTimeout, neither to probes nor to data
// (TCP_USER_TIMEOUT in tcp(7)).
const (
	probeAfter     = 2 * time.Second
	machineTimeout = 6 * time.Second
)

// probeMachine sets the socket options that detect a failed machine after machineTimeout. Use it only
// for sessions. The receiver of a stream of logs or files may stop reading for longer, and the kernel
// would then end the connection, too.
func probeMachine(d *net.Dialer) {
	d.KeepAliveConfig = net.KeepAliveConfig{Enable: true, Idle: probeAfter, Interval: time.Second}
	d.Control = func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			// Without this option, heartbeats still detect the failure.
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(machineTimeout.Milliseconds()))
		})
	}
}
