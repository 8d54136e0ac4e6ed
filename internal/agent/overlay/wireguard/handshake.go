package wireguard

import (
	"bytes"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// When a peer is added, this package starts a handshake with the peer at once. For this, it enables
// keepalives, because WireGuard sends the first keepalive immediately.
//
// This is important when a node gets a new key. The other nodes ignore the node's handshakes until
// they have received the new key, and the node itself would retry only after 5 s (REKEY_TIMEOUT of
// the WireGuard protocol, section 6.1 of its paper). So the other nodes start the handshake as soon
// as they receive the new key.
//
// If the keys of two nodes may both be new, only one of the nodes starts the handshake, and the
// other node waits. Otherwise, both nodes would start a handshake at the same moment, and both
// handshakes could fail: each node would accept the other's first message and drop its own
// handshake, so neither would accept the answer. There would be no traffic for 5 s. In
// wireguard-go, a node can also mistake its own answer for the other node's answer, and then
// packets to this node are dropped for 15 s. (In a measurement, one of the two problems happened in
// 12 of 40 attempts.)
//
// A handshake without an answer is retried. The node with the greater key retries more slowly, so that
// two handshakes that have disturbed each other do not do so again.
const (
	// newKeyPeriod is how long a key counts as new after it was set. During this time, other
	// nodes may not have received the key yet.
	newKeyPeriod = 10 * time.Second
	// How long a node waits in the first attempt: initiatorTimeout if it has started the handshake,
	// and responderTimeout if the other node should start it.
	initiatorTimeout = 200 * time.Millisecond
	responderTimeout = 500 * time.Millisecond
	// The timeout doubles with each attempt, up to maxTimeout. After that, this package does not
	// retry any more, because WireGuard's own retries are as fast.
	maxTimeout = 4 * time.Second
	// timeoutPerPeer is added to the timeout for each peer that is changed at the same time,
	// because the machine needs longer for many handshakes.
	timeoutPerPeer = 2 * time.Millisecond
)

// handshakeKeepalive is the interval with which keepalives are enabled to start a handshake. They
// are disabled again at once.
const handshakeKeepalive = 25 * time.Second

// crossedHandshakeBytes is the size of one handshake request and one answer (sections 5.4.2 and 5.4.3
// of the paper). A node receives both if two nodes start a handshake at the same time. wireguard-go
// may then report success, but drop all packets from the peer. So the node repeats the handshake
// unless another packet has arrived.
const crossedHandshakeBytes = 148 + 92

// discardEndpoint is the temporary endpoint of a peer that should start the handshake. It is port 9
// of this machine, which discards packets (RFC 863). So packets to the peer wait in a queue, and no
// handshake of this node reaches the peer. The peer's first message shows its real endpoint.
var discardEndpoint = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 9)

// pendingHandshake is a handshake with a new peer that may not be complete yet.
type pendingHandshake struct {
	next    time.Time // the time of the next attempt; for a node that waits, the end of the wait
	timeout time.Duration
}

// writeWithHandshakes writes changes to the device, and starts a handshake with each peer that the
// changes add. `fresh` is set if these peers are new. The caller holds d.mu.
func (d *Device) writeWithHandshakes(ctx context.Context, todo delta, fresh bool) error {
	now := time.Now()
	first, then := todo, delta{}
	first.peers = slices.Clone(todo.peers)
	for i := range first.peers {
		p := &first.peers[i]
		if p.operation != add || !p.endpoint.IsValid() {
			continue
		}
		g, again := d.handshakes[p.key]
		waits := fresh && !again && d.waitsForPeer(p.key, now)
		switch {
		case again:
			g.timeout *= 2
		case waits:
			g.timeout = responderTimeout
		default:
			g.timeout = initiatorTimeout + time.Duration(len(first.peers))*timeoutPerPeer
			if d.hasGreaterKey(p.key) {
				g.timeout += g.timeout / 2
			}
		}
		g.next = now.Add(g.timeout)
		d.handshakes[p.key] = g
		switch {
		case waits:
			p.endpoint = discardEndpoint
		case p.keepalive == nil || *p.keepalive == 0:
			keepalive, none := handshakeKeepalive, time.Duration(0)
			p.keepalive = &keepalive
			then.peers = append(then.peers, peerChange{key: p.key, operation: alter, keepalive: &none, allowed: p.allowed})
		}
	}
	if err := d.write(ctx, first); err != nil || then.empty() {
		return err
	}
	return d.write(ctx, then)
}

// waitsForPeer reports whether this node waits until the peer starts the handshake. If the keys of
// both nodes may be new, the node with the greater public key waits.
func (d *Device) waitsForPeer(peer wgtypes.Key, now time.Time) bool {
	return now.Sub(d.keyChanged) < newKeyPeriod && d.hasGreaterKey(peer)
}

func (d *Device) hasGreaterKey(peer wgtypes.Key) bool {
	return bytes.Compare(d.publicKey[:], peer[:]) > 0
}

// NextHandshakeRetry returns the time at which the caller must call RetryHandshakes. It returns
// false if no handshake is pending.
func (d *Device) NextHandshakeRetry() (at time.Time, some bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, g := range d.handshakes {
		if !some || g.next.Before(at) {
			at, some = g.next, true
		}
	}
	return at, some
}

// RetryHandshakes retries the handshakes with new peers that have not answered in time.
func (d *Device) RetryHandshakes(ctx context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.retryHandshakes(ctx); err != nil {
		for key, g := range d.handshakes { // retry later
			g.next = time.Now().Add(maxTimeout)
			d.handshakes[key] = g
		}
		return fmt.Errorf("retry handshakes of the WireGuard device %s: %w", d.name, err)
	}
	return nil
}

func (d *Device) retryHandshakes(ctx context.Context) error {
	have, status, err := d.read(ctx)
	if err != nil {
		return err
	}
	silent := map[wgtypes.Key]bool{}
	for _, s := range status {
		silent[s.PublicKey] = s.LastHandshake.IsZero() || s.ReceivedBytes == crossedHandshakeBytes
	}
	now := time.Now()
	again := map[wgtypes.Key]bool{}
	for key, g := range d.handshakes {
		late := !now.Before(g.next)
		switch {
		case !silent[key] || late && 2*g.timeout > maxTimeout:
			delete(d.handshakes, key)
		case late:
			again[key] = true
		}
	}
	return d.addAgain(ctx, have, again)
}

// addAgain removes peers and adds them again, because there is no other way to make a device start a
// handshake earlier than WireGuard does by itself. `have` is the device's configuration.
func (d *Device) addAgain(ctx context.Context, have Config, again map[wgtypes.Key]bool) error {
	if len(again) == 0 {
		return nil
	}
	without := have
	without.Peers = slices.DeleteFunc(slices.Clone(have.Peers), func(p Peer) bool { return again[p.PublicKey] })
	todo := changes(have, without)
	for _, p := range d.config.Peers {
		if again[p.PublicKey] {
			change, _ := peerChanges(Peer{}, p)
			change.operation = add
			todo.peers = append(todo.peers, change)
		}
	}
	return d.writeWithHandshakes(ctx, todo, false)
}
