package wireguard

import (
	"context"
	"flag"
	"sync"
	"testing"
	"time"
)

// attend calls RetryHandshakes whenever it is due, until no handshake is pending or ctx ends.
func attend(ctx context.Context, t *testing.T, d *Device) {
	for ctx.Err() == nil {
		at, some := d.NextHandshakeRetry()
		if !some {
			return
		}
		select {
		case <-time.After(time.Until(at)):
		case <-ctx.Done():
			return
		}
		if err := d.RetryHandshakes(t.Context()); err != nil {
			t.Error(err)
			return
		}
	}
}

func TestHandshakeAfterBothKeysChange(t *testing.T) {
	// soon is shorter than the 5 s after which WireGuard itself retries a handshake. So the test
	// fails if the handshakes of the two nodes have disturbed each other.
	const soon = 4500 * time.Millisecond
	forKinds(t, func(t *testing.T, kind Kind) {
		p := newPair(t, kind)
		for range 20 {
			p.a.private, p.b.private = newKey(t), newKey(t)
			if took := p.connectAtOnce(t); took > soon {
				t.Errorf("got the first answer after %v, want at most %v", took, soon)
			}
		}
	})
}

var handshakeRounds = flag.Int("handshakes", 20, "how often two devices add each other at the same moment")

// Nodes that join a cluster together receive each other's keys at the same moment.
func TestHandshakeAfterBothAddEachOther(t *testing.T) {
	const soon = 4500 * time.Millisecond
	forKinds(t, func(t *testing.T, kind Kind) {
		var slowest time.Duration
		for range *handshakeRounds {
			t.Run("join", func(t *testing.T) { slowest = max(slowest, newPairWithoutPeers(t, kind).connectAtOnce(t)) })
		}
		if t.Log("the slowest first answer took", slowest); slowest > soon {
			t.Errorf("want at most %v", soon)
		}
	})
}

// On a busy machine, a node can stop waiting just when the other node's handshake arrives.
func TestHandshakeAfterBothStartOne(t *testing.T) {
	const soon = 4500 * time.Millisecond
	forKinds(t, func(t *testing.T, kind Kind) {
		p, rounds := newPairWithoutPeers(t, kind), *handshakeRounds
		if kind == Userspace && !testing.Short() {
			rounds *= 10 // about one round in 60 gives a session that cannot receive
		}
		for range rounds {
			p.a.apply(p.aDevice, p.aPort)
			p.b.apply(p.bDevice, p.bPort)
			p.aDevice.keyChanged, p.bDevice.keyChanged = time.Time{}, time.Time{} // so neither waits
			if took := p.connectAtOnce(t); took > soon {
				t.Errorf("got the first answer after %v, want at most %v", took, soon)
			}
		}
	})
}

// newPairWithoutPeers returns two machines whose new devices have no peers yet.
func newPairWithoutPeers(t *testing.T, kind Kind) *pair {
	p := &pair{a: newHost(t, kind, 1), b: newHost(t, kind, 2), aPort: 51820, bPort: 51821}
	join(t, p.a, p.b)
	p.aDevice, p.bDevice = p.a.open(), p.b.open()
	p.a.apply(p.aDevice, p.aPort)
	p.b.apply(p.bDevice, p.bPort)
	p.b.echo()
	return p
}

