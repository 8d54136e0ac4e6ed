// Package netconfig computes the network configuration that agents receive.
//
// The configuration has four parts: the node's own configuration (node.go), its peers (peer.go), the
// endpoints of services and tasks (endpoints.go), and what a node needs to receive web requests
// (ingress.go). Everything is derived from the state, and this package makes no decisions. The
// dispatcher calls these functions to create its messages, and to find the changes that it must
// send.
package netconfig
