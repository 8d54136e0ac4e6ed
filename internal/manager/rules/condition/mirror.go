package condition

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// MirrorState returns the state of a mirrored volume. Unlike the stored state, it is never healthy while the
// node of a copy is not ready.
func (s Judge) MirrorState(m *warrenv1.Mirror) warrenv1.MirrorState {
	state := cmp.Or(m.GetStatus().GetState(), warrenv1.MirrorState_MIRROR_STATE_CREATING)
	r := mirrorwire.Record(m.GetRecord())
	if state == warrenv1.MirrorState_MIRROR_STATE_HEALTHY && (r.Stage != mirror.Mirrored || !s.ready(r.Writer.Node) || !s.ready(r.Peer.Node)) {
		return warrenv1.MirrorState_MIRROR_STATE_DEGRADED
	}
	return state
}

func (s Judge) ready(node string) bool {
	return s.Node(node).GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY
}

// absence describes a node that is not ready, as in "node n1 is down since 10:00".
func (s Judge) absence(node string) string {
	n := s.Node(node)
	switch {
	case n == nil:
		return "node " + node + " was removed"
	case isDown(n):
		return "node " + s.NodeName(node) + " is down" + s.since(n.GetStatus().GetSince())
	case n.GetStatus().GetShuttingDown():
		return "node " + s.NodeName(node) + " shuts down or reboots"
	}
	return "node " + s.NodeName(node) + " is not connected"
}

// actualOfMirror says where the copies of a mirrored volume are.
func (s Judge) actualOfMirror(m *warrenv1.Mirror) string {
	r := mirrorwire.Record(m.GetRecord())
	state := s.MirrorState(m)
	word := texts.Enum(state)
	if state == warrenv1.MirrorState_MIRROR_STATE_HEALTHY && (m.GetStatus().GetFileSystemErrors() || m.GetStatus().GetCopiesDiffer()) {
		word = "damaged"
	}
	text := word + "; writer on " + s.NodeName(r.Writer.Node)
	switch {
	case r.Peer.Node == "":
		return text + ", no second copy"
	case r.Current(r.Peer.Node):
		return text + ", second copy on " + s.NodeName(r.Peer.Node)
	}
	return text + ", second copy on " + s.NodeName(r.Peer.Node) + " (not current)"
}

// mirrorCauses adds the problems of a mirrored volume.
func (s Judge) mirrorCauses(all *causes, m *warrenv1.Mirror) {
	r := mirrorwire.Record(m.GetRecord())
	main, wrong := s.mirrorCause(m)
	if wrong {
		all.add(main)
	}
	for _, c := range s.contentCauses(m) {
		all.add(c)
	}
	problems := m.GetStatus().GetProblems()
	for _, node := range slices.Sorted(maps.Keys(problems)) {
		if text := s.copyProblem(m, node); text != "" && !strings.Contains(main.message, text) {
			c := cause{rank: surroundings, message: text, remedy: s.copyRemedy(node)}
			if r.Member(node) {
				c.state = Degraded
			}
			all.add(c)
		}
	}
	for c := range s.VolumeCopies(m.GetMeta().GetId()) {
		if !c.GetDeleting() && c.GetDataId() != m.GetDataId() {
			all.add(s.oldCopyCause(c, "keeps a plain copy from before the conversion, which no task uses"))
		}
	}
	if hold := m.GetHold(); hold != nil {
		all.add(cause{rank: inProgress, state: Changing, message: operation(hold) + " is in progress"})
	}
	if size := s.Volume(m.GetMeta().GetId()).GetSpec().GetSizeBytes(); size > r.Size {
		all.add(cause{rank: inProgress, state: Changing, message: "grows to " + units.BytesSize(float64(size))})
	}
}

// takeoverNotes adds why a takeover of a mirrored volume would not bring its tasks back. These causes do not
// change the volume's condition.
func (s Judge) takeoverNotes(all *causes, m *warrenv1.Mirror) {
	if peer := m.GetRecord().GetPeer().GetNodeId(); s.ready(peer) {
		if err := mirroring.CanRun(s.Snapshot, m, s.Node(peer)); err != nil {
			all.add(cause{rank: surroundings, message: "its tasks could not start on node " + s.NodeName(peer) + " after a takeover", remedy: err.Error()})
		}
	}
	if plain, node := mirroring.Pinned(s.Snapshot, m); plain != "" {
		all.add(cause{
			rank:    surroundings,
			message: fmt.Sprintf("its tasks cannot follow a takeover, because they also need the plain volume %s on node %s", plain, s.NodeName(node)),
			remedy:  "mirror that volume, too: `warrenctl volume mirror " + plain + " --size SIZE`",
		})
	}
	if mirroring.TooFewManagers(s.Snapshot) {
		all.add(cause{
			rank: recovered,
			message: "the cluster has fewer than three managers: without a majority of managers, no copy takes over, " +
				"and the loss of either copy freezes writes",
			remedy: "run three managers: `warrenctl machine add --manager root@HOST`, or on a small machine `warrenctl machine add --witness root@HOST`",
		})
	}
}

