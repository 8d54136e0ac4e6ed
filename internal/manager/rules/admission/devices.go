package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// assignDevices replaces short names of devices in a spec by their full names. For example, "gpu"
// becomes "nvidia.com/gpu" if the cluster has no other kind of device with this short name. If the
// service already used such a kind, it keeps this kind, even if the nodes have other kinds by now.
func assignDevices(s state.Snapshot, before, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	reserved := spec.GetTask().GetReservations().GetDevices()
	short := slices.DeleteFunc(slices.Sorted(maps.Keys(reserved)), func(kind string) bool { return strings.Contains(kind, "/") })
	if len(short) == 0 {
		return spec, nil
	}
	spec = proto.CloneOf(spec)
	devices := spec.GetTask().GetReservations().GetDevices()
	for _, name := range short {
		kinds := kindsNamed(name, before.GetTask().GetReservations())
		if len(kinds) != 1 {
			var nodes []*warrenv1.Resources
			for n := range s.Nodes() {
				nodes = append(nodes, n.GetFacts().GetResources())
			}
			kinds = kindsNamed(name, nodes...)
		}
		problem := ""
		switch {
		case len(kinds) == 0:
			problem = fmt.Sprintf("no node has a device of the kind %s: if one will have it, write the full name of the kind, such as nvidia.com/gpu; `warrenctl node describe NODE` shows the devices of a node, which come from its CDI files", name)
		case len(kinds) > 1:
			problem = fmt.Sprintf("the nodes have several kinds of %s: write one of %s", name, strings.Join(kinds, ", "))
		case devices[kinds[0]] != 0:
			problem = fmt.Sprintf("%s is the short name of %s, which is also reserved: remove one of them", name, kinds[0])
		}
		if problem != "" {
			var broken problems
			broken.add("devices", "task.reservations.devices", "%s", problem)
			return nil, broken.err()
		}
		devices[kinds[0]] = devices[name]
		delete(devices, name)
	}
	return spec, nil
}

// kindsNamed returns the full names of all kinds of devices that have the given short name. For
// example, it returns "nvidia.com/gpu" and "amd.com/gpu" for the short name "gpu".
func kindsNamed(name string, all ...*warrenv1.Resources) []string {
	found := map[string]bool{}
	for _, r := range all {
		for kind := range r.GetDevices() {
			if _, class, _ := strings.Cut(kind, "/"); strings.EqualFold(class, name) {
				found[kind] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}
