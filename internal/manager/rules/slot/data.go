package slot

import (
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// WaitsForNode reports whether the tasks of a service wait for their node while it is down. Unlike
// specs.WaitsForNode, it also looks up the service's volumes in the state. The data of a volume may
// be on a file server, which all nodes can use, so the tasks need not wait. If a user created such
// a volume before the service, the service's spec does not show this.
func WaitsForNode(s state.Snapshot, service *warrenv1.Service) bool {
	spec := service.GetSpec()
	if spec.GetNodeLoss().GetAction() != warrenv1.NodeLossAction_NODE_LOSS_ACTION_UNSPECIFIED {
		return specs.WaitsForNode(spec)
	}
	for m := range specs.LocalVolumes(spec.GetTask()) {
		// If each slot has a volume of its own, all these volumes have the same options. So it is
		// enough to check the volume of slot 1.
		name, err := specs.VolumeName(m, spec.GetName(), 1)
		if v := s.VolumeByName(name); err != nil || v == nil || specs.IsLocalVolume(v.GetSpec().GetOptions()) {
			return true
		}
	}
	return false
}

// UnknownVolumes returns the copies of unknown volumes that have the same name as a volume of a
// service. The service does not use them.
func UnknownVolumes(s state.Snapshot, spec *warrenv1.ServiceSpec) (unknown []*warrenv1.VolumeCopy) {
	if !specs.HasLocalVolumes(spec.GetTask()) {
		return nil
	}
	for c := range s.VolumeCopies("") {
		if c.GetUnknown() == nil || c.GetDeleting() {
			continue
		}
		for m := range specs.LocalVolumes(spec.GetTask()) {
			if _, uses := specs.UsesVolume(m, spec.GetName(), c.GetVolumeName()); uses {
				unknown = append(unknown, c)
				break
			}
		}
	}
	return unknown
}
