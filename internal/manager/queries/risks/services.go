package risks

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// loss is what a service loses with a node.
type loss struct {
	service *warrenv1.Service
	// tasks are its tasks on the node that are desired to run, and `serving` is how many of them serve.
	tasks   []*warrenv1.Task
	serving int
	// replaced is the number of tasks that run again on other nodes. `missing` is the number of tasks that
	// do not, and `why` explains the first of these.
	replaced, missing int
	why               *warrenv1.Risk
}

// fail records that a task is not replaced.
func (l *loss) fail(cause warrenv1.RiskCause, message, remedy string) {
	l.missing++
	l.why = cmp.Or(l.why, &warrenv1.Risk{Cause: cause, Message: message, Remedy: remedy})
}

func (c *check) serves(t *warrenv1.Task) bool {
	return lifecycle.Wanted(t) && slot.Serving(t) && !slot.Silent(c.Snapshot.Node(t.GetNodeId()))
}

// servicesDown returns a notice that names the services without a serving task, or nil. No failure of a machine
// is a risk for them, so the check would otherwise seem to find them safe.
func (c *check) servicesDown() []string {
	var names []string
	for service := range c.Snapshot.Services() {
		spec := service.GetSpec()
		wanted := (specs.IsGlobal(spec) || specs.Replicas(spec) > 0) && !specs.IsJob(spec) && !service.GetRemoving() &&
			!stackcopy.Contains(c.Snapshot, spec)
		if wanted && c.serving[service.GetMeta().GetId()] == 0 && !progress.RunsToEnd(c.Snapshot, service) {
			names = append(names, spec.GetName())
		}
	}
	if names == nil {
		return nil
	}
	return []string{"the check leaves out services that are down already: " + listNames(names) + "; see `warrenctl why " + slices.Min(names) + "`"}
}

// listNames returns the first names in alphabetical order, and the number of the others.
func listNames(names []string) string {
	const named = 10
	list := strings.Join(slices.Sorted(slices.Values(names))[:min(len(names), named)], ", ")
	if len(names) > named {
		list += fmt.Sprintf(" and %d more", len(names)-named)
	}
	return list
}

// checkServices adds the risks of the services that have tasks on a node. `quorum` is nil if the managers
// keep their quorum without the node's machine.
func (c *check) checkServices(m *warrenv1.MachineRisks, n *warrenv1.Node, quorum *warrenv1.Risk) {
	losses := c.lossesOn(n)
	c.replace(n, losses)
	slices.SortFunc(losses, func(a, b *loss) int { return cmp.Compare(a.service.GetSpec().GetName(), b.service.GetSpec().GetName()) })
	for _, l := range losses {
		if quorum == nil {
			m.ReplacedTasks += uint32(l.replaced)
		}
		if l.serving > 0 { // otherwise its clients notice nothing
			m.Risks = append(m.Risks, c.serviceRisks(l, n, quorum)...)
		}
	}
}

// lossesOn returns the services with tasks on a node, in the order in which the replicas loop replaces the
// tasks.
func (c *check) lossesOn(n *warrenv1.Node) (losses []*loss) {
	byService := map[string]*loss{}
	for t := range c.Snapshot.TasksByNode(n.GetMeta().GetId()) {
		service := c.Snapshot.Service(t.GetServiceId())
		if !lifecycle.Wanted(t) || slot.Unassigned(t) || service == nil || service.GetRemoving() || specs.IsJob(service.GetSpec()) ||
			stackcopy.Contains(c.Snapshot, service.GetSpec()) {
			continue
		}
		l := byService[t.GetServiceId()]
		if l == nil {
			l = &loss{service: service}
			byService[t.GetServiceId()], losses = l, append(losses, l)
		}
		if l.tasks = append(l.tasks, t); c.serves(t) {
			l.serving++
		}
	}
	return losses
}