// mirrorCause returns why a mirrored volume does not have two current copies on ready nodes, and whether
// this is so.
func (s Judge) mirrorCause(m *warrenv1.Mirror) (c cause, wrong bool) {
	r, status := mirrorwire.Record(m.GetRecord()), m.GetStatus()
	c = cause{rank: nodeDown, state: Degraded, at: cmp.Or(m.GetDegradedSince(), status.GetSince()).AsTime().UnixNano()}
	if s.stuckWriter(m) {
		c.state, c.message, c.remedy = Down, s.copyProblem(m, r.Writer.Node), s.MirrorRemedy(m)
		return c, true
	}
	switch status.GetState() {
	case warrenv1.MirrorState_MIRROR_STATE_WAITING:
		c.state, c.at = Down, status.GetSince().AsTime().UnixNano()
		c.message, c.remedy = s.waitMessage(m), s.MirrorRemedy(m)
	case warrenv1.MirrorState_MIRROR_STATE_RECOVERING:
		c.message = "the managers were restored, so no task starts on it until its nodes have reported" +
			texts.WithPrefix(": waits for ", s.nodeNames(status.GetNodeIds()))
		c.remedy = s.MirrorRemedy(m)
	case warrenv1.MirrorState_MIRROR_STATE_UNSPECIFIED, warrenv1.MirrorState_MIRROR_STATE_CREATING:
		c.rank, c.state, c.message = inProgress, Changing, "is being created on node "+s.NodeName(r.Writer.Node)
		writer := s.Node(r.Writer.Node)
		reconnects := writer != nil && !s.ready(r.Writer.Node) && !isDown(writer)
		if trouble := s.copyTrouble(m, r.Writer.Node); reconnects {
			c.message += ": " + trouble
		} else if trouble != "" {
			c.rank, c.state, c.message, c.remedy = nodeDown, Down, "cannot be created: "+trouble, s.MirrorRemedy(m)
		}
	case warrenv1.MirrorState_MIRROR_STATE_SWITCHING:
		if c.message = "stops using the copy on node " + s.NodeName(r.Peer.Node); r.Next == r.Peer.Node || r.Release {
			c.message = "switches to the copy on node " + s.NodeName(r.Peer.Node)
		} else if !s.ready(r.Writer.Node) { // only the writer's answer can remove the second copy
			c.message = "waits for an answer from its writer"
		}
		trouble := cmp.Or(s.copyTrouble(m, r.Writer.Node), s.copyTrouble(m, r.Peer.Node))
		if c.message += texts.WithPrefix(": ", trouble); trouble == "" && m.GetDegradedSince() == nil {
			c.rank, c.state = inProgress, Changing
		}
	case warrenv1.MirrorState_MIRROR_STATE_DELETING:
		// Deleting removes the Volume at once, so it comes from a backup that is older than the deletion.
		c.state, c.message = Down, "its data was deleted after the backup from which the managers were restored"
		c.remedy = "remove its services, and delete it again: `warrenctl volume rm " + m.GetVolumeName() + "`"
	default:
		if r.Stage != mirror.Mirrored {
			c.message, c.remedy = s.oneCopy(m)
			// Alerts and the conditions of tasks show only this cause, and the writer may block the tasks.
			if problem := s.copyProblem(m, r.Writer.Node); problem != "" {
				c.message += "; " + problem
				c.remedy = s.copyRemedy(r.Writer.Node) + texts.WithPrefix("; ", c.remedy)
			}
			return c, true
		}
		return s.unreadyMember(r)
	}
	return c, true
}

// unreadyMember returns the cause for two current copies of which one is on a node that is not ready, and
// whether there is such a node.
func (s Judge) unreadyMember(r mirror.Record) (c cause, wrong bool) {
	for _, node := range []string{r.Writer.Node, r.Peer.Node} {
		if s.ready(node) || c.state == Degraded {
			continue
		}
		status := s.Node(node).GetStatus()
		c = cause{
			rank: nodeUnconnected, state: Degraded, at: status.GetSince().AsTime().UnixNano(),
			message: "one of its copies is not reachable: " + s.absence(node), remedy: "see `warrenctl why node " + s.NodeName(node) + "`",
		}
		if status.GetState() == warrenv1.NodeState_NODE_STATE_DISCONNECTED { // the agent has announced its stop
			c.state = Changing
		}
		wrong = true
	}
	return c, wrong
}

