package risks

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// standby returns the node that would take over a mirrored volume now, or nil.
func (c *check) standby(m *warrenv1.Mirror) *warrenv1.Node {
	r := mirrorwire.Record(m.GetRecord())
	peer := c.Snapshot.Node(r.Peer.Node)
	if m.GetStatus().GetState() != warrenv1.MirrorState_MIRROR_STATE_HEALTHY || !r.Current(r.Peer.Node) ||
		peer.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY {
		return nil
	}
	return peer
}

// mirrorsOf returns the mirrored volumes of the given tasks.
func (c *check) mirrorsOf(tasks []*warrenv1.Task) (mirrors []*warrenv1.Mirror) {
	for _, t := range tasks {
		mirrors = append(mirrors, mirroring.Of(c.Snapshot, t)...)
	}
	return mirrors
}

// waitsForNode reports whether the given tasks of a service wait for their node while it is down. Tasks
// whose data is only in mirrored volumes do not: they follow a takeover.
func (c *check) waitsForNode(service *warrenv1.Service, tasks []*warrenv1.Task) bool {
	hasPlainData := func(t *warrenv1.Task) bool { return c.dataOf(t) != nil }
	return slot.WaitsForNode(c.Snapshot, service) && (len(c.mirrorsOf(tasks)) == 0 || slices.ContainsFunc(tasks, hasPlainData))
}

// explainNoTakeover records that the tasks of a service wait for their node, if no other node can take over
// one of their mirrored volumes. It reports whether this is so.
func (c *check) explainNoTakeover(l *loss) bool {
	mirrors := c.mirrorsOf(l.tasks)
	at := slices.IndexFunc(mirrors, func(m *warrenv1.Mirror) bool { return c.standby(m) == nil })
	if at < 0 {
		return false
	}
	for range c.lastInSlots(l.tasks) {
		l.fail(warrenv1.RiskCause_RISK_CAUSE_MIRROR_DEGRADED, "no other node can take over its mirrored volume "+mirrors[at].GetVolumeName(),
			degradedRemedy(mirrors[at]))
	}
	return true
}

func degradedRemedy(m *warrenv1.Mirror) string {
	return "get a second current copy: see `warrenctl why volume " + m.GetVolumeName() + "`"
}

// mirrorRisks returns the mirrored volumes that stop working without a node. `quorum` is nil if the managers
// keep their quorum without the node's machine.
func (c *check) mirrorRisks(n *warrenv1.Node, quorum *warrenv1.Risk) (risks []*warrenv1.Risk) {
	id := n.GetMeta().GetId()
	for m := range c.Snapshot.MirrorsByNode(id) {
		record, name := mirrorwire.Record(m.GetRecord()), m.GetVolumeName()
		if !record.Formatted || record.Deleted || !record.Current(id) {
			continue
		}
		r := &warrenv1.Risk{Cause: quorum.GetCause(), Effect: down, Object: warrenv1.EventObject_EVENT_OBJECT_VOLUME, Name: name, Remedy: quorum.GetRemedy()}
		isWriter := id == record.Writer.Node
		switch {
		case isWriter && c.standby(m) == nil || !isWriter && slot.Silent(c.Snapshot.Node(record.Writer.Node)):
			r.Cause, r.Remedy = warrenv1.RiskCause_RISK_CAUSE_MIRROR_DEGRADED, degradedRemedy(m)
			r.Message = "mirrored volume " + name + " has no other copy that can take over"
		case quorum == nil:
			continue
		case isWriter:
			r.Message = "mirrored volume " + name + " is not taken over without a quorum"
		default:
			r.Message = "mirrored volume " + name + " freezes its writes: its second copy is on this machine, and cannot be dropped without a quorum"
		}
		risks = append(risks, r)
	}
	slices.SortFunc(risks, func(a, b *warrenv1.Risk) int { return strings.Compare(a.GetName(), b.GetName()) })
	return risks
}

