package condition

import (
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// storageCauses adds a cause if a task cannot write to its volumes. A database on a full disk still
// passes its health check, but refuses all writes.
func (s Judge) storageCauses(all *causes, t *warrenv1.Task) {
	n := s.Node(t.GetNodeId())
	for _, f := range n.GetStatus().GetFaults() {
		fs := specs.FileSystemOf(n, f)
		if isDown(n) || !specs.HasVolumes(fs) || !specs.RefusesWrites(f, fs) ||
			!slot.WritesToNode(s.Snapshot, t, s.Revision(t.GetServiceId(), t.GetRevision()).GetTask()) {
			continue
		}
		name := s.NodeName(t.GetNodeId())
		c := s.newCause(t)
		c.rank, c.key, c.at = startFailure, "storage "+name, f.GetSince().AsTime().UnixNano()
		c.message = "cannot write to its volumes on node " + name + ": " + reason.Fault(f, fs)
		c.remedy = s.faultCause(n, f).remedy
		all.add(c)
		return
	}
}
