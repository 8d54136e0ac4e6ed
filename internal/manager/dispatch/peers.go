package dispatch

import (
	"bytes"
	"iter"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// encodedPeers contains each node as its peers receive it, encoded for the field Peers.peers. All nodes that
// are not behind NAT receive the same data. When 5,000 nodes join, they receive 25
// million peers, and the leader encodes each of them only once.
type encodedPeers struct {
	mu    sync.RWMutex
	nodes map[string]encodedPeer // by id

	digestMu    sync.Mutex
	digest      specs.PeersDigest // of all nodes
	digestIndex uint64            // of the snapshot that contains these nodes
}

type encodedPeer struct {
	node    *warrenv1.Node // the state replaces this object when the node changes
	encoded []byte         // empty if the node cannot be a peer
	digest  specs.PeersDigest
}

func (e *encodedPeers) encode(n *warrenv1.Node) encodedPeer {
	id := n.GetMeta().GetId()
	e.mu.RLock()
	known := e.nodes[id]
	e.mu.RUnlock()
	if known.node == n {
		return known
	}
	known = encodedPeer{node: n}
	if p := netconfig.Peer(nil, n); p != nil {
		known.encoded, _ = proto.Marshal(&warrenv1.Peers{Peers: []*warrenv1.Peer{p}}) // fails only for invalid UTF-8, which no object of the state contains
		known.digest = specs.DigestOfPeers(p)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.nodes[id] = known
	return known
}

// current reports whether a node's peers have the digest that its agent has sent. It is always false
// for a node behind NAT, whose peers differ from those of all other nodes.
func (e *encodedPeers) current(now state.Snapshot, self *warrenv1.Node, digest []byte) bool {
	if len(digest) == 0 || self == nil || netconfig.BehindNAT(self) {
		return false
	}
	e.digestMu.Lock()
	defer e.digestMu.Unlock()
	if e.digestIndex != now.Index() {
		e.digest, e.digestIndex = specs.PeersDigest{}, now.Index()
		for n := range now.Nodes() {
			e.digest = e.digest.Toggle(e.encode(n).digest)
		}
	}
	others := e.digest.Toggle(e.encode(self).digest)
	return bytes.Equal(others[:], digest)
}

// remove forgets a node that was removed.
func (e *encodedPeers) remove(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.nodes, id)
}

// peerBuffers contains buffers for the encoded peers of one message.
var peerBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// messages yields messages with the peers of a node that have changed. The argument n lists these peers.
// The messages share a buffer, so the caller must send each of them before it takes the next one.
func (e *encodedPeers) messages(now state.Snapshot, self *warrenv1.Node, n networkChanges) iter.Seq[*warrenv1.Peers] {
	return func(yield func(*warrenv1.Peers) bool) {
		encoded := peerBuffers.Get().(*bytes.Buffer) //nolint:forcetypeassert // from New
		defer peerBuffers.Put(encoded)
		encoded.Reset()
		piece, size, own := &warrenv1.Peers{Full: n.allPeers}, 0, netconfig.BehindNAT(self)
		finish := func() *warrenv1.Peers {
			// The encoding of a message ends with the fields that the program does not know. So these
			// peers are sent without being decoded first.
			piece.ProtoReflect().SetUnknown(encoded.Bytes())
			return piece
		}
		for id, other := range selectObjects(n.allPeers, n.peers, now.Nodes(), now.Node) {
			var p *warrenv1.Peer
			var field []byte
			if own {
				p = netconfig.Peer(self, other)
			} else if other != nil && id != self.GetMeta().GetId() {
				field = e.encode(other).encoded
			}
			switch {
			case p != nil:
				piece.Peers = append(piece.Peers, p)
				size += proto.Size(p)
			case len(field) > 0:
				encoded.Write(field)
				size += len(field)
			case !n.allPeers:
				piece.Removed = append(piece.Removed, id)
				size += len(id)
			}
			if size >= maxNetworkBytes {
				piece.More = true
				if !yield(finish()) {
					return
				}
				encoded.Reset()
				piece, size = &warrenv1.Peers{}, 0
			}
		}
		yield(finish())
	}
}
