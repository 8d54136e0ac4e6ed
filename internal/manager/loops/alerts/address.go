package alerts

import (
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// addressKey is the kind of the keys of floating addresses.
const addressKey = "address"

// observeAddresses marks the floating addresses that a change can affect. Their holders are in the nodes' facts.
func (a *alerts) observeAddresses(s state.Snapshot, changed state.Object) {
	switch changed.(type) {
	case *warrenv1.FloatingAddress:
		a.dirty[addressKey+"/"+changed.GetMeta().GetId()] = true
	case *warrenv1.Node:
		for address := range s.Addresses() {
			a.dirty[addressKey+"/"+address.GetMeta().GetId()] = true
		}
	}
}

func (f *findings) address(address *warrenv1.FloatingAddress) {
	id := address.GetMeta().GetId()
	f.describe(warrenv1.EventObject_EVENT_OBJECT_ADDRESS, id, id, nil)
	f.wake(f.OfAddress(address).GetValidUntil().AsTime())
	for _, wrong := range f.AddressProblems(address) {
		f.watch(f.add(wrong.Kind, "address %s %s%s", id, condition.Verb(wrong.GetState()), because(wrong.GetReason())), wrong)
	}
}
