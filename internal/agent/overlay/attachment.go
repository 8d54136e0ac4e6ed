package overlay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/cuemby/warren/internal/agent/overlay/lease"
	"github.com/cuemby/warren/internal/agent/overlay/names"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var (
	// ErrDown is returned if this node's overlay network is not up.
	ErrDown = errors.New("the node's overlay network is not up")
	// ErrExhausted is returned if the node has no address left for a task.
	ErrExhausted = lease.ErrExhausted
)

// Attach connects a task to the overlay network. It returns as soon as the packet rules include the
// task. A task that was attached before keeps its address. Attach waits for the network and its tunnels,
// and calls `progress` with a message while it waits. It fails with ErrDown if the network has
// failed, and with ErrExhausted if no address is left. All errors except ErrExhausted are
// transient.
func (v *Overlay) Attach(ctx context.Context, a *warrenv1.Assignment, progress func(string)) (workload.Attachment, error) {
	up, err := v.waitUp(ctx, progress)
	if err != nil {
		return markTransient(workload.Attachment{}, err)
	}
	up.device.AwaitSession(ctx, func() { progress("waiting for the tunnels to other nodes") })
	return markTransient(v.attach(ctx, a, progress, v.links.Attach))
}

// Reattach is Attach for a task whose program is running: see link.Links.Reattach.
func (v *Overlay) Reattach(ctx context.Context, a *warrenv1.Assignment, progress func(string)) (workload.Attachment, error) {
	return markTransient(v.attach(ctx, a, progress, v.links.Reattach))
}

func markTransient(attachment workload.Attachment, err error) (workload.Attachment, error) {
	if errors.Is(err, ErrExhausted) {
		return attachment, err
	}
	return attachment, workload.Transient(err)
}

func (v *Overlay) attach(
	ctx context.Context, a *warrenv1.Assignment, progress func(string),
	attachLink func(context.Context, string, netip.Addr) (string, error),
) (workload.Attachment, error) {
	task := a.GetTask()
	id := task.GetMeta().GetId()
	up, err := v.waitUp(ctx, progress)
	if err != nil {
		return workload.Attachment{}, err
	}
	addr, err := up.leases.Lease(id)
	if err != nil {
		return workload.Attachment{}, err
	}
	v.catalog.Attach(task, a.GetSpec().GetHostPorts(), addr)
	v.catalog.SetInternal(a)
	v.resolvers.add(id, addr, a.GetSpec())
	namespace, err := attachLink(ctx, id, addr)
	if err != nil {
		return workload.Attachment{}, err
	}
	if len(a.GetSpec().GetHostPorts()) > 0 {
		v.wakeRun() // to reserve its ports
	}
	if err := v.applyChanges(ctx); err != nil {
		return workload.Attachment{}, err
	}
	conf, err := names.ContainerConf(up.layout.Addr, v.ResolvConf, a.GetSpec().GetContainer().GetDns())
	if err != nil {
		return workload.Attachment{}, err
	}
	return workload.Attachment{Namespace: namespace, Address: addr, Gateway: up.layout.Addr, ResolvConf: conf}, nil
}

// Reserve creates the address and the network namespace that Attach will use. No name or port leads to the
// task yet, because the task that it replaces still has them. Its errors are those of Attach.
func (v *Overlay) Reserve(ctx context.Context, task string, progress func(string)) (workload.Attachment, error) {
	up, err := v.waitUp(ctx, progress)
	if err != nil {
		return workload.Attachment{}, workload.Transient(err)
	}
	reserved := workload.Attachment{Gateway: up.layout.Addr}
	if reserved.Address, err = up.leases.Lease(task); errors.Is(err, ErrExhausted) {
		return workload.Attachment{}, err
	}
	if err == nil {
		v.reserved.Store(task, nil)
		reserved.Namespace, err = v.links.Attach(ctx, task, reserved.Address)
	}
	return reserved, workload.Transient(err)
}

// waitUp waits for the network to come up and returns it. It fails with ErrDown if the network has
// failed.
func (v *Overlay) waitUp(ctx context.Context, progress func(string)) (*network, error) {
	for reported := false; ; {
		v.mu.Lock()
		up, status, changed := v.net, v.status, v.statusChanged
		v.mu.Unlock()
		switch {
		case up != nil:
			return up, nil
		case status.GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED:
			return nil, fmt.Errorf("%w: %s", ErrDown, status.GetError())
		}
		if !reported {
			progress("waiting for the node's overlay network")
			reported = true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Serve lets this node send new connections to the task.
func (v *Overlay) Serve(task string) {
	v.catalog.Serve(task)
	v.wakeRun()
}

// Withdraw stops this node from sending new connections to the task. Established connections
// continue.
func (v *Overlay) Withdraw(task string) {
	v.catalog.Withdraw(task)
	v.wakeRun()
}

// Detach disconnects the task from the overlay network and releases its address.
func (v *Overlay) Detach(ctx context.Context, task string) error {
	v.catalog.Detach(task)
	v.resolvers.remove(task)
	v.reserved.Delete(task)
	signal(v.acks.due) // to delete the task from the record
	v.wakeRun()
	if err := v.links.Detach(ctx, task); err != nil {
		return err
	}
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up != nil {
		up.leases.Release(task)
	} else {
		v.Record.DropLease(task)
	}
	return nil
}

// Attached returns the ids of the attached tasks. The result also contains tasks that have only a
// network namespace or only a reserved address, for example after a reboot.
func (v *Overlay) Attached(ctx context.Context) ([]string, error) {
	attached, err := v.links.Attached(ctx)
	if err != nil {
		return nil, err
	}
	tasks := maps.Clone(attached)
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up != nil { // include tasks whose namespace was lost in a reboot
		maps.Copy(tasks, up.leases.All())
	}
	return slices.Collect(maps.Keys(tasks)), nil
}
