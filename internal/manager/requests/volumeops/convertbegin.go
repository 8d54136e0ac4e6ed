package volumeops

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// This file contains the first transaction of a conversion, with its checks and its choice of nodes.

// begin puts holds on the plain copies and creates the mirrors. A volume without data becomes mirrored
// at once.
func (c *conversion) begin(s state.Snapshot, t *state.Transaction) (err error) {
	c.copies = nil
	next := s
	for i, req := range c.wanted {
		if i > 0 { // the choice of nodes and ports depends on the mirrors so far
			if next, _, err = s.DryRun(t); err != nil {
				return fmt.Errorf("plan the copies of volume %s: %w", req.GetName(), err)
			}
		}
		if err := c.beginVolume(next, t, req); err != nil {
			return mirroring.AfterOthers(err, i)
		}
	}
	return nil
}

func (c *conversion) beginVolume(s state.Snapshot, t *state.Transaction, req *warrenv1.MirrorVolumeRequest) error {
	name, size := req.GetName(), specs.MirrorSize(req.GetSizeBytes())
	volume, plain, err := c.findPlain(s, req)
	if err != nil {
		return err
	}
	var peer string
	if req.GetNode() != "" {
		node, err := requests.FindNode(s, req.GetNode())
		if err != nil {
			return err
		}
		if peer = node.GetMeta().GetId(); peer == plain.GetNodeId() {
			return refusal.NotPossible("%s has the first copy of volume %s: choose another node for the second", requests.NodeName(node), name)
		}
		if err := mirroring.Fits(s, node, size); err != nil {
			return err
		}
	}
	if plain == nil {
		return beginEmpty(s, t, volume, size, s.Node(peer))
	}
	writer := plain.GetNodeId()
	if err := cmp.Or(checkReachable(s, writer), c.hold.checkStoppable(s, plain)); err != nil {
		return err
	}
	if err := mirroring.Fits(s, s.Node(writer), size); err != nil {
		return refusal.NotPossible("%v; if another node is suitable, first move the data there: `warrenctl volume move %s --to NODE`", err, name)
	}
	m, err := mirroring.New(s, volume, size, writer, cmp.Or(peer, c.choosePeer(s, plain, size)), c.hold.hold.GetId())
	if err != nil {
		return err
	}
	m.DataId, m.BeganEmpty = cmp.Or(plain.GetDataId(), m.GetDataId()), plain.GetBeganEmpty()
	t.Create(m)
	state.Update(t, plain, func(plain *warrenv1.VolumeCopy) { setHold(plain, c.hold.hold) })
	c.copies = append(c.copies, plain)
	return nil
}

// choosePeer returns the id of the node for the second copy, or "". Volumes that tasks use together get
// the same node, so that node must have room for all of them.
func (c *conversion) choosePeer(s state.Snapshot, plain *warrenv1.VolumeCopy, size int64) string {
	name, writer := plain.GetVolumeName(), plain.GetNodeId()
	total := size
	for _, other := range movedTogether(s, plain)[1:] {
		peer := s.Mirror(other.GetVolumeId()).GetRecord().GetPeer().GetNodeId()
		if peer != "" && peer != writer && mirroring.Fits(s, s.Node(peer), size) == nil {
			return peer
		}
		if i := slices.IndexFunc(c.wanted, func(r *warrenv1.MirrorVolumeRequest) bool { return r.GetName() == other.GetVolumeName() }); i >= 0 {
			total += c.wanted[i].GetSizeBytes()
		}
	}
	return cmp.Or(mirroring.Second(s, name, total, writer), mirroring.Second(s, name, size, writer))
}

