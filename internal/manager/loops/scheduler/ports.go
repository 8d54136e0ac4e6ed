package scheduler

import (
	"net/netip"

	"github.com/cuemby/warren/internal/model/specs"
)

// onSomeAddress returns the key under which the map node.ports counts the tasks that use p's port
// on a single address of the node. This key contains the address 0.0.0.0. No task's port has the
// same key, because a port on all addresses is stored without an address.
func onSomeAddress(p specs.NodePort) specs.NodePort {
	return specs.NodePort{Port: p.Port, Address: netip.IPv4Unspecified()}
}

// usesPort reports whether a task on n uses a port that conflicts with p: the same port on the same
// address. A port on all addresses conflicts with the same port on any address.
func (n *node) usesPort(p specs.NodePort) bool {
	if n.ports[p] > 0 {
		return true
	}
	if p.Address.IsValid() {
		return n.ports[specs.NodePort{Port: p.Port}] > 0
	}
	return n.ports[onSomeAddress(p)] > 0
}

func (n *node) occupyPort(p specs.NodePort) {
	if n.ports == nil {
		n.ports = map[specs.NodePort]int{}
	}
	n.ports[p]++
	if p.Address.IsValid() {
		n.ports[onSomeAddress(p)]++
	}
}

func (n *node) vacatePort(p specs.NodePort) {
	countDown(n.ports, p)
	if p.Address.IsValid() {
		countDown(n.ports, onSomeAddress(p))
	}
}