// mirrorNotices returns what endangers mirrored volumes, whichever machine fails.
func (c *check) mirrorNotices() (notices []string) {
	var all, waiting, unsaved []string
	for m := range c.Snapshot.Mirrors() {
		name := m.GetVolumeName()
		if !c.Snapshot.Volume(m.GetMeta().GetId()).GetSpec().GetMirrored() {
			continue
		}
		all = append(all, name)
		for _, warning := range mirroring.NodeWarnings(c.Snapshot, m) {
			if !slices.Contains(notices, warning) {
				notices = append(notices, warning)
			}
		}
		if m.GetStatus().GetState() == warrenv1.MirrorState_MIRROR_STATE_WAITING {
			waiting = append(waiting, name)
		}
		if status := m.GetStatus(); status.GetFileSystemErrors() || status.GetCopiesDiffer() {
			notices = append(notices, "mirrored volume "+name+" is damaged: see `warrenctl why volume "+name+"`")
		} else if status.GetAlmostFull() {
			notices = append(notices, "mirrored volume "+name+" is almost full: "+condition.GrowthRemedy(m))
		}
		switch {
		case stackdata.VolumeBackup(c.Snapshot, name, nil).VolumeBackup != nil:
		case c.scheduleOf(name) != "":
			notices = append(notices, "a mirror is no backup, and schedule "+c.scheduleOf(name)+" has not saved volume "+name+" yet")
		default:
			unsaved = append(unsaved, name)
		}
	}
	if len(waiting) > 0 {
		notices = append(notices, "mirrored volumes that are down already: "+listNames(waiting)+"; see `warrenctl why volume "+slices.Min(waiting)+"`")
	}
	if voters := c.voters(); len(all) > 0 && voters < 3 {
		notices = append(notices, fmt.Sprintf("mirrored volumes need three managers to survive the loss of any machine, and the cluster has %d: "+
			"add one with `warrenctl machine add --manager root@HOST`; a witness (`--witness`) counts, too", voters))
	}
	if len(unsaved) > 0 {
		notices = append(notices, "a mirror is no backup, and these mirrored volumes have no scheduled backup: "+listNames(unsaved)+
			"; see `warrenctl volume backup --help` and `warrenctl stack backup --help`")
	}
	return notices
}

func (c *check) voters() (voters int) {
	for _, m := range c.Managers {
		if m.GetVoter() {
			voters++
		}
	}
	return voters
}

// mirrorProposal returns the advice to mirror the volume with this plain copy, or "" if it cannot be mirrored.
func (c *check) mirrorProposal(data *warrenv1.VolumeCopy) string {
	s, name := c.Snapshot, data.GetVolumeName()
	spec := s.Volume(data.GetVolumeId()).GetSpec()
	if s.NodeCount() < 2 || !c.isOnlyCopy(data) || spec.GetFolder().GetNodePath() != "" || mirroring.CheckUsers(s, name) != nil {
		return ""
	}
	proposal := "to keep it available, mirror it: `warrenctl volume mirror " + name + " --size SIZE`"
	if stack := scope.StackOf(spec); s.Stack(stack) != nil && !mirroring.PerReplica(s, name) {
		proposal = "to keep it available, mirror the data of its stack: `warrenctl stack mirror " + stack + "`"
	}
	if s.Node(data.GetNodeId()).GetFacts().GetMirrors().GetMissing() != "" {
		host := texts.ShellWord(s.Hostname(data.GetNodeId()))
		proposal += "; " + host + " lacks DRBD, which it and a second node need for this: `warrenctl machine add --mirror root@" + host + "`"
	}
	if c.voters() < 3 {
		proposal += " (a takeover needs three managers)"
	}
	return proposal
}

// takeoverRemedy returns how the tasks of a mirrored volume get room on the node with its second copy.
func (c *check) takeoverRemedy(m *warrenv1.Mirror) string {
	if n := c.standby(m); n.GetSpec().GetAvailability() > warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE {
		return fmt.Sprintf("activate the node with the second copy of volume %s: `warrenctl node activate %s`",
			m.GetVolumeName(), texts.ShellWord(n.GetFacts().GetHostname()))
	}
	return fmt.Sprintf("let its tasks run on %s, which has the second copy of volume %s, or move this copy: `warrenctl volume mirror %[2]s --node NODE`",
		texts.ShellWord(c.standby(m).GetFacts().GetHostname()), m.GetVolumeName())
}
