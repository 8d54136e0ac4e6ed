package progress

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// openTime is how long a program may take after its start to open a published port.
	openTime = 2 * time.Minute
	// reportTime is the minimum time for which a service is monitored after ports were added to
	// running tasks. Within this time, the nodes report whether the tasks listen on the ports.
	reportTime = 2 * time.Second
	// restartedMonitor is the minimum time for which a service is monitored after one of its programs
	// has ended and was started again. Many programs end only after a few seconds, again and again.
	restartedMonitor = 5 * time.Second
)

// port is a port on which the tasks of a service should listen.
type port struct {
	protocol string
	number   uint32
}

func (p port) String() string { return fmt.Sprintf("%d/%s", p.number, p.protocol) }

// portsOf returns the ports on which the tasks of a service should listen.
func portsOf(spec *warrenv1.ServiceSpec) []port {
	var ports []port
	for _, list := range [][]*warrenv1.PortSpec{spec.GetEndpoint().GetPorts(), spec.GetTask().GetHostPorts()} {
		for _, p := range list {
			ports = append(ports, port{view.Protocol(p.GetProtocol()), p.GetTarget()})
		}
	}
	return ports
}

// AddedPorts returns the ports, such as 8080/tcp, that a service publishes after a change but did
// not publish before. The parameter `before` is nil for a new service.
func AddedPorts(before, after *warrenv1.ServiceSpec) []string {
	var added []string
	known := portsOf(before)
	for _, p := range portsOf(after) {
		if name := p.String(); !slices.Contains(known, p) && !slices.Contains(added, name) {
			added = append(added, name)
		}
	}
	return added
}

// closedPorts returns the ports that the command has added and on which no task listens. The result
// `required` contains the ports that must be open. The others are in the result `optional`: ports in
// ranges of three or more, which programs open on demand, as for passive FTP or RTP, and UDP ports,
// which many programs open only if a feature is enabled, such as HTTP/3.
func (t *Tracker) closedPorts() (required, optional []string) {
	p := t.latest.GetProgress()
	if !p.GetConverged() {
		return nil, nil
	}
	all, closed := portsOf(t.latest.GetService().GetSpec()), p.GetReasonDetails().GetListening().GetPorts()
	for _, name := range closed {
		if !slices.Contains(t.target.Ports, name) {
			continue
		}
		i := slices.IndexFunc(all, func(p port) bool { return p.String() == name })
		if i >= 0 && (inRange(all[i], all) || all[i].protocol == "udp") {
			optional = append(optional, name)
		} else {
			required = append(required, name)
		}
	}
	return required, optional
}

// inRange reports whether p is one of at least three consecutive ports.
func inRange(p port, all []port) bool {
	has := func(offset int) bool {
		return slices.Contains(all, port{p.protocol, uint32(int(p.number) + offset)})
	}
	return has(-1) && (has(-2) || has(1)) || has(1) && has(2)
}

// arrivesAt returns the time at which the service gets its verdict if nothing changes: Arrived, or
// Stuck because of a closed port. It is zero while the service has not reached the requested state.
func (t *Tracker) arrivesAt() time.Time {
	if t.steady.IsZero() {
		return time.Time{}
	}
	monitor := t.limits.Monitor
	if len(t.target.Ports) > 0 && t.target.Running {
		monitor = max(monitor, reportTime)
	}
	if !t.restarted.IsZero() {
		monitor = max(monitor, restartedMonitor)
	}
	at := t.steady.Add(monitor)
	if required, _ := t.closedPorts(); len(required) > 0 {
		started := t.latest.GetProgress().GetReasonAt().AsTime()
		if started.After(t.steady) {
			started = t.steady // the node's clock is ahead
		}
		// If the user has set a longer timeout, the program may take that long to open the port.
		return times.Later(at, started.Add(max(openTime, t.limits.Timeout)))
	}
	return at
}

// settle sets the verdict of a service that has not changed for long enough.
func (t *Tracker) settle() {
	required, optional := t.closedPorts()
	if len(required) > 0 {
		t.verdict, t.rests = Stuck, true
		t.gist = "does not listen on " + reason.JoinPorts(required)
		t.why = t.gist + fmt.Sprintf(", so connections to it are refused; the other ports work. "+
			"Let the program listen on 0.0.0.0, or stop publishing the port: `warrenctl service update %s --publish-rm %s`",
			t.target.Name, strings.ReplaceAll(strings.Join(required, " --publish-rm "), "/tcp", ""))
		return
	}
	t.verdict = Arrived
	t.arrive()
	if len(optional) > 0 {
		t.hint = strings.TrimPrefix(fmt.Sprintf("%s\n%s does not listen on %s yet. Connections to these ports are refused until it does.",
			t.hint, t.target.Name, reason.JoinPorts(optional)), "\n")
	}
}
