package volumeops

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirror/arbiter"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// unknownMirror is a mirrored volume of which nodes have copies, and which the state lacks. For
// example, the volume was created after the backup from which the cluster was restored.
type unknownMirror struct {
	// volume contains the newest reported record. The other nodes with a copy count as retired.
	volume arbiter.Volume
	name   string
	port   uint32
	// reports contains the reports of the nodes that have a copy.
	reports map[string]*warrenv1.MirrorReport
}

// unknownMirrors returns the unknown mirrored volumes. If name is not empty, it returns only those
// with this name.
func (h *Handler) unknownMirrors(s state.Snapshot, name string) (found []unknownMirror) {
	for _, volumeID := range h.Mirrors.Volumes() {
		if s.Mirror(volumeID) != nil {
			continue
		}
		u := unknownMirror{reports: h.Mirrors.Of(volumeID)}
		maps.DeleteFunc(u.reports, func(node string, r *warrenv1.MirrorReport) bool {
			return r.GetCopyId() == 0 || s.Node(node) == nil || !arbiter.Plausible(volumeID, mirrorwire.Record(r.GetStored()))
		})
		nodes := slices.Sorted(maps.Keys(u.reports))
		for _, node := range nodes {
			if r := u.reports[node]; r.GetStored().GetVersion() > u.volume.Version {
				u.volume.Record, u.name, u.port = mirrorwire.Record(r.GetStored()), r.GetVolumeName(), r.GetPort()
			}
		}
		u.volume.Retired = slices.DeleteFunc(nodes, u.volume.Member)
		if u.name != "" && (name == "" || name == u.name) {
			found = append(found, u)
		}
	}
	return found
}

// findUnknownMirror returns the unknown mirrored volume with a name, or nil if there is none. If
// ref is not empty, the node that ref names must have a copy.
func (h *Handler) findUnknownMirror(s state.Snapshot, name, ref string) (*unknownMirror, error) {
	found := h.unknownMirrors(s, name)
	if ref != "" && len(found) > 0 {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		found = slices.DeleteFunc(found, func(u unknownMirror) bool { return u.reports[node.GetMeta().GetId()] == nil })
	}
	switch {
	case len(found) == 0:
		return nil, nil
	case len(found) > 1 && ref == "":
		var hosts []string
		for _, u := range found {
			hosts = append(hosts, u.hosts(s))
		}
		return nil, refusal.Errorf(refusal.Mistake, "there are different volumes with the name %s (on %s): "+
			"choose one with --node", name, strings.Join(hosts, "; on "))
	}
	return &found[0], nil
}

// hosts returns the hostnames of the nodes with a copy, for a message.
func (u *unknownMirror) hosts(s state.Snapshot) string {
	var hosts []string
	for node := range u.reports {
		hosts = append(hosts, cmp.Or(s.Hostname(node), node))
	}
	slices.Sort(hosts)
	return strings.Join(hosts, ", ")
}

// objects returns the objects that describe the volume with the given record.
func (u *unknownMirror) objects(v arbiter.Volume) (*warrenv1.Volume, *warrenv1.Mirror) {
	m := &warrenv1.Mirror{Meta: &warrenv1.Meta{Id: v.Volume}, VolumeName: u.name, Port: u.port}
	mirrorwire.SetVolume(m, v)
	spec := &warrenv1.VolumeSpec{Name: u.name, Mirrored: true, SizeBytes: v.Size}
	return &warrenv1.Volume{Meta: &warrenv1.Meta{Id: v.Volume}, Spec: spec}, m
}

func (u *unknownMirror) entry(s state.Snapshot) *warrenv1.VolumeEntry {
	volume, m := u.objects(u.volume)
	return &warrenv1.VolumeEntry{Volume: volume, Mirror: mirrorEntry(s, m, u.reports)}
}

// adopt stores the volume as if it came from a backup: the control loop then asks both copies for
// the newest record.
func (u *unknownMirror) adopt(s state.Snapshot, t *state.Transaction) (*warrenv1.Volume, error) {
	volume, m := u.objects(arbiter.Recover(u.volume, id.New()))
	known := cmp.Or(s.VolumeByName(u.name), s.Volume(u.volume.Volume))
	switch {
	case u.volume.Deleted || !u.volume.Formatted:
		return nil, refusal.NotPossible("the mirrored volume %s on %s was deleted, or never had data: "+
			"remove it with `warrenctl volume rm %[1]s --node NODE`", u.name, u.hosts(s))
	case len(specs.CheckVolume(volume.GetSpec())) > 0:
		return nil, refusal.NotPossible("the volume that %s has reported has an invalid name or size", u.hosts(s))
	case known == nil:
		t.Create(volume)
	case known.GetMeta().GetId() == u.volume.Volume && known.GetSpec().GetName() == u.name:
		// The backup is older than the conversion. Tasks must not use a plain copy any more.
		state.Update(t, known, func(v *warrenv1.Volume) { v.Spec.Mirrored, v.Spec.SizeBytes = true, u.volume.Size })
	default:
		return nil, refusal.Errorf(refusal.Exists, "the cluster has another volume with the name %s. "+
			"If nobody needs that one, delete it with `warrenctl volume rm %[1]s`, and try again", u.name)
	}
	for c := range s.VolumeCopies(u.volume.Volume) {
		state.Update(t, c, func(c *warrenv1.VolumeCopy) { c.Unknown, c.Superseded, c.Slots = nil, true, nil })
	}
	m.DataId = id.New()
	return volume, createWithPort(s, t, m)
}

// remove makes the nodes delete their copies.
func (u *unknownMirror) remove(s state.Snapshot, t *state.Transaction) (*warrenv1.DeleteVolumeResponse, error) {
	volume, m := u.objects(arbiter.Discard(u.volume))
	res := &warrenv1.DeleteVolumeResponse{Volume: volume, UnreachableNodes: awayNodes(s, u.volume.Holders())}
	return res, createWithPort(s, t, m)
}

// createWithPort creates a mirror. It keeps the port if that is free, so that the copies stay
// connected.
func createWithPort(s state.Snapshot, t *state.Transaction, m *warrenv1.Mirror) (err error) {
	free := m.GetPort() >= mirrorwire.FirstPort && m.GetPort() <= mirrorwire.LastPort
	for other := range s.Mirrors() {
		free = free && other.GetPort() != m.GetPort()
	}
	if !free {
		if m.Port, err = mirroring.FreePort(s); err != nil {
			return err
		}
	}
	t.Create(m)
	return nil
}
