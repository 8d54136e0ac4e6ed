package specs

import (
	"crypto/sha256"
	"crypto/subtle"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// PeersDigest identifies a set of peers, in any order: see Hello.peers_digest. The zero value is the
// digest of the empty set.
type PeersDigest [sha256.Size]byte

// DigestOfPeers returns the digest of a set of peers.
func DigestOfPeers(peers ...*warrenv1.Peer) (d PeersDigest) {
	for _, p := range peers {
		// Marshal fails only for invalid UTF-8, which no received message contains. If two versions
		// of Warren encoded a peer differently, the agent would only receive its peers again.
		encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(p)
		d = d.Toggle(sha256.Sum256(encoded))
	}
	return d
}

// Toggle returns the digest after other peers were added to the set, or removed from it.
func (d PeersDigest) Toggle(other PeersDigest) PeersDigest {
	subtle.XORBytes(d[:], d[:], other[:])
	return d
}
