package mirrors

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

// errWithdrawn means that the node may no longer use a volume.
var errWithdrawn = workload.Transient(errors.New(
	"the node has released the mirrored volume, because its other copy takes over, the machine shuts down, or its disk has failed"))

// obstacle returns why a volume cannot be used now, or "". The caller holds the mutex.
func (c *Client) obstacle(id string) string {
	status, known := c.statuses[id]
	report := status.Report
	switch {
	case c.conn == nil && c.support.GetMissing() != "":
		return c.support.GetMissing()
	case c.conn == nil:
		return "warren-mirror has not answered yet"
	case report.Frozen:
		return "it is frozen until the other copy answers, or the managers remove that copy"
	case report.Offered:
		return ""
	case report.MustRepair:
		return "its file system is being repaired"
	case report.Leaving:
		return "the machine shuts down"
	case status.Error != "":
		return status.Error
	case !known || !slices.ContainsFunc(c.assign.Volumes, func(a link.Assignment) bool { return a.Record.Volume == id }):
		return "the managers have not confirmed that this node's copy is current"
	}
	return "it is not mounted on this node yet"
}

// Await waits until containers can use a volume. It calls `waiting` whenever the reason for the
// wait has changed. If ctx ends first, it returns the cause of ctx.
func (c *Client) Await(ctx context.Context, id string, waiting func(why string)) error {
	for shown := ""; ; {
		c.mu.Lock()
		why, changed := c.obstacle(id), c.changed
		c.mu.Unlock()
		if why == "" {
			return nil
		}
		if why != shown {
			shown = why
			waiting(why)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Withdrawn returns a channel that is closed when the daemon reports that the users of one of the
// volumes must stop, unless ctx ends first. It stays open while the daemon is only unreachable.
func (c *Client) Withdrawn(ctx context.Context, ids []string) <-chan struct{} {
	withdrawn := make(chan struct{})
	go func() {
		if c.await(ctx, func() bool { return slices.ContainsFunc(ids, c.isWithdrawn) }) == nil {
			close(withdrawn)
		}
	}()
	return withdrawn
}

// Absent reports whether the daemon has said that this node cannot use a volume. The channel is
// closed when the result may have changed.
func (c *Client) Absent(id string) (bool, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.support != nil && !c.faulty && !c.statuses[id].Report.Offered, c.changed
}

// isWithdrawn reports whether the users of a volume must stop. The caller holds the mutex.
func (c *Client) isWithdrawn(id string) bool {
	status, known := c.statuses[id]
	return known && !status.Report.Offered
}

// Acquire gets a lease, and returns the folder with the volume's files. The daemon keeps the volume
// mounted until Release is called for the user, or until it has killed the processes in the control
// group. Acquire may be repeated. Its errors are transient.
func (c *Client) Acquire(ctx context.Context, id, user, cgroup string) (dir string, err error) {
	grant, err := c.request(ctx, link.Lease{Volume: id, User: user, Cgroup: cgroup})
	return grant.Path, err
}

// request implements Acquire, and returns the daemon's whole answer.
func (c *Client) request(ctx context.Context, l link.Lease) (grant link.Grant, err error) {
	c.releasing.Lock()
	c.mu.Lock()
	conn, why := c.conn, c.obstacle(l.Volume)
	if why == "" && !slices.Contains(c.leases[l.User], l.Volume) {
		c.leases[l.User] = append(c.leases[l.User], l.Volume)
	}
	c.mu.Unlock()
	c.releasing.Unlock()
	if why == "" {
		grant, err = conn.acquire(ctx, l)
		if why = grant.Error; err != nil {
			why = err.Error()
		}
	}
	if why != "" || grant.Path == "" && !l.Measure {
		return link.Grant{}, workload.Transient(fmt.Errorf("the mirrored volume is not available: %s", why))
	}
	return grant, nil
}

// acquire requests a lease, and waits for the answer.
func (conn *connection) acquire(ctx context.Context, lease link.Lease) (link.Grant, error) {
	conn.asking.Lock()
	defer conn.asking.Unlock()
	if err := ctx.Err(); err != nil {
		return link.Grant{}, err
	}
	if err := conn.send(link.Request{Acquire: &lease}); err != nil {
		return link.Grant{}, err
	}
	// Keep waiting even if ctx ends. Otherwise the next caller would receive the answer to this
	// request.
	timeout := time.NewTimer(answerTimeout)
	defer timeout.Stop()
	select {
	case grant := <-conn.grants:
		if grant.Volume == lease.Volume && grant.User == lease.User {
			return grant, nil
		}
	case <-conn.closed:
	case <-timeout.C:
	}
	conn.socket.Close()
	return link.Grant{}, errClosed
}

// Release removes the subpath mounts of a user and ends its leases, after its processes have ended.
// It is fast for containers without mirrored volumes.
func (c *Client) Release(user string) error {
	c.mu.Lock()
	none := len(c.leases[user])+len(c.leasedBy(user)) == 0
	c.mu.Unlock()
	if none && !c.Volumes.HasContainerSubpaths(user) {
		return nil
	}
	c.releasing.Lock()
	defer c.releasing.Unlock()
	return c.release(user)
}

// release implements Release. The caller holds c.releasing.
func (c *Client) release(user string) error {
	if err := c.Volumes.RemoveContainerSubpaths(user); err != nil {
		return err
	}
	c.mu.Lock()
	conn, ids := c.conn, slices.Concat(c.leases[user], c.leasedBy(user))
	delete(c.leases, user)
	c.mu.Unlock()
	if conn != nil {
		for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
			_ = conn.send(link.Request{Free: &link.Lease{Volume: id, User: user}}) // after an error, sweep frees it
		}
	}
	return nil
}

// leasedBy returns the volumes for which the daemon has reported a lease of a user. The caller
// holds the mutex.
func (c *Client) leasedBy(user string) (ids []string) {
	for id, s := range c.statuses {
		if slices.Contains(s.Users, user) {
			ids = append(ids, id)
		}
	}
	return ids
}

// sweep ends the leases of users that no longer exist, until ctx ends. Such leases remain if the
// daemon was unreachable, if an agent was killed, or if an older agent has removed their
// containers.
func (c *Client) sweep(ctx context.Context) {
	for users := c.Volumes.ListContainerSubpaths(); ; users = nil {
		c.mu.Lock()
		for _, s := range c.statuses {
			users = append(users, s.Users...)
		}
		c.mu.Unlock()
		for _, user := range users {
			if err := c.releaseIfGone(user); err != nil {
				c.Logger.Warn("a removed container keeps a mirrored volume mounted", "container", user, "error", err)
			}
		}
		select {
		case <-c.sweepDue:
		case <-ctx.Done():
			return
		}
	}
}

func (c *Client) releaseIfGone(user string) error {
	c.releasing.Lock()
	defer c.releasing.Unlock()
	c.mu.Lock()
	_, own := c.leases[user]
	c.mu.Unlock()
	if own || c.HasContainer(user) {
		return nil
	}
	return c.release(user)
}
