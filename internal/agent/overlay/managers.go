package overlay

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// wanted is the network that the managers want: this node's configuration, and the other nodes.
type wanted struct {
	config   *warrenv1.NetworkConfig
	peers    map[string]*warrenv1.Peer
	incoming map[string]struct{} // ids of a full set of peers that is being received; else nil
}

func (w *wanted) applyPeers(p *warrenv1.Peers, older bool) {
	if p.GetFull() {
		w.incoming = map[string]struct{}{}
	}
	for _, peer := range p.GetPeers() {
		if known := w.peers[peer.GetNodeId()]; older && known.GetKeepsClients() {
			peer.KeepsClients, peer.Addresses, peer.PublicIpv6Range = true, known.GetAddresses(), known.GetPublicIpv6Range()
		}
		w.peers[peer.GetNodeId()] = peer
		if w.incoming != nil {
			w.incoming[peer.GetNodeId()] = struct{}{}
		}
	}
	for _, id := range p.GetRemoved() {
		delete(w.peers, id)
	}
	if !p.GetMore() && w.incoming != nil {
		maps.DeleteFunc(w.peers, func(id string, _ *warrenv1.Peer) bool {
			_, came := w.incoming[id]
			return !came
		})
		w.incoming = nil
	}
}

// due says which kinds of work Run still has to do.
type due struct{ config, peers, links, ports, handshakes bool }

func (d *due) add(more due) {
	d.config, d.peers = d.config || more.config, d.peers || more.peers
	d.links, d.ports = d.links || more.links, d.ports || more.ports
	d.handshakes = d.handshakes || more.handshakes
}

// Configure stores this node's configuration of the network. Run applies it later.
func (v *Overlay) Configure(c *warrenv1.NetworkConfig) {
	if v.waiting.Swap(false) {
		v.wakeRun()
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if !proto.Equal(c, v.config) {
		v.config = c
		v.catalog.SetSubnet(subnet(c))
		v.due.config = true
		v.wakeRun()
	}
}

// ApplyPeers stores a message about the other nodes. The message contains either changes or the
// complete list of nodes. Run applies it later. If the manager is older, it does not know which nodes
// keep the addresses of clients. ApplyPeers then keeps what newer managers have sent, because open
// connections of clients need these links and routes.
func (v *Overlay) ApplyPeers(p *warrenv1.Peers, older bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.applyPeers(p, older); !p.GetMore() {
		v.due.peers = true
		v.wakeRun()
	}
}

// PeersDigest returns the digest of the known peers. It returns nil if only a part of a complete list
// has arrived.
func (v *Overlay) PeersDigest() []byte {
	v.mu.Lock()
	peers, partial := slices.Collect(maps.Values(v.peers)), v.incoming != nil
	v.mu.Unlock()
	if partial {
		return nil
	}
	digest := specs.DigestOfPeers(peers...)
	return digest[:]
}

// ServiceDigests returns the digests of the known endpoints, by the id of the service.
func (v *Overlay) ServiceDigests() map[string]uint64 { return v.catalog.ServiceDigests() }

// PeerCount returns the number of known peers. After a start, these are the stored ones.
func (v *Overlay) PeerCount() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.peers)
}

// ApplyEndpoints stores a message about the endpoints of services and tasks. The message contains
// either changes or the complete list of endpoints. Run applies it later.
func (v *Overlay) ApplyEndpoints(e *warrenv1.Endpoints) {
	v.catalog.Apply(e)
	signal(v.acks.due)
	v.wakeRun()
}

// SetConnected sets whether a session with a manager is open. Without a session, this node does not
// replace its WireGuard key, because the other nodes would not receive the new key.
func (v *Overlay) SetConnected(open bool) {
	if v.connected.Swap(open) != open && open {
		v.mu.Lock()
		v.due.handshakes = true
		v.mu.Unlock()
		v.waiting.Store(false)
		v.wakeRun()
	}
}
