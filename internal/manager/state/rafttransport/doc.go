// Package rafttransport transports raft's messages between the managers of a cluster. The managers
// use the TLS port of their API for this. A connection belongs to raft if both sides agree on the
// protocol warren-raft/1 during the TLS handshake (ALPN).
//
// Start with Transport, which implements raft.Transport. Serve receives incoming connections from
// the server that listens; Transport dials outgoing connections itself. Both sides must have a
// manager's certificate of this cluster. The dialing side also checks that the expected manager
// answers, because an address alone does not prove this. Recheck closes connections to managers
// that the cluster has removed. Each connection ends when its certificate expires.
//
// The package does not interpret the messages.
package rafttransport
