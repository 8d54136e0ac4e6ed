package overlay

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	probing "github.com/prometheus-community/pro-bing"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Settings of pings to other nodes.
const (
	pingInterval = 100 * time.Millisecond
	pingTimeout  = time.Second // how long to wait for the last answer
	maxPingers   = 32          // nodes that are pinged at the same time
	maxPings     = 100         // for one node
)

// handshakeTimer returns a timer that fires when handshakes with new peers must be retried.
func (v *Overlay) handshakeTimer() *timer {
	a := newTimer()
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up == nil {
		return a
	}
	if at, some := up.device.NextHandshakeRetry(); some {
		a.set(max(0, time.Until(at)))
	}
	return a
}

// retryHandshakes retries the handshakes with new peers that have not answered.
func (v *Overlay) retryHandshakes(ctx context.Context) {
	v.mu.Lock()
	up := v.net
	v.mu.Unlock()
	if up == nil {
		return
	}
	v.checkHandshakeError(ctx, up.device.RetryHandshakes(ctx))
}

// restartHandshakes is called when a manager was reached, so the machine's network may just have returned.
// Sessions also end between nodes that have no traffic. These are left alone while the watched nodes answer.
func (v *Overlay) restartHandshakes(ctx context.Context, up *network) {
	v.checkHandshakeError(ctx, up.device.RestartHandshakes(ctx, len(v.UnansweredNodes()) > 0))
}

func (v *Overlay) checkHandshakeError(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		v.Logger.Warn("could not retry the handshake with new peers", "error", err)
		v.mu.Lock()
		v.due.peers = true // the device's configuration may be wrong
		v.mu.Unlock()
		v.wakeRun()
	}
}

// Peers returns the state of the connections to all other nodes, sorted by hostname. It fails with
// ErrDown while the network is down.
func (v *Overlay) Peers(ctx context.Context) ([]*warrenv1.OverlayPeer, error) {
	v.mu.Lock()
	up := v.net
	peers := map[string]*warrenv1.Peer{} // by public key
	mtus := map[string]uint32{}          // by subnet
	for _, p := range v.peers {
		peers[p.GetPublicKey()] = p
		if subnet, err := netip.ParsePrefix(p.GetSubnet()); err == nil && up != nil && up.paths[nodeAddr(subnet)] != nil {
			mtus[p.GetSubnet()] = uint32(up.paths[nodeAddr(subnet)].mtu)
		}
	}
	v.mu.Unlock()
	if up == nil {
		return nil, ErrDown
	}
	statuses, err := up.device.Peers(ctx)
	if err != nil {
		return nil, err
	}
	var all []*warrenv1.OverlayPeer
	for _, s := range statuses {
		p := peers[s.PublicKey.String()]
		t := &warrenv1.OverlayPeer{
			NodeId: p.GetNodeId(), Hostname: p.GetHostname(), PublicKey: s.PublicKey.String(), Subnet: p.GetSubnet(),
			ReceivedBytes: s.ReceivedBytes, SentBytes: s.SentBytes,
		}
		if s.Endpoint.IsValid() {
			t.Endpoint = s.Endpoint.String()
		}
		if !s.LastHandshake.IsZero() {
			t.LastHandshake = timestamppb.New(s.LastHandshake)
		}
		t.Mtu = mtus[p.GetSubnet()]
		all = append(all, t)
	}
	slices.SortFunc(all, func(a, b *warrenv1.OverlayPeer) int { return strings.Compare(a.GetHostname(), b.GetHostname()) })
	return all, nil
}

// upTimeout is how long Ping waits for the network to come up, for example on a node that has just
// joined.
const upTimeout = 3 * time.Second

// Ping pings other nodes at their overlay addresses, count times each, but at most 100 times. It
// also measures the path MTU to the nodes that answer. It fails with ErrDown if the network is not
// up within 3 s.
func (v *Overlay) Ping(ctx context.Context, addresses []string, count uint32) ([]*warrenv1.Ping, error) {
	waiting, cancel := context.WithTimeout(ctx, upTimeout)
	defer cancel()
	up, err := v.waitUp(waiting, func(string) {})
	switch {
	case err != nil && waiting.Err() != nil && ctx.Err() == nil:
		return nil, ErrDown
	case err != nil:
		return nil, err
	}
	signal(up.firewallDue) // iptables-legacy does not report changes
	pings := make([]*warrenv1.Ping, len(addresses))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxPingers)
	for i, address := range addresses {
		group.Go(func() error {
			pings[i] = up.ping(ctx, address, min(max(1, count), maxPings))
			if pings[i].GetReceived() > 0 {
				v.addPathMTU(ctx, up, pings[i])
			}
			return nil
		})
	}
	_ = group.Wait()
	return pings, nil
}

// addPathMTU measures the path MTU and adds it to the result of a ping.
func (v *Overlay) addPathMTU(ctx context.Context, up *network, ping *warrenv1.Ping) {
	addr, err := netip.ParseAddr(ping.GetAddress())
	if err != nil {
		return
	}
	v.mu.Lock()
	linkMTU := int(v.status.GetMtu())
	v.mu.Unlock()
	if mtu, err := v.measurePath(ctx, up, addr, linkMTU); err == nil && mtu > 0 {
		ping.Mtu, ping.LinkMtu = uint32(mtu), uint32(linkMTU)
	}
}

func (n *network) ping(ctx context.Context, address string, count uint32) *warrenv1.Ping {
	result := &warrenv1.Ping{Address: address}
	addr, err := netip.ParseAddr(address)
	if err != nil || !n.layout.NodeRange.Contains(addr) {
		result.Error = fmt.Sprintf("%q is not an address of the overlay network", address)
		return result
	}
	pinger := probing.New(address)
	pinger.SetPrivileged(true)
	pinger.Source = n.layout.Addr.String()
	pinger.Count, pinger.Interval = int(count), pingInterval
	pinger.Timeout = time.Duration(count)*pingInterval + pingTimeout
	if err := pinger.RunWithContext(ctx); err != nil {
		result.Error = err.Error()
	}
	s := pinger.Statistics()
	result.Sent, result.Received = uint32(s.PacketsSent), uint32(min(s.PacketsRecv, s.PacketsSent))
	if s.PacketsRecv > 0 {
		result.Min, result.Average, result.Max = durationpb.New(s.MinRtt), durationpb.New(s.AvgRtt), durationpb.New(s.MaxRtt)
	}
	return result
}