// replace finds out which tasks of a lost node run again on other nodes. It leaves the trial as it was.
func (c *check) replace(n *warrenv1.Node, losses []*loss) {
	if len(losses) == 0 {
		return
	}
	undo := []func(){c.trial.LoseNode(n)}
	var lost []*loss
	for _, l := range losses {
		switch {
		case specs.IsGlobal(l.service.GetSpec()):
		case c.explainNoTakeover(l):
		case c.waitsForNode(l.service, l.tasks):
			c.explainWait(l, n)
		default:
			lost = append(lost, l)
			for _, t := range l.tasks {
				c.trial.Retire(t)
				c.trial.Remove(t)
				undo = append(undo, func() { c.trial.Restore(t) })
			}
		}
	}
	for _, l := range lost {
		for _, t := range c.lastInSlots(l.tasks) {
			to, why := c.trial.Place(l.service, t.GetRevision(), slot.KeyOf(t))
			if to == "" {
				c.explainUnplaced(l, t, why)
				continue
			}
			undo = append(undo, func() { c.trial.Undo(l.service, t.GetRevision(), slot.KeyOf(t), to) })
			if image := c.lostImage(t); image != "" {
				l.fail(warrenv1.RiskCause_RISK_CAUSE_IMAGE, "no other node has "+image, imageRemedy)
			} else {
				l.replaced++
			}
		}
	}
	for _, f := range slices.Backward(undo) {
		f()
	}
}

// lastInSlots returns one of the given tasks of a node for each slot that has no live task on another node,
// ordered by slot.
func (c *check) lastInSlots(tasks []*warrenv1.Task) []*warrenv1.Task {
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t *warrenv1.Task) bool {
		for other := range c.Snapshot.TasksBySlot(t.GetServiceId(), t.GetSlot()) {
			if lifecycle.Wanted(other) && !slot.Unassigned(other) && other.GetNodeId() != t.GetNodeId() {
				return true
			}
		}
		return false
	})
	slices.SortStableFunc(tasks, func(a, b *warrenv1.Task) int { return cmp.Compare(a.GetSlot(), b.GetSlot()) })
	return slices.CompactFunc(tasks, func(a, b *warrenv1.Task) bool { return a.GetSlot() == b.GetSlot() })
}

// explainUnplaced records that the scheduler finds no node for the replacement of t, for the reason `why`.
func (c *check) explainUnplaced(l *loss, t *warrenv1.Task, why string) {
	n := c.Snapshot.Node(t.GetNodeId())
	for _, member := range c.groupOf(l.service) {
		live := slot.At(c.Snapshot, member.GetMeta().GetId(), slot.KeyOf(t)).Live
		if member == l.service || len(live) == 0 {
			continue
		}
		waiting := &loss{service: member, tasks: live[:1]}
		if !c.explainNoTakeover(waiting) && c.waitsForNode(member, live[:1]) {
			c.explainWait(waiting, n)
		}
		if waiting.why != nil {
			l.fail(waiting.why.GetCause(), "it runs together with service "+member.GetSpec().GetName()+", which waits for this machine", waiting.why.GetRemedy())
			return
		}
	}
	if mirrors := c.mirrorsOf(l.tasks); len(mirrors) > 0 {
		l.fail(warrenv1.RiskCause_RISK_CAUSE_ROOM, why, c.takeoverRemedy(mirrors[0]))
		return
	}
	l.fail(warrenv1.RiskCause_RISK_CAUSE_ROOM, why, c.roomRemedy(l.service, n))
}

// groupOf returns a service and those whose tasks run together with its tasks. The first one chooses the
// nodes.
func (c *check) groupOf(service *warrenv1.Service) []*warrenv1.Service {
	if g := together.Of(c.Snapshot, service); g != nil {
		return g.Members
	}
	return []*warrenv1.Service{service}
}

