package scheduler

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirrors is the scheduler's data about mirrored volumes. Their tasks run on the node of the writer.
type mirrors struct {
	byID map[string]*warrenv1.Mirror
	// at is the state of the current decision.
	at state.Snapshot
	// writers caches the result of wantedWriter during one decision, by the name of the volume.
	writers map[string]string
	// companions maps a plain volume to a mirrored volume that one of its users also mounts.
	companions map[string]string
	// stale is set if the companions and the standby reservations must be computed again.
	stale bool
}

// setMirror updates the view with a change of a mirror.
func (v *view) setMirror(before, after *warrenv1.Mirror) {
	m := cmp.Or(after, before)
	if v.mirrors.byID == nil {
		v.mirrors.byID = map[string]*warrenv1.Mirror{}
	}
	if v.mirrors.byID[m.GetMeta().GetId()] = after; after == nil {
		delete(v.mirrors.byID, m.GetMeta().GetId())
	}
	was, is := mirrorwire.Record(before.GetRecord()), mirrorwire.Record(after.GetRecord())
	if was.Writer != is.Writer || was.Peer != is.Peer || was.Formatted != is.Formatted || was.Deleted != is.Deleted {
		v.mirrors.stale = true
	}
	if vol := v.volumes[m.GetVolumeName()]; vol != nil {
		v.findHomesAgain(vol)
	}
}

// updateMirrors prepares the view for a decision on the state s.
func (v *view) updateMirrors(s state.Snapshot) {
	v.mirrors.at, v.mirrors.writers = s, nil
	if !v.mirrors.stale {
		return
	}
	v.mirrors.stale, v.mirrors.companions = false, nil
	standby := standbyCounter{}
	for m := range s.Mirrors() {
		if !mirroring.Active(m) || m.GetRecord().GetDeleted() {
			continue
		}
		b := mirroring.BundleOf(s, m.GetVolumeName())
		standby.add(m, b.Users)
		for _, plain := range b.Plain {
			if v.mirrors.companions == nil {
				v.mirrors.companions = map[string]string{}
			}
			v.mirrors.companions[plain] = m.GetVolumeName()
		}
	}
	v.setStandby(standby)
}

// mirrorOf returns the mirror of a volume, and whether its tasks need one. A mirrored volume without a
// mirror must not be used as a plain one, which would be empty.
func (v *view) mirrorOf(vol *volume) (m *warrenv1.Mirror, mirrored bool) {
	if vol == nil {
		return nil, false
	}
	m = v.mirrors.byID[vol.object.GetMeta().GetId()]
	return m, mirroring.Active(m) || vol.object.GetSpec().GetMirrored()
}

// wantedWriter returns the id of the node on which the tasks of a mirrored volume should run, or "".
func (v *view) wantedWriter(name string) string {
	id, known := v.mirrors.writers[name]
	if !known {
		if v.mirrors.writers == nil {
			v.mirrors.writers = map[string]string{}
		}
		id = mirroring.BundleOf(v.mirrors.at, name).Writer()
		v.mirrors.writers[name] = id
	}
	return id
}

// whyNotMirror returns why a task cannot use a mirrored volume on n now, or nil.
func (v *view) whyNotMirror(vol *volume, m *warrenv1.Mirror, n *node) *warrenv1.Reason {
	if m == nil {
		return reason.WaitsForMirror(vol.name, 0)
	}
	if why := mirroring.Waits(v.mirrors.at, m); why != nil {
		return why
	}
	switch writer := m.GetRecord().GetWriter().GetNodeId(); {
	case writer != n.id:
		why := reason.WaitsForMirror(vol.name, 0)
		why.Text = "only node " + cmp.Or(v.mirrors.at.Hostname(writer), writer) + " can use it"
		return why
	case m.GetHold() != nil:
		return volumeBusy(vol, n, mirroring.Operation(m.GetHold()))
	}
	return nil
}

// whyMoving returns a reason if a mirrored volume of a task will switch to another node, or nil. The
// task then need not fit on the present writer, and a drain does not stop the task that it replaces.
func (v *view) whyMoving(g *group, t *warrenv1.Task) *warrenv1.Reason {
	for _, mount := range g.mounts {
		vol := v.volumes[volumeName(mount, t)]
		if m, mirrored := v.mirrorOf(vol); mirrored {
			if to := v.wantedWriter(vol.name); to != "" && to != m.GetRecord().GetWriter().GetNodeId() {
				if undecided := mirroring.BundleOf(v.mirrors.at, vol.name).Undecided(to); undecided != nil {
					why := reason.WaitsForMirror(undecided.GetVolumeName(), 0)
					why.Text = "its two copies differ, so a user must choose one"
					return why
				}
				return reason.WaitsForMirror(vol.name, warrenv1.MirrorState_MIRROR_STATE_SWITCHING, cmp.Or(v.mirrors.at.Hostname(to), to))
			}
		}
	}
	return nil
}

// companionHome returns the node on which a task without data should create its plain volumes, because
// another service uses one of them together with a mirrored volume. On any other node, the mirrored
// volume would have to follow.
func (v *view) companionHome(g *group, t *warrenv1.Task) home {
	for _, mount := range g.mounts {
		if name := v.mirrors.companions[volumeName(mount, t)]; name != "" && t.GetSlot() == 1 {
			if n := v.nodes[v.wantedWriter(name)]; n != nil && n.open && g.rules != nil && g.rules.Admits(n.object) {
				return home{node: n, volume: name}
			}
		}
	}
	return home{}
}

// takeOverFrom lets the peers take over the mirrored volumes whose writer is on a node, for a Trial. It
// returns a function that reverses this.
func (v *view) takeOverFrom(node string) (undo func()) {
	var changed [][2]*warrenv1.Mirror
	v.mirrors.writers = map[string]string{}
	for m := range v.mirrors.at.MirrorsByNode(node) {
		if r := m.GetRecord(); r.GetWriter().GetNodeId() == node && mirroring.CanTakeOver(v.mirrors.at, m) {
			after := proto.CloneOf(m)
			after.Record.Writer, after.Record.Peer = r.GetPeer(), r.GetWriter()
			after.Record.Release, after.Record.Next, after.Hold = false, "", nil
			v.setMirror(m, after)
			v.mirrors.writers[m.GetVolumeName()] = "" // the state does not show the loss
			changed = append(changed, [2]*warrenv1.Mirror{m, after})
		}
	}
	return func() {
		v.mirrors.writers = nil
		for _, pair := range changed {
			v.setMirror(pair[1], pair[0])
		}
	}
}