// oneCopy explains why only the writer of a volume is current.
func (s Judge) oneCopy(m *warrenv1.Mirror) (message, remedy string) {
	r := mirrorwire.Record(m.GetRecord())
	message, peer := "has only one current copy, on node "+s.NodeName(r.Writer.Node)+": ", s.NodeName(r.Peer.Node)
	trouble := s.copyTrouble(m, r.Peer.Node)
	switch {
	case r.Peer.Node != "" && trouble == "" && m.GetStatus().GetResyncing():
		return message + "node " + peer + " receives the data that it lacks",
			"wait; `warrenctl volume describe " + m.GetVolumeName() + "` shows how much is left"
	case r.Peer.Node != "" && trouble == "":
		return message + "the copy on node " + peer + " is not connected yet", "if this lasts, check the overlay: `warrenctl network check`"
	}
	lacking := mirroring.WhyNoReplacement(s.Snapshot, m)
	switch {
	case r.Peer.Node == "" && lacking != "":
		return message + "no other node can get a copy", lacking
	case r.Peer.Node == "":
		return message + "the managers choose a node for the second copy", ""
	case s.Node(r.Peer.Node) == nil:
		return message + trouble, lacking
	case lacking != "":
		return message + trouble, s.copyRemedy(r.Peer.Node) + "; no other node can get a new copy: " + lacking
	}
	return message + trouble, s.copyRemedy(r.Peer.Node) + "; after ten minutes another node gets a new copy, or at once with `warrenctl volume mirror " +
		m.GetVolumeName() + " --node NODE`"
}

// copyTrouble returns why the copy on a node cannot be used, or "".
func (s Judge) copyTrouble(m *warrenv1.Mirror, node string) string {
	if node != "" && !s.ready(node) {
		return s.absence(node)
	}
	return s.copyProblem(m, node)
}

// copyProblem returns what a ready node has reported about its copy, or "".
func (s Judge) copyProblem(m *warrenv1.Mirror, node string) string {
	if node == "" || !s.ready(node) {
		return ""
	}
	problem := cmp.Or(s.Node(node).GetFacts().GetMirrors().GetMissing(), m.GetStatus().GetProblems()[node])
	return texts.WithPrefix("node "+s.NodeName(node)+" reports: ", firstLine(problem))
}

// stuckWriter reports whether only a reset of the writer's machine can release a volume.
func (s Judge) stuckWriter(m *warrenv1.Mirror) bool {
	writer := m.GetRecord().GetWriter().GetNodeId()
	return m.GetStatus().GetProblems()[writer] == mirror.Stuck && s.ready(writer)
}

// copyRemedy returns how the copy on a node becomes usable again.
func (s Judge) copyRemedy(node string) string {
	if !s.ready(node) {
		return "bring " + s.NodeName(node) + " back"
	}
	return "correct this on " + s.NodeName(node) + ", where `journalctl -u warren-mirror` has details"
}

// waitMessage says for what a volume waits that has no usable current copy.
func (s Judge) waitMessage(m *warrenv1.Mirror) string {
	r, nodes := mirrorwire.Record(m.GetRecord()), m.GetStatus().GetNodeIds()
	var troubles []string
	for _, node := range nodes {
		if trouble := s.copyTrouble(m, node); trouble != "" {
			troubles = append(troubles, trouble)
		}
	}
	because := texts.WithPrefix(": ", strings.Join(troubles, "; "))
	switch {
	case r.Accepted:
		return "waits for the accepted copy on node " + s.NodeName(r.Next) + because
	case r.Stage == mirror.Alone || r.Stage == mirror.Joining && slices.Equal(nodes, []string{r.Writer.Node}):
		return "waits for its only current copy, on node " + s.NodeName(r.Writer.Node) + because
	case len(nodes) == 1:
		return "waits for node " + s.NodeName(nodes[0]) + ", because only both copies together can show which one has all writes" + because
	}
	return "waits until its copies on " + s.nodeNames(nodes) + " have connected, to find the one with all writes" + because
}

