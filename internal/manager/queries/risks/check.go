package risks

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/scheduler"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	degraded    = warrenv1.RiskEffect_RISK_EFFECT_DEGRADED
	interrupted = warrenv1.RiskEffect_RISK_EFFECT_INTERRUPTED
	down        = warrenv1.RiskEffect_RISK_EFFECT_DOWN
)

// An answer lists at most maxPerMachine risks of a machine. In large clusters it lists fewer, so that it
// has about maxListed risks in total, but at least minPerMachine.
const (
	maxPerMachine = 50
	minPerMachine = 3
	maxListed     = 10000
)

// Cluster contains what a check reads.
type Cluster struct {
	Snapshot state.Snapshot
	// Managers are the managers as the leader sees them.
	Managers []*warrenv1.Manager
	// Images, which may be nil, iterates over the images that nodes have, with the ids of these nodes.
	Images iter.Seq2[string, *warrenv1.HeldImage]
}

// check contains what the checks of all machines share.
type check struct {
	Cluster
	now   time.Time
	trial *scheduler.Trial
	// serving is the number of serving tasks of each service, by its id.
	serving map[string]int
	// sole contains the node of each image that only one node has, by the image's digest. The map `pushed`
	// contains the digests of those of them that no registry has.
	sole   map[string]string
	pushed map[string]bool
	// protects contains the names of the services whose routes ask an auth service, by the name of that one.
	protects map[string][]string
	// candidates caches the results of candidatesOf.
	candidates map[string]candidates
	// scheduled caches the results of scheduleOf.
	scheduled map[string]string
	// ofNode contains the risks that do not depend on tasks, by the id of the node.
	ofNode map[string][]*warrenv1.Risk
}

// Check returns all risks of all machines. Select shortens the result for an answer.
func Check(cluster Cluster, now time.Time) *warrenv1.CheckClusterResponse {
	s := cluster.Snapshot
	c := &check{
		Cluster: cluster, now: now, trial: scheduler.NewTrial(s, now),
		serving: map[string]int{}, candidates: map[string]candidates{}, ofNode: map[string][]*warrenv1.Risk{},
	}
	for t := range s.Tasks() {
		if c.serves(t) {
			c.serving[t.GetServiceId()]++
		}
	}
	c.findImages()
	c.findAuthServices()
	res := &warrenv1.CheckClusterResponse{CheckedAt: timestamppb.New(now)}
	res.Notices = slices.Concat(c.servicesDown(), c.findEntrances(), c.mirrorNotices(), c.backupNotices())
	withNode := map[string]bool{}
	for n := range s.Nodes() {
		m := &warrenv1.MachineRisks{Hostname: cmp.Or(n.GetFacts().GetHostname(), n.GetMeta().GetId()), NodeId: n.GetMeta().GetId(), Down: slot.Silent(n)}
		manager := c.manager(placement.ManagerOn(s, n).GetMeta().GetId())
		if manager != nil && (!m.GetDown() || !manager.GetReachable()) { // otherwise only the agent has failed
			m.ManagerId, withNode[manager.GetId()] = manager.GetId(), true
		}
		res.Machines = append(res.Machines, m)
	}
	for _, m := range c.Managers {
		if !withNode[m.GetId()] {
			res.Machines = append(res.Machines, &warrenv1.MachineRisks{Hostname: cmp.Or(m.GetHostname(), m.GetId()), ManagerId: m.GetId(), Down: !m.GetReachable()})
		}
	}
	for _, m := range res.GetMachines() {
		if !m.GetDown() {
			c.checkMachine(m)
		}
	}
	slices.SortStableFunc(res.Machines, func(a, b *warrenv1.MachineRisks) int { return cmp.Compare(a.GetHostname(), b.GetHostname()) })
	return res
}

// manager returns the manager with an id, or nil.
func (c *check) manager(id string) *warrenv1.Manager {
	if i := slices.IndexFunc(c.Managers, func(m *warrenv1.Manager) bool { return m.GetId() == id }); i >= 0 {
		return c.Managers[i]
	}
	return nil
}

