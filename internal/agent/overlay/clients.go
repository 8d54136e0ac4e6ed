package overlay

import (
	"context"
	"net/netip"

	"github.com/cuemby/warren/internal/agent/overlay/link"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// noNftables says why a node with iptables rules uses its own address instead of the client's.
const noNftables = "the machine's packet rules use iptables: only nftables can keep the addresses of clients"

// maxClientError is the largest length of an error in the node's status, in characters.
const maxClientError = 500

// clientPeers returns the nodes with which this node exchanges packets of clients. Both nodes must be
// able to do so, because the answers take the same way back.
func (v *Overlay) clientPeers(up *network) []link.ClientPeer {
	if !up.keepsClients.Load() {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	var peers []link.ClientPeer
	for _, p := range v.peers {
		subnet, err := netip.ParsePrefix(p.GetSubnet())
		if err != nil || !p.GetKeepsClients() {
			continue
		}
		peer := link.ClientPeer{Subnet: subnet.Masked()}
		for _, text := range p.GetAddresses() {
			if addr, err := netip.ParseAddr(text); err == nil {
				peer.Addresses = append(peer.Addresses, netip.PrefixFrom(addr, addr.BitLen()))
			}
		}
		if public, err := netip.ParsePrefix(p.GetPublicIpv6Range()); err == nil {
			peer.Addresses = append(peer.Addresses, public)
		}
		peers = append(peers, peer)
	}
	return peers
}

// setClientPeers applies clientPeers. If this fails, the node stops keeping the addresses of clients.
func (v *Overlay) setClientPeers(ctx context.Context, up *network, layout link.Node) {
	if err := v.links.SetClientPeers(ctx, layout, v.clientPeers(up)); err != nil && ctx.Err() == nil {
		v.Logger.Warn("cannot keep the addresses of clients that connect to other nodes", "error", err)
		up.clientError.CompareAndSwap(nil, new(texts.Shorten(err.Error(), maxClientError)+": correct this, and restart warren-agent"))
		v.setClientProblem(up, "")
	}
}

// setClientProblem stores why this node cannot exchange packets of clients with other nodes. The
// parameter `blocked` is empty if the machine's firewall accepts these packets.
func (v *Overlay) setClientProblem(up *network, blocked string) {
	if failed := up.clientError.Load(); failed != nil {
		blocked = *failed
	}
	if !up.rules.KeepsClients() {
		blocked = noNftables
	}
	if keeps := blocked == ""; up.keepsClients.Swap(keeps) != keeps {
		// The other nodes learn it from the status, which changes after the links.
		v.mu.Lock()
		v.due.links = true
		v.mu.Unlock()
		v.wakeRun()
	}
	v.updateStatus(func(s *warrenv1.OverlayStatus) { s.ClientProblem = blocked })
}