// checkMirrorable returns an error if a plain volume cannot be mirrored until the user changes it, or
// its services.
func checkMirrorable(s state.Snapshot, volume *warrenv1.Volume) error {
	spec, name := volume.GetSpec(), volume.GetSpec().GetName()
	if !specs.IsLocalVolume(spec.GetOptions()) {
		return refusal.NotPossible("volume %s cannot be mirrored: it is a file system that the nodes mount (%s)",
			name, specs.VolumeOptions(spec.GetOptions()))
	}
	if err := cmp.Or(mirroring.CheckFolder(s, spec), mirroring.CheckUsers(s, name)); err != nil {
		return err
	}
	if copies, hosts := usableCopies(s, volume); len(copies) > 1 {
		return refusal.NotPossible("volume %s has separate copies on %s, but a mirrored volume has the same data on all nodes: "+
			"back them up, remove the services that use them, delete all copies but one with `warrenctl volume rm %[1]s --node NODE`, "+
			"and deploy again with one replica", name, strings.Join(hosts, ", "))
	}
	return nil
}

// findPlain returns the volume and its only copy, which is nil if the volume has no data yet. It
// fails if the volume cannot be converted.
func (c *conversion) findPlain(s state.Snapshot, req *warrenv1.MirrorVolumeRequest) (*warrenv1.Volume, *warrenv1.VolumeCopy, error) {
	name := req.GetName()
	volume, err := FindVolume(s, name)
	switch {
	case err != nil:
		return nil, nil, err
	case volume.GetSpec().GetMirrored():
		return nil, nil, refusal.Errorf(refusal.Changed, "another command has just made volume %s a mirrored volume", name)
	case req.GetSizeBytes() == 0:
		return nil, nil, refusal.Errorf(refusal.Mistake, "a mirrored volume has a fixed size, which can grow later: give it with --size, such as --size 20G")
	case specs.CheckMirrorSize(req.GetSizeBytes()) != "":
		return nil, nil, refusal.Errorf(refusal.Mistake, "%s", specs.CheckMirrorSize(req.GetSizeBytes()))
	}
	for other := range s.VolumeCopies(volume.GetMeta().GetId()) {
		if other.GetHold() != nil {
			return nil, nil, c.hold.checkFree(s, other)
		}
	}
	if s.Mirror(volume.GetMeta().GetId()) != nil {
		return nil, nil, refusal.NotPossible("the nodes have not deleted the copies of an earlier conversion of volume %s yet: "+
			"`warrenctl volume inspect %[1]s` shows them", name)
	}
	for _, u := range c.service.unknownMirrors(s, name) {
		if u.volume.Volume == volume.GetMeta().GetId() && u.volume.Formatted {
			return nil, nil, refusal.NotPossible("volume %s was converted after the backup from which the cluster was restored, "+
				"and has its data on %s: run `warrenctl volume adopt %[1]s`", name, u.hosts(s))
		}
	}
	copies, hosts := usableCopies(s, volume)
	if len(copies) == 1 && !copies[0].GetStored() {
		return nil, nil, refusal.NotPossible("the first task of volume %s is starting on %s: try again when it runs", name, hosts[0])
	}
	return volume, append(copies, nil)[0], checkMirrorable(s, volume)
}

// beginEmpty makes a volume without data a mirrored volume. `second` is the node that the user has
// chosen for the second copy, or nil.
func beginEmpty(s state.Snapshot, t *state.Transaction, volume *warrenv1.Volume, size int64, second *warrenv1.Node) error {
	// If the scheduler creates the first plain copy at the same time, this write makes the two
	// transactions conflict.
	state.Update(t, volume, func(v *warrenv1.Volume) { v.Spec.Mirrored, v.Spec.SizeBytes = true, size })
	wanted := &warrenv1.Volume{Meta: volume.GetMeta(), Spec: &warrenv1.VolumeSpec{Name: volume.GetSpec().GetName(), SizeBytes: size}}
	m, err := mirroring.Plan(s, wanted, nil)
	if err == nil && second != nil && !mirrorwire.Volume(m).Member(second.GetMeta().GetId()) {
		m, err = mirroring.Plan(s, wanted, []*warrenv1.Node{s.Node(m.GetRecord().GetWriter().GetNodeId()), second})
	}
	if err == nil {
		t.Create(m)
	}
	return err
}
