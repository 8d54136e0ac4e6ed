package overlay

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/agent/overlay/catalog"
	"github.com/cuemby/warren/internal/agent/overlay/listening"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// missingPause is how long a task may lack open ports before WatchPorts reports which ports are
	// missing.
	missingPause = 3 * time.Second
	// settleTime is how long WatchPorts waits for the other ports after a program has opened its first
	// port. After this time, the task serves with the ports that are open. Without this time, most
	// tasks with several ports would cause two reports.
	settleTime = 500 * time.Millisecond
	// Before a new task serves, it must open the same ports as the task that it replaces. If the
	// replaced task has not opened all declared ports either, the new task waits for at most
	// replaceTime. The reason is that such a program may open ports only on demand, for example for
	// a phone call.
	replaceTime = time.Minute
	// udpTime is how long a program that listens on a TCP port has to open a UDP port, if its service
	// declares only UDP ports. Then the task serves without them.
	udpTime = 10 * time.Second
)

func samePorts(p, other workload.Ports) bool {
	return p.Serves == other.Serves && p.AcceptsIPv6 == other.AcceptsIPv6 && slices.Equal(p.Missing, other.Missing) &&
		slices.EqualFunc(p.Closed, other.Closed, func(a, b *warrenv1.TaskPort) bool { return proto.Equal(a, b) })
}

// Declares reports whether a task's service declares ports on which the task should listen.
func (v *Overlay) Declares(task string) bool {
	ports, _ := v.catalog.DeclaredPorts(task)
	return len(ports) > 0
}

// WatchPorts watches on which of its declared ports a task listens, until ctx ends. It calls the
// function `report` each time the result changes. The parameter `known` is the last result that was
// reported before this call, perhaps by an earlier agent process.
func (v *Overlay) WatchPorts(ctx context.Context, task string, known workload.Ports, report func(workload.Ports)) error {
	watch := listening.NewWatch(listening.Target{Namespace: filepath.Join(v.NamespaceDir, task), Address: v.catalog.Address(task)})
	defer watch.Close()
	_, watch.Urgent = v.reserved.LoadAndDelete(task)
	judge, first := portJudge{serves: known.Serves}, true
	var before []catalog.Port
	for {
		declared, changed := v.catalog.DeclaredPorts(task)
		switch {
		case first:
			judge.opened, first = known.Serves && len(known.Closed) < len(declared), false
		case !slices.Equal(declared, before):
			judge.opened = false // if these ports are closed, the program has not closed them
		}
		before = declared
		watch.SetIPv6(v.catalog.IPv6Address(task))
		closed, err := watch.Missing(listeningPorts(declared))
		if err != nil {
			return err
		}
		acceptsIPv6, err := watch.AcceptsIPv6(listeningPorts(declared))
		if err != nil {
			return err
		}
		var replaced []listening.Port
		all := false
		if len(closed) > 0 && !judge.serves {
			var ports []catalog.Port
			ports, all = v.catalog.ReplacedPorts(task)
			replaced = listeningPorts(ports)
		}
		judge.onlyTCP = false
		if !judge.serves && !judge.opened && len(closed) == len(declared) && onlyUDP(declared) && !v.catalog.OthersListen(task) {
			if judge.onlyTCP, err = watch.ListensOnTCP(); err != nil {
				return err
			}
		}
		now := judge.judge(len(declared), closed, replaced, all, time.Now())
		watch.Serves = now.Serves
		now.AcceptsIPv6 = acceptsIPv6 // also matters for a starting task: see TaskEndpoint.starting
		if v.catalog.SetOpenPorts(task, catalog.PortsOf(now.Closed), now.AcceptsIPv6) {
			v.wakeRun()
		}
		if !samePorts(now, known) {
			report(now)
			known = now
		}
		if err := watch.Wait(ctx, changed); err != nil {
			return err
		}
	}
}

