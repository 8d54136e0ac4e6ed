package wireguard

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"reflect"
	"sync"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/device"
)

func TestKeyChangeWhileHandshakeResponseArrives(t *testing.T) {
	forKinds(t, func(t *testing.T, kind Kind) {
		const port = 51820
		a, b := newHost(t, kind, 1), newHost(t, "", 2)
		join(t, a, b)
		d := a.open()
		// With many peers, a key change takes long enough for a response to arrive during it.
		peers := []Peer{b.as(port)}
		for range 300 {
			peers = append(peers, Peer{PublicKey: newKey(t).PublicKey()})
		}
		var socket *net.UDPConn
		var err error
		b.do(func() { socket, err = net.ListenUDP("udp4", &net.UDPAddr{Port: port}) })
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		a.apply(d, port, peers...) // starts a handshake with b

		// A real response is for the old key, and hits the key change only in its first microseconds.
		// Responses for the new key reach the same locks during all the rest of it.
		a.private = newKey(t)
		stop := respondRepeatedly(t, socket, device.NoisePublicKey(a.private.PublicKey()))
		defer stop()
		ctx, cancel := context.WithTimeout(t.Context(), atMost)
		defer cancel()
		if err := d.Apply(ctx, Config{PrivateKey: a.private, ListenPort: port, Peers: peers}); err != nil {
			t.Fatal(err)
		}
	})
}

// respondRepeatedly waits for the first message of a handshake, and then sends a response every
// millisecond until it is stopped. The responses have no valid keys, so the handshake stays open and
// the initiator examines each of them. Section 5.4.3 of WireGuard's paper defines their fields.
func respondRepeatedly(t *testing.T, socket *net.UDPConn, initiator device.NoisePublicKey) (stop func()) {
	t.Helper()
	initiation := make([]byte, device.MessageInitiationSize)
	if err := socket.SetReadDeadline(time.Now().Add(atMost)); err != nil {
		t.Fatal(err)
	}
	_, from, err := socket.ReadFromUDPAddrPort(initiation)
	if err != nil {
		t.Fatal(err)
	}
	response := make([]byte, device.MessageResponseSize)
	binary.LittleEndian.PutUint32(response, device.MessageResponseType)
	copy(response[8:12], initiation[4:8]) // the receiver is the sender of the initiation
	var macs device.CookieGenerator
	macs.Init(initiator)
	macs.AddMacs(response)

	ctx, cancel := context.WithCancel(t.Context())
	var ended sync.WaitGroup
	ended.Go(func() {
		for tick := time.Tick(time.Millisecond); ctx.Err() == nil; <-tick {
			if _, err := socket.WriteToUDPAddrPort(response, from); err != nil {
				t.Error(err)
				return
			}
		}
	})
	return func() {
		cancel()
		ended.Wait()
	}
}

func TestKeyChangeKeepsSettingsOfPeers(t *testing.T) {
	forKinds(t, func(t *testing.T, kind Kind) {
		p := newPair(t, kind)
		other := func(prefix string) Peer {
			return Peer{PublicKey: newKey(t).PublicKey(), AllowedIPs: []netip.Prefix{netip.MustParsePrefix(prefix)}, Keepalive: time.Minute}
		}
		kept, altered, removed, added := other("10.99.1.0/24"), other("10.99.2.0/24"), other("10.99.3.0/24"), other("10.99.4.0/24")
		p.a.apply(p.aDevice, p.aPort, p.b.as(p.bPort), kept, altered, removed)
		p.b.apply(p.bDevice, p.bPort+1, p.a.as(p.aPort))
		p.b.reach(p.a) // a then receives b's new endpoint

		p.a.private, altered.AllowedIPs = newKey(t), removed.AllowedIPs
		p.a.apply(p.aDevice, p.aPort, p.b.as(p.bPort), kept, altered, added)
		have, _, err := p.aDevice.read(t.Context())
		if err != nil || have.PrivateKey != p.a.private {
			t.Fatalf("the key has not changed: %v", err)
		}
		if got, want := byKey(have.Peers), byKey([]Peer{p.b.as(p.bPort + 1), kept, altered, added}); !reflect.DeepEqual(got, want) {
			t.Errorf("got peers %+v, want %+v", got, want)
		}
		p.b.apply(p.bDevice, p.bPort+1, p.a.as(p.aPort))
		p.a.reach(p.b)
	})
}