func (c *check) checkMachine(m *warrenv1.MachineRisks) {
	quorum := c.quorumRisk(m.GetManagerId())
	if quorum != nil {
		m.Risks = append(m.Risks, quorum)
	}
	if n := c.Snapshot.Node(m.GetNodeId()); n != nil {
		c.checkServices(m, n, quorum)
		m.Risks = slices.Concat(m.GetRisks(), c.volumeRisks(n), c.mirrorRisks(n, quorum), c.ofNode[m.GetNodeId()])
	}
	slices.SortStableFunc(m.Risks, func(a, b *warrenv1.Risk) int { return cmp.Compare(b.GetEffect(), a.GetEffect()) })
}

// quorumRisk returns nil if the other managers have a quorum without the one with this id.
func (c *check) quorumRisk(id string) *warrenv1.Risk {
	if !c.manager(id).GetVoter() {
		return nil
	}
	voters, left := 0, 0
	var broken *warrenv1.Manager
	for _, m := range c.Managers {
		switch {
		case !m.GetVoter():
			continue
		case !m.GetReachable() || m.GetDisk().GetState() == warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FAILING:
			broken = m
		case m.GetId() != id:
			left++
		}
		voters++
	}
	if left > voters/2 {
		return nil
	}
	r := &warrenv1.Risk{
		Cause: warrenv1.RiskCause_RISK_CAUSE_QUORUM, Effect: down,
		Object: warrenv1.EventObject_EVENT_OBJECT_CLUSTER, Name: c.Snapshot.Cluster().GetSpec().GetName(),
		Message: fmt.Sprintf("the managers lose their quorum (%d of %d left): nothing can be changed, and no task is replaced", left, voters),
	}
	switch {
	case voters == 1:
		r.Message = "the only manager is gone: nothing can be changed, and no task is replaced"
		r.Remedy = "add two managers: `warrenctl machine add --manager root@HOST1 root@HOST2`"
	case broken == nil:
		r.Remedy = "add a third manager: `warrenctl machine add --manager root@HOST`, or on a small machine `warrenctl machine add --witness root@HOST`"
	case broken.GetReachable():
		_, r.Remedy = condition.DescribeManagerDisk(broken.GetHostname(), broken.GetDisk())
	case left > (voters-1)/2: // the others suffice, as three of four do
		r.Remedy = fmt.Sprintf("start manager %s; if it is lost, remove it: `warrenctl manager rm %s`",
			texts.ShellWord(cmp.Or(broken.GetHostname(), broken.GetId())), broken.GetId())
	default:
		r.Remedy = fmt.Sprintf("start manager %s; if it is lost, replace it: `%s`",
			texts.ShellWord(cmp.Or(broken.GetHostname(), broken.GetId())), condition.ReplaceCommand(c.Snapshot.Member(broken.GetId())))
	}
	return r
}

// Select returns an answer with those machines of a check for which `wanted` reports true, and without the
// risks that have one of the causes in `ignore`. The answer shares the risks with the check.
func Select(all *warrenv1.CheckClusterResponse, wanted func(*warrenv1.MachineRisks) bool, ignore []warrenv1.RiskCause) *warrenv1.CheckClusterResponse {
	res := &warrenv1.CheckClusterResponse{CheckedAt: all.GetCheckedAt()}
	res.Notices = slices.DeleteFunc(slices.Clone(all.GetNotices()), func(notice string) bool {
		return notice == noAddressNotice && slices.Contains(ignore, warrenv1.RiskCause_RISK_CAUSE_ADDRESS)
	})
	machines := slices.DeleteFunc(slices.Clone(all.GetMachines()), func(m *warrenv1.MachineRisks) bool { return !wanted(m) })
	for _, m := range machines {
		selected := &warrenv1.MachineRisks{
			Hostname: m.GetHostname(), NodeId: m.GetNodeId(), ManagerId: m.GetManagerId(), Down: m.GetDown(), ReplacedTasks: m.GetReplacedTasks(),
		}
		for _, r := range m.GetRisks() {
			if slices.Contains(ignore, r.GetCause()) {
				continue
			}
			selected.Effect = max(selected.GetEffect(), r.GetEffect())
			if selected.RiskCount++; len(selected.GetRisks()) < min(maxPerMachine, max(minPerMachine, maxListed/len(machines))) {
				selected.Risks = append(selected.Risks, r)
			}
		}
		res.Machines = append(res.Machines, selected)
	}
	return res
}