// explainWait records that the tasks of a service wait for their node.
func (c *check) explainWait(l *loss, n *warrenv1.Node) {
	spec := l.service.GetSpec()
	for _, t := range c.lastInSlots(l.tasks) {
		if data := c.dataOf(t); data != nil {
			l.fail(warrenv1.RiskCause_RISK_CAUSE_VOLUME, "its data is in volume "+data.GetVolumeName()+" on this machine", c.volumeRemedy(data, n))
			continue
		}
		limit := ""
		if wait := spec.GetNodeLoss().GetWait().AsDuration(); wait > 0 {
			limit = " for up to " + times.FormatDuration(wait)
		}
		l.fail(warrenv1.RiskCause_RISK_CAUSE_WAIT, "it is configured to wait for its node"+limit,
			"if its tasks may start on other nodes while this one is cut off: `warrenctl service update "+spec.GetName()+" --on-node-loss replace`")
	}
}

// serviceRisks returns what the loss of serving tasks means for a service.
func (c *check) serviceRisks(l *loss, n *warrenv1.Node, quorum *warrenv1.Risk) (risks []*warrenv1.Risk) {
	spec := l.service.GetSpec()
	name, left := spec.GetName(), c.serving[l.service.GetMeta().GetId()]-l.serving
	add := func(cause warrenv1.RiskCause, effect warrenv1.RiskEffect, message, remedy string) *warrenv1.Risk {
		r := &warrenv1.Risk{
			Cause: cause, Effect: effect, Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Name: name,
			Message: "service " + name + " " + message, Remedy: remedy,
		}
		if sites := c.protects[name]; effect != degraded && len(sites) > 0 {
			r.Message += "; without it, the routes of " + strings.Join(sites, ", ") + " refuse all requests"
		}
		risks = append(risks, r)
		return r
	}
	switch {
	case left > 0:
	case specs.IsGlobal(spec):
		add(warrenv1.RiskCause_RISK_CAUSE_ROOM, down, "is down: it is global, and serves on no other node", c.roomRemedy(l.service, n))
	case l.replaced == 0 && l.missing > 0:
		add(l.why.GetCause(), down, "is down: "+l.why.GetMessage(), l.why.GetRemedy()).MissingTasks = uint32(l.missing)
		return risks
	case quorum != nil:
		r := add(quorum.GetCause(), down, "is down: it serves only on this machine, and nothing replaces its tasks without a quorum", quorum.GetRemedy())
		r.MissingTasks = uint32(l.missing + l.replaced)
		return risks
	default:
		cause, message, remedy := c.explainInterruption(l)
		// The scheduler does not know which paths a node has.
		if at := slices.IndexFunc(spec.GetTask().GetContainer().GetMounts(), specs.IsFolderOfNode); at >= 0 {
			message += ", and the service is down if the other nodes lack " + spec.GetTask().GetContainer().GetMounts()[at].GetSource()
		}
		add(cause, interrupted, "is interrupted: "+message, remedy)
	}
	if l.missing > 0 {
		message := fmt.Sprintf("loses %d of %s: %s", l.missing, texts.Plural(specs.Replicas(spec), "task"), l.why.GetMessage())
		add(l.why.GetCause(), degraded, message, l.why.GetRemedy()).MissingTasks = uint32(l.missing)
	}
	if l.replaced == 0 {
		return risks
	}
	if data := c.dataOf(l.tasks[0]); data != nil {
		add(warrenv1.RiskCause_RISK_CAUSE_VOLUME, degraded, "starts on another node without its data in volume "+data.GetVolumeName(), c.volumeRemedy(data, n))
	} else if folder := writtenFolder(spec.GetTask()); folder != "" {
		add(warrenv1.RiskCause_RISK_CAUSE_VOLUME, degraded, "starts on another node without what it has written to "+folder,
			cmp.Or(c.stackRemedy(spec, path.Clean(folder), n.GetFacts().GetHostname()),
				"keep this data in a volume with backups, unless all nodes mount this folder from a file server"))
	}
	return risks
}