// portJudge decides whether a task listens on enough of its declared ports to serve.
type portJudge struct {
	// serves is true while the task can receive connections. Once true, it stays true as long as
	// the task listens on at least one port.
	serves bool
	// opened is true if the task has listened on a declared port at least once since the declared
	// ports have changed. If a task serves although `opened` is false, its service declared other
	// ports, or none, when the task began to serve. Such a task must continue to serve: it also
	// receives connections from other services, which need no declared port.
	opened bool
	// onlyTCP is true if the service declares only UDP ports, none of its tasks listens on them, and this
	// task listens on a TCP port. Stack files publish UDP ports for features that may be turned off.
	onlyTCP bool
	// waits is the time of the first check at which the task did not serve. partly is the time of
	// the first check at which it listened on some, but not all, of its ports.
	waits, partly time.Time
	// replaced contains the ports on which the replaced task has listened at every check since the
	// time `partly`.
	replaced []listening.Port
}

// judge decides whether a task serves. Usually a task serves when it listens on at least one port.
// But if it replaces another task, it must also listen on the ports that are open on the replaced
// task. Ports that the replaced task opens only for a moment do not count.
//
// The managers stop the replaced task when the new task serves. So connections are never refused
// because of a replacement. If a new revision no longer opens a port, its rollout fails.
//
// The parameter `declared` is the number of ports that the task's service declares. `closed`
// contains those of them on which the task does not listen. `replaced` contains the ports that are
// open on the replaced task, and `all` is true if the replaced task listens on all declared ports.
func (j *portJudge) judge(declared int, closed, replaced []listening.Port, all bool, now time.Time) workload.Ports {
	first := func(at *time.Time) time.Duration {
		if at.IsZero() {
			*at = now
		}
		return now.Sub(*at)
	}
	needed := closed
	j.opened = j.opened || len(closed) < declared
	switch {
	case len(closed) == 0:
		j.serves = true
	case len(closed) == declared && j.serves && !j.opened:
	case len(closed) == declared:
		j.serves, j.partly = j.onlyTCP && first(&j.waits) >= udpTime, time.Time{}
	case !j.serves:
		if j.partly.IsZero() {
			j.replaced = replaced
		}
		j.replaced = common(j.replaced, replaced)
		since := first(&j.partly)
		needed = common(closed, j.replaced)
		if !all && since >= replaceTime {
			needed = nil
		}
		j.serves = len(needed) == 0 && since >= settleTime
	}
	if j.serves {
		j.waits = time.Time{}
		return workload.Ports{Serves: true, Closed: taskPorts(closed)}
	}
	if first(&j.waits) < missingPause {
		return workload.Ports{}
	}
	missing := make([]string, 0, len(needed))
	for _, p := range needed {
		missing = append(missing, p.String())
	}
	return workload.Ports{Missing: missing}
}

// WaitAccepted waits until the task's program has accepted all connections that it has received. It
// returns an error if ctx ends first.
func (v *Overlay) WaitAccepted(ctx context.Context, task string) error {
	return listening.WaitAccepted(ctx, filepath.Join(v.NamespaceDir, task))
}

func onlyUDP(ports []catalog.Port) bool {
	return len(ports) > 0 && !slices.ContainsFunc(ports, func(p catalog.Port) bool { return p.Protocol != warrenv1.Protocol_PROTOCOL_UDP })
}

// common returns the ports in a that are also in b.
func common(a, b []listening.Port) []listening.Port {
	return slices.DeleteFunc(slices.Clone(a), func(p listening.Port) bool { return !slices.Contains(b, p) })
}

func listeningPorts(all []catalog.Port) []listening.Port {
	var ports []listening.Port
	for _, p := range all {
		port := listening.Port{Protocol: listening.TCP, Number: uint16(p.Number)}
		if p.Protocol == warrenv1.Protocol_PROTOCOL_UDP {
			port.Protocol = listening.UDP
		}
		ports = append(ports, port)
	}
	return ports
}

func taskPorts(all []listening.Port) []*warrenv1.TaskPort {
	var ports []*warrenv1.TaskPort
	for _, p := range all {
		port := &warrenv1.TaskPort{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Port: uint32(p.Number)}
		if p.Protocol == listening.UDP {
			port.Protocol = warrenv1.Protocol_PROTOCOL_UDP
		}
		ports = append(ports, port)
	}
	return ports
}
