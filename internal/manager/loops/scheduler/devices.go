package scheduler

import (
	"maps"
	"slices"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// devices is a number of devices of one kind, such as nvidia.com/gpu. A negative number means all
// devices of this kind on the node.
type devices struct {
	kind  string
	count int64
}

// reservedDevices counts the devices of one kind that the tasks on a node have reserved.
type reservedDevices struct {
	count int64 // devices of the tasks that have reserved a fixed number
	whole int   // the number of tasks that have reserved all devices
}

// devicesOf returns the devices that each task of a template reserves.
func devicesOf(t *warrenv1.TaskSpec) (all []devices) {
	reserved := t.GetReservations().GetDevices()
	for _, kind := range slices.Sorted(maps.Keys(reserved)) {
		all = append(all, devices{kind, reserved[kind]})
	}
	return all
}

// lacksDevices returns the first element of `needed` for which n does not have enough free devices,
// or nil if n has enough of all kinds.
func (n *node) lacksDevices(needed []devices) *devices {
	for i, need := range needed {
		has, reserved := n.object.GetFacts().GetResources().GetDevices()[need.kind], n.devices[need.kind]
		if has == 0 || reserved.whole > 0 || need.count < 0 && reserved.count > 0 || reserved.count+need.count > has {
			return &needed[i]
		}
	}
	return nil
}

// reserveDevices adds the devices of a task to those that n's tasks have reserved. If the parameter
// `by` is -1, it subtracts them.
func (n *node) reserveDevices(needed []devices, by int) {
	for _, need := range needed {
		reserved := n.devices[need.kind]
		if need.count < 0 {
			reserved.whole += by
		} else {
			reserved.count += need.count * int64(by)
		}
		if n.devices == nil {
			n.devices = map[string]reservedDevices{}
		}
		if n.devices[need.kind] = reserved; reserved == (reservedDevices{}) {
			delete(n.devices, need.kind)
		}
	}
}