// explainInterruption returns why no task of a service serves until the replacements have started.
func (c *check) explainInterruption(l *loss) (cause warrenv1.RiskCause, message, remedy string) {
	spec := l.service.GetSpec()
	name, replicas := spec.GetName(), int(specs.Replicas(spec))
	if mirrors := c.mirrorsOf(l.tasks); len(mirrors) > 0 {
		return warrenv1.RiskCause_RISK_CAUSE_SINGLE,
			"it starts again on " + c.standby(mirrors[0]).GetFacts().GetHostname() + ", which takes over its mirrored volume " + mirrors[0].GetVolumeName(),
			"nothing, if a restart as after a power cut is acceptable; `--ignore single` leaves this out"
	}
	// A second task would have other data, and a move would leave the data behind.
	hasData := c.dataOf(l.tasks[0]) != nil || writtenFolder(spec.GetTask()) != "" || slices.ContainsFunc(l.tasks, func(t *warrenv1.Task) bool {
		return !t.GetStatus().GetNoImageVolumes()
	})
	switch {
	case replicas == 1:
		var scaled []string
		for _, member := range c.groupOf(l.service) {
			if specs.Replicas(member.GetSpec()) == 1 {
				scaled = append(scaled, member.GetSpec().GetName()+"=2")
			}
		}
		remedy = "if two tasks of the program can run at the same time: `warrenctl service scale " + strings.Join(scaled, " ") + "`"
		if spec.GetLabels()[specs.StackLabel] != "" {
			remedy += ", and set deploy.replicas in its Compose file"
		}
		cause, message = warrenv1.RiskCause_RISK_CAUSE_SINGLE, "its only task must start on another node"
	case l.serving < replicas:
		return warrenv1.RiskCause_RISK_CAUSE_REPLICAS, "its tasks on other nodes do not serve", "see `warrenctl why " + name + "`"
	default:
		cause, message = warrenv1.RiskCause_RISK_CAUSE_REPLICAS, fmt.Sprintf("all %d replicas are on this machine", replicas)
		remedy = "spread them: `warrenctl service rebalance " + c.groupOf(l.service)[0].GetSpec().GetName() + "`"
		if rolloutpolicy.Underway(l.service.GetRollout()) {
			remedy = "when its update is complete, " + remedy
		}
	}
	if hasData {
		remedy += "; but first make sure that its tasks keep no data on their node"
	}
	return cause, message, remedy
}

// candidates describes the nodes that the placement of a service allows.
type candidates struct {
	open   int    // how many of them accept tasks
	closed string // the hostname of one that is ready, but drained or paused
}

func (c *check) candidatesOf(service *warrenv1.Service) candidates {
	found, known := c.candidates[service.GetMeta().GetId()]
	if known {
		return found
	}
	if rules, err := placement.Compile(service.GetSpec().GetPlacement()); err == nil {
		for n := range c.Snapshot.Nodes() {
			switch {
			case !rules.Admits(n):
			case placement.Open(n):
				found.open++
			case n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY:
				found.closed = n.GetFacts().GetHostname()
			}
		}
	}
	c.candidates[service.GetMeta().GetId()] = found
	return found
}

// roomRemedy returns how a service gets room for the tasks that it has on the node n.
func (c *check) roomRemedy(service *warrenv1.Service, n *warrenv1.Node) string {
	found, spec := c.candidatesOf(service), service.GetSpec()
	constraints := spec.GetPlacement().GetConstraints()
	switch {
	case found.closed != "" && found.closed != n.GetFacts().GetHostname():
		return "when node " + found.closed + " may run tasks again: `warrenctl node activate " + texts.ShellWord(found.closed) + "`"
	case len(constraints) > 0 && found.open <= 1:
		return "let another node meet its constraints, or remove those that it does not need: `warrenctl service update " +
			spec.GetName() + " --constraint-rm " + texts.ShellWord(constraints[0]) + "`"
	case len(constraints) > 0:
		return "add a machine that meets its constraints: `warrenctl machine add root@HOST`"
	}
	return "add a machine: `warrenctl machine add root@HOST`"
}
