package events

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirror adds the events of the copies of a mirrored volume.
func (w *recorder) mirror(before, m *warrenv1.Mirror, removed bool) {
	// add adds an event about the copy on a node. The format receives the node's name first.
	add := func(action, node, format string, args ...any) {
		name := w.nameOfNode(node)
		w.about(warrenv1.EventObject_EVENT_OBJECT_VOLUME, "volume", m.GetMeta().GetId(), m.GetVolumeName())(action, format, append([]any{name}, args...)...)
		e := w.events[len(w.events)-1]
		e.NodeId, e.NodeName = node, name
	}
	was, is := mirrorwire.Record(before.GetRecord()), mirrorwire.Record(m.GetRecord())
	switch {
	case removed && is.Deleted && is.Formatted:
		add("data-deleted", is.Writer.Node, "was deleted from node %s, and has no other copy left")
		return
	case !removed && is.Deleted && !was.Deleted && !is.Formatted && is.Import != "":
		add("updated", is.Writer.Node, "stays a plain volume on node %s, because its conversion has ended early")
		return
	case removed || is.Deleted:
		return
	case is.Recovery != "":
		if was.Recovery == "" {
			add("recovering", is.Writer.Node, "waits for the reports of its copies; the last known writer is on node %s")
		}
		return
	case was.Recovery != "" && !is.Accepted:
		add("recovered", is.Writer.Node, "has its writer on node %s, as its copies have reported")
	}
	if before == nil && !is.Formatted {
		add("creating", is.Writer.Node, "gets a mirrored copy on node %s%s, with %s",
			texts.WithPrefix(" and on node ", w.nameOfNode(is.Peer.Node)), units.BytesSize(float64(is.Size)))
	}
	mirrorRecord(add, was, is)
	if status := m.GetStatus(); status.GetState() == warrenv1.MirrorState_MIRROR_STATE_WAITING && !is.Accepted &&
		before.GetStatus().GetState() != status.GetState() && len(status.GetNodeIds()) > 0 {
		var others strings.Builder
		for _, node := range status.GetNodeIds()[1:] {
			others.WriteString(" and node " + w.nameOfNode(node))
		}
		add("waiting", status.GetNodeIds()[0], "waits for node %s%s, because no other copy is known to be current", others.String())
	}
	if m.GetStatus().GetFileSystemErrors() && !before.GetStatus().GetFileSystemErrors() {
		add("damaged", is.Writer.Node, "has errors in its file system on node %s")
	}
	if hold := m.GetHold(); hold.GetOperation() == warrenv1.VolumeOperation_VOLUME_OPERATION_REPAIR && hold.GetId() != before.GetHold().GetId() {
		add("updated", is.Writer.Node, "stops its tasks, to run e2fsck on node %s")
	}
	if before.GetStatus().GetFileSystemErrors() && !m.GetStatus().GetFileSystemErrors() {
		add("updated", is.Writer.Node, "no longer reports errors in its file system on node %s")
	}
	if m.GetStatus().GetCopiesDiffer() && !before.GetStatus().GetCopiesDiffer() {
		add("differs", is.Peer.Node, "has other data on node %s than its writer")
	}
	problems := m.GetStatus().GetProblems()
	for _, node := range slices.Sorted(maps.Keys(problems)) {
		if before.GetStatus().GetProblems()[node] == "" { // once: the text can change with each attempt
			add("copy-failed", node, "has a problem on node %s: %s", strings.TrimSpace(problems[node]))
		}
	}
}

// mirrorRecord adds the events of a change of the managers' record about a mirrored volume.
func mirrorRecord(add func(action, node, format string, args ...any), was, is mirror.Record) {
	switch {
	case !is.Formatted:
		return
	case !was.Formatted && is.Import != "":
		add("converted", is.Writer.Node, "was converted into a mirrored volume on node %s")
	case !was.Formatted:
		add("stored", is.Writer.Node, "is stored on node %s")
	case is.Accepted && (!was.Accepted || was.Next != is.Next):
		add("accepted", is.Next, "continues with the copy on node %s, which may lack writes")
	case is.Writer.Node != was.Writer.Node && was.Release:
		add("switched", is.Writer.Node, "has switched to the copy on node %s")
	case is.Writer.Node != was.Writer.Node:
		add("taken-over", is.Writer.Node, "was taken over by node %s")
	case is.Release && !was.Release:
		add("switching", is.Peer.Node, "stops its tasks, to switch to the copy on node %s")
	case is.Stage == mirror.Mirrored && was.Stage != mirror.Mirrored:
		add("mirrored", is.Peer.Node, "has a second current copy on node %s")
	case is.Stage != mirror.Mirrored && was.Stage == mirror.Mirrored:
		add("degraded", is.Peer.Node, "has only one current copy, because the copy on node %s no longer receives its writes")
	case is.Peer != was.Peer && is.Peer.Node != "":
		add("replacing", is.Peer.Node, "gets a new second copy on node %s")
	case is.Size > was.Size:
		add("grown", is.Writer.Node, "grows on node %s to %s", units.BytesSize(float64(is.Size)))
	}
}

func (w *recorder) nameOfNode(id string) string { return cmp.Or(w.snapshot.Hostname(id), id) }

// awaitsTakeover reports whether other nodes are about to take over all mirrored volumes of a task.
func (w *recorder) awaitsTakeover(t *warrenv1.Task) bool {
	mirrors := mirroring.Of(w.snapshot, t)
	return len(mirrors) > 0 && !slices.ContainsFunc(mirrors, func(m *warrenv1.Mirror) bool { return !mirroring.CanTakeOver(w.snapshot, m) })
}