func TestRestartHandshakesAfterNetworkReturns(t *testing.T) {
	forKinds(t, func(t *testing.T, kind Kind) {
		p := newPairWithoutPeers(t, kind)
		p.a.apply(p.aDevice, p.aPort, p.b.as(p.bPort))
		attend(t.Context(), t, p.aDevice) // b does not know a, and ignores all attempts
		p.b.apply(p.bDevice, p.bPort, silently(p.a.as(p.aPort)))
		if err := p.aDevice.RestartHandshakes(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		p.aDevice.AwaitSession(t.Context(), func() {})
		first := peerOf(t, p.aDevice, p.b).LastHandshake
		if first.IsZero() {
			t.Fatal("AwaitSession has returned without a session")
		}
		if err := p.aDevice.RestartHandshakes(t.Context(), true); err != nil || !peerOf(t, p.aDevice, p.b).LastHandshake.Equal(first) {
			t.Errorf("a working session was replaced; error %v", err)
		}
	})
}

// connectAtOnce configures both devices at the same time, and returns the time until the first answer.
func (p *pair) connectAtOnce(t *testing.T) time.Duration {
	ctx, cancel := context.WithCancel(t.Context())
	var both sync.WaitGroup
	defer both.Wait()
	defer cancel()
	for device, config := range map[*Device]Config{
		p.aDevice: {PrivateKey: p.a.private, ListenPort: p.aPort, Peers: []Peer{p.b.as(p.bPort)}},
		p.bDevice: {PrivateKey: p.b.private, ListenPort: p.bPort, Peers: []Peer{p.a.as(p.aPort)}},
	} {
		both.Go(func() {
			if err := device.Apply(t.Context(), config); err != nil {
				t.Error(err)
			}
			attend(ctx, t, device)
		})
	}
	return p.a.reach(p.b)
}

func TestHandshakeRetriedUntilPeerUsesNewKey(t *testing.T) {
	const soon = 4500 * time.Millisecond
	forKinds(t, func(t *testing.T, kind Kind) {
		p := newPair(t, kind)
		p.b.private = newKey(t)
		p.a.apply(p.aDevice, p.aPort, p.b.as(p.bPort)) // b does not use its new key yet
		if at, some := p.aDevice.NextHandshakeRetry(); !some || time.Until(at) > soon {
			t.Errorf("an answer is waited for until %v, %v", at, some)
		}
		p.b.apply(p.bDevice, p.bPort)
		if err := p.bDevice.Apply(t.Context(), Config{PrivateKey: p.b.private, ListenPort: p.bPort, Peers: []Peer{silently(p.a.as(p.aPort))}}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		attend(ctx, t, p.aDevice)
		if _, some := p.aDevice.NextHandshakeRetry(); some {
			t.Errorf("got no answer within %v", soon)
		}
		if peerOf(t, p.aDevice, p.b).LastHandshake.IsZero() {
			t.Error("got no handshake and no pending retry")
		}
		if got, want := peerOf(t, p.aDevice, p.b).Endpoint, p.b.as(p.bPort).Endpoint; got != want {
			t.Errorf("got endpoint %v, want %v", got, want)
		}
		have, _, err := p.aDevice.read(t.Context())
		if err != nil || len(have.Peers) != 1 || have.Peers[0].Keepalive != 0 {
			t.Errorf("left of the handshakes: %+v, %v", have.Peers, err)
		}
	})
}

// silently(p) returns a copy of the peer p without its endpoint. A device cannot start a handshake
// with a peer that has no endpoint.
func silently(p Peer) Peer {
	p.Endpoint = Peer{}.Endpoint
	return p
}

func TestHandshakeRetriesStopIfPeerNeverAnswers(t *testing.T) {
	forKinds(t, func(t *testing.T, kind Kind) {
		p := newPair(t, kind)
		stranger := p.b.as(p.bPort + 1)
		stranger.PublicKey, stranger.AllowedIPs = newKey(t).PublicKey(), nil
		p.a.apply(p.aDevice, p.aPort, p.b.as(p.bPort), stranger)
		before := peerOf(t, p.aDevice, p.b)
		ctx, cancel := context.WithTimeout(t.Context(), atMost)
		defer cancel()
		attend(ctx, t, p.aDevice)
		if _, some := p.aDevice.NextHandshakeRetry(); some {
			t.Error("the retries do not end")
		}
		// The retries must not affect the session with b. If b had been removed and added again,
		// its counters would have restarted. A newer handshake is allowed: both nodes may have
		// started one, and the second may have completed only now.
		if after := peerOf(t, p.aDevice, p.b); after.ReceivedBytes < before.ReceivedBytes || after.LastHandshake.Before(before.LastHandshake) {
			t.Errorf("session of another peer: got %+v, want %+v", after, before)
		}
	})
}