// MirrorRemedy returns what a user can do about a mirrored volume on which no task can start, or "".
func (s Judge) MirrorRemedy(m *warrenv1.Mirror) string {
	r, name, status := mirrorwire.Record(m.GetRecord()), m.GetVolumeName(), m.GetStatus()
	if s.stuckWriter(m) {
		return "reset " + s.NodeName(r.Writer.Node) + "; the volume keeps all confirmed writes"
	}
	var remedies []string
	hopeless := false // a node will not return
	for _, node := range status.GetNodeIds() {
		switch {
		case s.Node(node) == nil:
			hopeless = true
		case s.copyTrouble(m, node) != "":
			remedies = append(remedies, s.copyRemedy(node))
		}
	}
	if len(remedies) == 0 && !hopeless {
		if status.GetState() == warrenv1.MirrorState_MIRROR_STATE_WAITING {
			return "if this lasts, check the overlay: `warrenctl network check`; `warrenctl volume describe " + name + "` shows the copies"
		}
		return ""
	}
	if len(remedies) > 0 {
		remedies = []string{strings.Join(remedies, ", and ")}
	}
	switch backup := stackdata.VolumeBackup(s.Snapshot, name, nil); {
	case !r.Formatted:
		remedies = append(remedies, "delete the volume, which has no data yet, and create it again")
	case len(status.GetAcceptable()) > 0:
		node := status.GetAcceptable()[0]
		loss := "which may lack writes"
		if until := m.GetCurrentUntil()[node]; until != nil && r.Recovery == "" {
			loss = "which lacks all writes since " + s.Time(until)
		}
		remedies = append(remedies, fmt.Sprintf("continue with the copy on %s, %s: `warrenctl volume accept %s --node %s`",
			s.NodeName(node), loss, name, texts.ShellWord(s.NodeName(node))))
	case backup.Stack != "":
		remedies = append(remedies, fmt.Sprintf("remove the stack, delete the volume, and restore the backup from %s: `%s`",
			s.Time(backup.GetAt()), backup.RestoreCommand(name, "")))
	case backup.VolumeBackup != nil:
		remedies = append(remedies, fmt.Sprintf("delete the volume, create it again, and restore the backup from %s", s.Time(backup.GetAt())))
	}
	return strings.Join(remedies, "; or ")
}

func (s Judge) nodeNames(ids []string) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = s.NodeName(id)
	}
	return strings.Join(names, " and ")
}

// mirrorUsers returns the services that mount a mirrored volume.
func (s Judge) mirrorUsers(m *warrenv1.Mirror) (users []*warrenv1.Service) {
	for _, u := range mirroring.Users(s.Snapshot, m.GetVolumeName()) {
		users = append(users, u.Service)
	}
	return users
}

// mirrorNotes adds a cause for each mirrored volume of a running task that has a problem with its
// data, or no second current copy.
func (s Judge) mirrorNotes(all *causes, t *warrenv1.Task) {
	if slot.Unassigned(t) {
		return // the task's own reason names the volume
	}
	for _, m := range mirroring.Of(s.Snapshot, t) {
		for _, c := range s.contentCauses(m) {
			all.add(cause{
				rank: surroundings, key: c.message + " " + m.GetVolumeName(), objects: []string{s.TaskName(t)}, noun: "task",
				message: "volume " + m.GetVolumeName() + " " + c.message, remedy: c.remedy,
			})
		}
		if c, wrong := s.mirrorCause(m); wrong && specs.IsProblem(c.state) {
			all.add(cause{
				rank: recovered, key: "mirror " + m.GetVolumeName(), objects: []string{s.TaskName(t)}, noun: "task", at: c.at,
				message: "volume " + m.GetVolumeName() + ": " + c.message, remedy: c.remedy,
			})
		}
	}
}

// mirrorsOn returns the mirrored volumes whose writer or peer is on a node.
func (s Judge) mirrorsOn(n *warrenv1.Node) (volumes []*warrenv1.Volume) {
	id := n.GetMeta().GetId()
	for m := range s.MirrorsByNode(id) {
		if v := s.Volume(m.GetMeta().GetId()); v.GetSpec().GetMirrored() && mirrorwire.Record(m.GetRecord()).Member(id) {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// nodeMirrorCauses adds why a node cannot have mirrored volumes, if the cluster has any, and the problems
// of the node's copies.
func (s Judge) nodeMirrorCauses(all *causes, n *warrenv1.Node) {
	if s.MirrorCount() == 0 {
		return
	}
	id := n.GetMeta().GetId()
	if missing := firstLine(mirroring.Unsupported(n)); missing != "" {
		all.add(cause{rank: recovered, key: "mirrors", message: "cannot have copies of mirrored volumes", remedy: missing})
	}
	for m := range s.MirrorsByNode(id) {
		if problem := firstLine(m.GetStatus().GetProblems()[id]); problem != "" {
			all.add(cause{
				rank: surroundings, key: "mirror " + m.GetVolumeName(),
				message: "its copy of volume " + m.GetVolumeName() + ": " + problem, remedy: "see `warrenctl why volume " + m.GetVolumeName() + "`",
			})
		}
	}
}

// operation names the command that has a hold, as in "a backup".
func operation(hold *warrenv1.VolumeHold) string { return "a " + mirroring.Operation(hold) }
