package mirrordaemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/model/mirror/link"
)

// supportTime is how long the first State message waits for the check whether the node can have
// copies. The check may run LVM, which can hang on a disk, and this must not delay takeovers of
// other volumes.
const supportTime = 5 * time.Second

// connection is the connection of the agent.
type connection struct {
	*link.Conn[link.Event, link.Request]
	pid int
	// end closes the connection. The channel ended is closed when the connection ends.
	end   context.CancelFunc
	ended <-chan struct{}
	// changed is signaled when the state may have changed, and roomChanged when the free space has.
	changed, roomChanged signal
}

// notify makes the connection send the state. c may be nil.
func (c *connection) notify() {
	if c != nil {
		c.changed.send()
	}
}

func (d *daemon) accept(ctx context.Context, listener net.Listener) error {
	for {
		stream, err := listener.Accept()
		if err != nil {
			return fmt.Errorf("accept a connection: %w", err)
		}
		d.connect(ctx, stream)
	}
}

// connect replaces the agent's connection.
func (d *daemon) connect(ctx context.Context, stream net.Conn) {
	lasting, end := context.WithCancel(ctx)
	context.AfterFunc(lasting, func() { stream.Close() })
	c := &connection{
		Conn: link.NewConn[link.Event, link.Request](stream), pid: peerPID(stream),
		end: end, ended: lasting.Done(), changed: newSignal(), roomChanged: newSignal(),
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	previous := d.agent
	d.agent, d.leaving, d.stopping = c, false, false
	if previous != nil {
		previous.end()
	}
	for _, v := range d.volumes {
		v.wake.send()
	}
	d.running.Go(func() { d.sendStates(lasting, c) })
	d.running.Go(func() {
		if err := d.receive(ctx, c); lasting.Err() == nil && !errors.Is(err, io.EOF) && !errors.Is(err, unix.ECONNRESET) {
			d.Logger.Warn("the connection to the agent has failed", "error", err)
		}
		end()
		d.disconnect(c)
	})
}

func (d *daemon) disconnect(c *connection) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.agent != c {
		return
	}
	d.agent = nil
	d.changed.send()
	for _, v := range d.volumes {
		v.assigned = false
		v.wake.send()
	}
}

func peerPID(stream net.Conn) (pid int) {
	socket, ok := stream.(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // fails only if the socket is closed
		if peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			pid = int(peer.Pid)
		}
	})
	return pid
}

func (d *daemon) receive(ctx context.Context, c *connection) error {
	for {
		request, err := c.Receive()
		if err != nil {
			return err
		}
		if grant := d.handle(ctx, c, request); grant != nil {
			if err := c.Send(link.Event{Grant: grant}); err != nil {
				return err
			}
		}
	}
}

// handle applies a request, and returns the answer if it has one. It never waits for a disk.
func (d *daemon) handle(ctx context.Context, c *connection, r link.Request) *link.Grant {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.agent != c || ctx.Err() != nil: // a late request must not overwrite those of a newer connection
	case r.Assign != nil:
		d.assign(ctx, r.Assign)
	case r.Acquire != nil:
		return d.grant(*r.Acquire)
	case r.Free != nil:
		if v := d.volumes[r.Free.Volume]; v != nil {
			v.free(r.Free.User)
		}
	case r.Imported != nil:
		if v := d.volumes[r.Imported.Volume]; v != nil {
			v.imported(*r.Imported)
		}
	case r.Leave:
		d.leaving = true
		for _, v := range d.volumes {
			v.wake.send()
		}
	case r.Stop:
		d.stopping = true
		for _, v := range d.volumes {
			v.assignment, v.assigned = assignment{}, false
			v.wake.send()
		}
	}
	return nil
}

func (d *daemon) assign(ctx context.Context, all *link.Assign) {
	unchanged := map[*volume]bool{}
	for _, v := range d.volumes {
		v.assigned = false
	}
	for _, a := range all.Volumes {
		if !validID.MatchString(a.Record.Volume) || all.Self == "" {
			d.Logger.Error("an assignment is invalid, and is ignored", "volume", a.Record.Volume, "node", all.Self)
			continue
		}
		v, next := d.ensure(ctx, a.Record.Volume), assignment{Assignment: a, self: all.Self}
		unchanged[v] = reflect.DeepEqual(v.assignment, next)
		v.assigned, v.assignment = true, next
	}
	for _, v := range d.volumes {
		if !unchanged[v] {
			v.wake.send()
		}
	}
}

// sendStates sends the state after each change. An agent that reads slowly misses intermediate
// states.
func (d *daemon) sendStates(ctx context.Context, c *connection) {
	defer c.end()
	measured := make(chan link.Support)
	d.running.Go(func() { d.measureSupport(ctx, c, measured) })
	support := link.Support{Missing: "the disk does not answer: see `journalctl --unit warren-mirror` and `dmesg`"}
	select {
	case support = <-measured:
	case <-time.After(supportTime):
	case <-ctx.Done():
		return
	}
	var sent *link.State
	for {
		if state := d.state(support); state != nil && !reflect.DeepEqual(state, sent) {
			if c.Send(link.Event{State: state}) != nil {
				return
			}
			sent = state
		}
		select {
		case <-c.changed:
		case support = <-measured:
		case <-ctx.Done():
			return
		}
	}
}

func (d *daemon) measureSupport(ctx context.Context, c *connection, measured chan<- link.Support) {
	for {
		select {
		case measured <- d.support(ctx):
		case <-ctx.Done():
			return
		}
		select {
		case <-c.roomChanged:
		case <-time.After(time.Minute): // other programs use the disk, too
		case <-ctx.Done():
			return
		}
	}
}

// state returns the State message for the agent. It returns nil until all volumes that the daemon
// found at its start have been observed. Otherwise the agent would stop the tasks of the missing
// volumes.
func (d *daemon) state(support link.Support) *link.State {
	d.mu.Lock()
	defer d.mu.Unlock()
	state := &link.State{Support: support}
	for _, v := range d.volumes {
		if v.status.Volume != "" {
			state.Volumes = append(state.Volumes, v.status)
		} else if v.awaited {
			return nil
		}
	}
	slices.SortFunc(state.Volumes, func(a, b link.Status) int { return cmp.Compare(a.Volume, b.Volume) })
	return state
}

// connected returns the agent's connection, or nil.
func (d *daemon) connected() *connection {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.agent
}
