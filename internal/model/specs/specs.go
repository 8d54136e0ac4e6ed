// Package specs contains the rules for specs: what an unset field means, what follows from several
// fields together, and which values cannot work on any node. Managers, agents and warrenctl share
// these rules, so that a spec means the same to all of them.
//
// Check finds the values that cannot work. It reads only the spec.
package specs

import (
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// DefaultNetwork is the name of the network that a service is on if its spec names none.
const DefaultNetwork = "default"

// OnOverlay reports whether tasks with this template have an address on the overlay.
func OnOverlay(task *warrenv1.TaskSpec) bool {
	mode := task.GetNetwork()
	return mode == warrenv1.NetworkMode_NETWORK_MODE_UNSPECIFIED || mode == warrenv1.NetworkMode_NETWORK_MODE_OVERLAY
}

// Networks returns the names of the networks that a service is on.
func Networks(service *warrenv1.ServiceSpec) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !OnOverlay(service.GetTask()) {
			return
		}
		for _, a := range service.GetNetworks() {
			if !yield(a.GetNetwork()) {
				return
			}
		}
		if len(service.GetNetworks()) == 0 {
			yield(DefaultNetwork)
		}
	}
}

// OnNetwork reports whether a service is on a network.
func OnNetwork(service *warrenv1.ServiceSpec, network string) bool {
	for name := range Networks(service) {
		if name == network {
			return true
		}
	}
	return false
}

// Duration returns d, or fallback if d is unset. A duration of zero counts as set.
func Duration(d *durationpb.Duration, fallback time.Duration) time.Duration {
	if d == nil {
		return fallback
	}
	return d.AsDuration()
}
