package overlay

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/agent/overlay/port"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// replaceRules replaces all packet rules with those that the current catalog requires.
func (v *Overlay) replaceRules(ctx context.Context, up *network) error {
	v.rulesMu.Lock()
	defer v.rulesMu.Unlock()
	return v.replaceRulesLocked(ctx, up)
}

func (v *Overlay) replaceRulesLocked(ctx context.Context, up *network) error {
	all, version := v.catalog.All()
	v.scheduleGaps()
	v.mu.Lock()
	all.PeerPorts = v.peerPorts
	v.mu.Unlock()
	if err := up.rules.Replace(ctx, all); err != nil {
		v.rulesUnknown = true
		return err
	}
	v.rulesUnknown = false
	v.acks.use(version)
	return nil
}

// ReservePeerPorts sets the TCP ports of the node's own address that only one other node may use:
// see traffic.PeerPort. If the network is up, the rules apply when it returns. After an error, Run
// tries again.
func (v *Overlay) ReservePeerPorts(ctx context.Context, peers map[uint16]netip.Addr) error {
	var ports []traffic.PeerPort
	for _, number := range slices.Sorted(maps.Keys(peers)) {
		p := traffic.PeerPort{Number: number}
		if peers[number].Is4() {
			p.Peer = peers[number]
		}
		ports = append(ports, p)
	}
	v.rulesMu.Lock()
	defer v.rulesMu.Unlock()
	v.mu.Lock()
	same, up := slices.Equal(ports, v.peerPorts), v.net
	v.peerPorts = ports
	v.mu.Unlock()
	if same {
		return nil
	}
	// Run may have written the rules of a network that is not up yet.
	v.rulesUnknown = true
	defer v.wakeRun()
	if up == nil {
		return nil
	}
	signal(up.firewallDue)
	return v.replaceRulesLocked(ctx, up)
}

// applyChanges updates the packet rules with the changes of the catalog. A function that has
// changed the catalog calls applyChanges if the function must wait until the rules include its
// change. applyChanges returns at once if another caller has already applied the change, or if the
// network is down.
func (v *Overlay) applyChanges(ctx context.Context) error {
	v.rulesMu.Lock()
	defer v.rulesMu.Unlock()
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up == nil {
		return nil
	}
	if v.rulesUnknown {
		return v.replaceRulesLocked(ctx, up)
	}
	change, version, some := v.catalog.Changes()
	v.scheduleGaps()
	if some {
		if err := up.rules.Apply(ctx, change); err != nil {
			v.rulesUnknown = true
			v.wakeRun()
			return err
		}
	}
	v.acks.use(version)
	return nil
}

// settle waits until no connection and no web request still follows earlier packet rules. It cuts
// connections that cannot continue, such as UDP flows to a task that has ended, and waits until
// warren-ingress sends no new requests to tasks that are about to stop.
func (v *Overlay) settle(ctx context.Context) {
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up != nil {
		if err := up.rules.Settle(ctx); err != nil && ctx.Err() == nil {
			v.Logger.Warn("could not close connections to tasks that have ended", "error", err)
		}
	}
	if v.Ingress != nil {
		v.Ingress.Follow(ctx)
	}
}

// reservePorts reserves the published ports, except those that other programs use. takenChanged is
// true if these programs or their ports may have changed.
func (v *Overlay) reservePorts(takenChanged bool) error {
	ports, changed := v.catalog.PublishedPorts()
	if !changed && !takenChanged {
		return nil
	}
	var wanted []port.Port
	for _, p := range ports {
		wanted = append(wanted, toReservation(p))
	}
	if err := v.ports.Set(wanted); err != nil {
		return err
	}
	var taken []specs.NodePort
	var reported []*warrenv1.TakenPort
	for _, t := range v.ports.Taken() {
		protocol := warrenv1.Protocol(warrenv1.Protocol_value["PROTOCOL_"+strings.ToUpper(string(t.Port.Protocol))])
		p := specs.NodePort{Port: specs.NewPort(protocol, uint32(t.Port.Number)), Address: t.Port.Address}
		taken = append(taken, p)
		by := t.By
		if t.Err != nil {
			by = t.Err.Error()
		}
		if len(reported) < maxTaken && !t.Elsewhere {
			reported = append(reported, &warrenv1.TakenPort{Protocol: protocol, Port: p.Number, Address: p.AddressText(), By: texts.Head(by, maxProgram)})
		}
	}
	v.catalog.SetTakenPorts(taken)
	v.mu.Lock()
	v.taken = reported
	known := v.status != nil
	v.mu.Unlock()
	// If there is no status yet, the first status will include the taken ports. A status with nothing
	// but the taken ports must not be created, for the reason described at Status.
	if known {
		v.updateStatus(func(*warrenv1.OverlayStatus) {})
	}
	return nil
}

// Limits for the list of taken ports in the node's status.
const (
	maxTaken   = 1000 // ports
	maxProgram = 200  // bytes of a program's name
)

func toReservation(p specs.NodePort) port.Port {
	protocol := port.TCP
	if p.Protocol == warrenv1.Protocol_PROTOCOL_UDP {
		protocol = port.UDP
	}
	return port.Port{Protocol: protocol, Number: uint16(p.Number), Address: p.Address}
}
