package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func cell(text string) output.Cell { return output.Cell{Text: text} }

func number[N uint32 | uint64](n N) output.Cell { return cell(strconv.FormatUint(uint64(n), 10)) }

func id(id string) output.Cell { return output.Cell{Text: id, Short: ShortID(id)} }

// Services returns the table of `service ls`.
func Services(entries []*warrenv1.ServiceEntry, now time.Time) *output.Table {
	routed := slices.ContainsFunc(entries, func(e *warrenv1.ServiceEntry) bool { return len(e.GetService().GetSpec().GetRoutes()) > 0 })
	t := &output.Table{Columns: []output.Column{
		{Title: "ID", Key: "ID"}, {Title: "NAME", Key: "Name"}, {Title: "MODE", Key: "Mode"},
		{Title: "REPLICAS", Key: "Replicas"}, {Title: "IMAGE", Key: "Image", Elastic: true}, {Title: "PORTS", Key: "Ports", Elastic: true},
		{Title: "ROUTES", Key: "Routes", Wide: !routed, Elastic: true}, {Title: "UPDATED", Key: "Updated"},
		{Title: "CREATED", Key: "Created", Wide: true}, {Title: "REVISION", Key: "Revision", Wide: true},
		{Title: "REASON", Key: "Reason", Wide: true, Elastic: true},
	}}
	for _, e := range entries {
		s, p := e.GetService(), e.GetProgress()
		replicas := cell(fmt.Sprintf("%d/%d", p.GetRunning(), p.GetDesired()) + standing(s, p))
		if specs.IsJob(s.GetSpec()) {
			replicas.Text = jobReplicas(s, p)
		}
		if replicas.Colour = conditionColour(e.GetCondition()); s.GetRemoving() {
			replicas = output.Cell{Text: replicas.Text + " (removing)", Colour: output.Faint}
		}
		ports := cell(Ports(s))
		if len(s.GetEndpoint().GetProblems()) > 0 {
			ports.Colour = output.Warning
		}
		t.Rows = append(t.Rows, output.Row{
			ID: s.GetMeta().GetId(), Name: s.GetSpec().GetName(), Object: e,
			Cells: []output.Cell{
				id(s.GetMeta().GetId()), cell(s.GetSpec().GetName()), cell(Mode(s.GetSpec())), replicas,
				cell(Image(s.GetSpec().GetTask().GetContainer().GetImage())), ports, routesOf(s.GetSpec()),
				cell(Ago(s.GetMeta().GetUpdatedAt(), now)),
				cell(Ago(s.GetMeta().GetCreatedAt(), now)), number(s.GetRevision()), cell(p.GetReason()),
			},
		})
	}
	return withConditions(t, entries)
}

// silent returns the number of tasks that run but receive no connections, without those that are
// unhealthy. For the tasks of a disconnected node, the last known state counts.
func silent(p *warrenv1.ServiceProgress) int {
	return int(p.GetRunning()) - int(p.GetServing()) - int(p.GetUnhealthy())
}

// standing returns the text that follows the number of replicas in `service ls`: how many tasks are
// unhealthy or do not serve, and the progress of a rollout.
func standing(s *warrenv1.Service, p *warrenv1.ServiceProgress) string {
	var said []string
	if n := p.GetUnhealthy(); n > 0 {
		said = append(said, fmt.Sprintf("%d unhealthy", n))
	}
	if n := silent(p); n > 0 {
		said = append(said, fmt.Sprintf("%d not serving", n))
	}
	if p.GetRunsToEnd() && p.GetConverged() {
		said = append(said, "completed")
	}
	switch s.GetRollout().GetState() {
	case warrenv1.RolloutState_ROLLOUT_STATE_RUNNING:
		said = append(said, fmt.Sprintf("%d updated", p.GetUpdated()))
	case warrenv1.RolloutState_ROLLOUT_STATE_PAUSED:
		said = append(said, fmt.Sprintf("%d updated, paused", p.GetUpdated()))
	case warrenv1.RolloutState_ROLLOUT_STATE_WAITING:
		said = append(said, "waits to be promoted")
	}
	if len(said) == 0 {
		return ""
	}
	return " (" + strings.Join(said, ", ") + ")"
}

// Tasks returns the table of `service ps`, `node ps` and `task ls`. Tasks are sorted by slot.
// Within a slot, tasks that have ended come last, and newer tasks come before older ones. All tasks
// of a slot except the first are indented.
func Tasks(entries []*warrenv1.TaskEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "ID", Key: "ID"}, {Title: "NAME", Key: "Name"}, {Title: "IMAGE", Key: "Image", Elastic: true},
		{Title: "NODE", Key: "Node"}, {Title: "DESIRED STATE", Key: "DesiredState"}, {Title: "CURRENT STATE", Key: "CurrentState"},
		{Title: "ERROR", Key: "Error", Elastic: true},
		{Title: "DIGEST", Key: "Digest", Wide: true}, {Title: "EXIT CODE", Key: "ExitCode", Wide: true},
		{Title: "RESTARTS", Key: "Restarts", Wide: true}, {Title: "PID", Key: "PID", Wide: true},
		{Title: "CONTAINER", Key: "Container", Wide: true}, {Title: "ADDRESS", Key: "Address", Wide: true},
		{Title: "SERVING", Key: "Serving", Wide: true}, {Title: "HEALTH", Key: "Health", Wide: true},
		{Title: "IPV6 ADDRESS", Key: "IPv6Address", Wide: true},
	}}
	entries = slices.Clone(entries)
	slices.SortStableFunc(entries, bySlotThenAge)
	for i, e := range entries {
		task, status := e.GetTask(), e.GetTask().GetStatus()
		name := cell(TaskName(task, e.GetNodeHostname()))
		if i > 0 && slotOf(entries[i-1]) == slotOf(e) {
			name.Short = ` \_ ` + name.Text
		}
		exit := ""
		if status.GetExit() != nil {
			exit = strconv.FormatUint(uint64(status.GetExit().GetCode()), 10)
		}
		pid := ""
		if status.GetPid() != 0 {
			pid = strconv.FormatUint(uint64(status.GetPid()), 10)
		}
		t.Rows = append(t.Rows, output.Row{
			ID: task.GetMeta().GetId(), Name: name.Text, Object: e,
			Cells: []output.Cell{
				id(task.GetMeta().GetId()), name, cell(Image(e.GetImage())), cell(e.GetNodeHostname()),
				cell(capital(Desired(lifecycle.Desired(task)))),
				stateCell(e, now),
				{Text: Problem(status), Colour: problemColour(status)},
				id(status.GetImageDigest()), cell(exit), number(restarts(status)), cell(pid), id(status.GetContainerId()),
				cell(status.GetAddress()), cell(serving(status)), cell(Health(status.GetHealth())), cell(e.GetIpv6Address()),
			},
		})
	}
	return t
}

// stateCell shows the state of a task. The last report of a node that is down says nothing about the
// present.
func stateCell(e *warrenv1.TaskEntry, now time.Time) output.Cell {
	if e.GetNodeDown() {
		return output.Cell{Text: "Unknown, its node is down", Colour: output.Bad}
	}
	return output.Cell{Text: taskState(e.GetTask(), now), Colour: healthColour(e.GetTask().GetStatus())}
}

// taskState is like CurrentState, but also says if a task is held until the task that it replaces has
// stopped.
func taskState(t *warrenv1.Task, now time.Time) string {
	s := t.GetStatus()
	switch {
	case !t.GetHeld() || !lifecycle.Wanted(t) || Ended(s.GetState()):
		return CurrentState(s, now)
	case s.GetPrepared():
		return "Prepared, starts after the old task"
	}
	return CurrentState(s, now) + ", starts after the old task"
}

// CurrentState describes the state of a task: Running 3 minutes ago, 2 restarts.
func CurrentState(s *warrenv1.TaskStatus, now time.Time) string {
	state := capital(State(s.GetState()))
	if h := Health(s.GetHealth()); h != "" && s.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING {
		state += " (" + h + ")"
	}
	if ago := Ago(s.GetSince(), now); ago != "" {
		state += " " + ago
	}
	if n := restarts(s); n > 0 && !Ended(s.GetState()) {
		state += ", " + count(int(n), "restart", "restarts")
	}
	return state
}

// problemColour returns the colour for a task's problem: faint if the problem is over.
func problemColour(s *warrenv1.TaskStatus) output.Colour {
	if Ended(s.GetState()) || s.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING && !unhealthy(s) {
		return output.Faint
	}
	return output.Bad
}

func restarts(s *warrenv1.TaskStatus) uint32 { return max(s.GetAttempt(), 1) - 1 }

type slot struct {
	service string
	number  uint32
	node    string // only for global services, whose slots are the nodes
}

func slotOf(e *warrenv1.TaskEntry) slot {
	s := slot{service: e.GetTask().GetServiceName(), number: e.GetTask().GetSlot()}
	if s.number == 0 {
		s.node = cmp.Or(e.GetNodeHostname(), e.GetTask().GetNodeId())
	}
	return s
}

func bySlotThenAge(a, b *warrenv1.TaskEntry) int {
	x, y := slotOf(a), slotOf(b)
	return cmp.Or(
		cmp.Compare(x.service, y.service),
		cmp.Compare(x.number, y.number),
		cmp.Compare(x.node, y.node),
		cmp.Compare(endedLast(a), endedLast(b)),
		b.GetTask().GetMeta().GetCreatedAt().AsTime().Compare(a.GetTask().GetMeta().GetCreatedAt().AsTime()),
	)
}

// endedLast sorts tasks that have ended after all other tasks. Sorting by age is not enough: if a
// drain is undone, the old task continues to run, and its replacement is newer but has ended.
func endedLast(e *warrenv1.TaskEntry) int {
	if Ended(e.GetTask().GetStatus().GetState()) {
		return 1
	}
	return 0
}

// Nodes returns the table of `node ls`. It shows the status of the manager with the same hostname,
// if there is one.
func Nodes(entries []*warrenv1.NodeEntry, managers []*warrenv1.Manager, now time.Time) *output.Table {
	managing := map[string]output.Cell{}
	for _, m := range managers {
		managing[m.GetHostname()] = output.Cell{Text: capital(ManagerStatus(m)), Colour: conditionColour(m.GetCondition())}
	}

	marked := slices.ContainsFunc(entries, func(e *warrenv1.NodeEntry) bool {
		return e.GetIngress() != warrenv1.IngressMark_INGRESS_MARK_UNSPECIFIED
	})
	t := &output.Table{Columns: []output.Column{
		{Title: "ID", Key: "ID"}, {Title: "HOSTNAME", Key: "Hostname"}, {Title: "STATUS", Key: "Status"},
		{Title: "AVAILABILITY", Key: "Availability"}, {Title: "MANAGER", Key: "ManagerStatus"}, {Title: "TASKS", Key: "Tasks"},
		{Title: "CPUS RESERVED", Key: "CPUs"}, {Title: "MEMORY RESERVED", Key: "Memory"}, {Title: "VERSION", Key: "Version"},
		{Title: "ADDRESS", Key: "Address", Wide: true}, {Title: "PLATFORM", Key: "Platform", Wide: true},
		{Title: "OS", Key: "OS", Wide: true}, {Title: "KERNEL", Key: "Kernel", Wide: true},
		{Title: "CONTAINERD", Key: "Containerd", Wide: true}, {Title: "SINCE", Key: "Since", Wide: true},
		{Title: "SUBNET", Key: "Subnet", Wide: true}, {Title: "OVERLAY", Key: "Overlay", Wide: true},
		{Title: "ROLE", Key: "Role", Wide: true}, {Title: "MESSAGE", Key: "Message", Wide: true},
		{Title: "INGRESS", Key: "Ingress", Wide: !marked},
	}}
	for _, e := range entries {
		n, f := e.GetNode(), e.GetNode().GetFacts()
		t.Rows = append(t.Rows, output.Row{
			ID: n.GetMeta().GetId(), Name: f.GetHostname(), Object: e,
			Cells: []output.Cell{
				id(n.GetMeta().GetId()), cell(f.GetHostname()),
				{Text: capital(NodeState(n.GetStatus().GetState())), Colour: conditionColour(e.GetCondition())},
				{Text: capital(Availability(n.GetSpec().GetAvailability())), Colour: availabilityColour(n.GetSpec().GetAvailability())},
				managing[f.GetHostname()], number(e.GetTasks()),
				cell(CPUs(e.GetReserved().GetNanoCpus()) + "/" + CPUs(f.GetResources().GetNanoCpus())),
				cell(Memory(e.GetReserved().GetMemoryBytes()) + "/" + Memory(f.GetResources().GetMemoryBytes())),
				cell(version.Display(f.GetAgentVersion())),
				cell(n.GetStatus().GetAddr()), cell(f.GetOs() + "/" + f.GetArch()), cell(f.GetOsName()), cell(f.GetKernel()),
				cell(f.GetContainerdVersion()), cell(Ago(n.GetStatus().GetSince(), now)),
				cell(n.GetNetwork().GetSubnet()), OverlayState(n), cell(capital(NodeRole(n))), cell(cmp.Or(n.GetStatus().GetMessage(), copyText(n.GetStatus().GetCopy()))), ingressCell(e),
			},
		})
	}
	return withConditions(t, entries)
}

// NodeRole returns the value of the constraint node.role for a node.
func NodeRole(n *warrenv1.Node) string {
	if n.GetManager() {
		return "manager"
	}
	return "worker"
}

// ingressCell shows whether a node answers web requests, and may have the private keys of routes.
func ingressCell(e *warrenv1.NodeEntry) output.Cell {
	runs := e.GetNode().GetFacts().GetIngressVersion() != ""
	switch {
	case runs && e.GetIngress() == warrenv1.IngressMark_INGRESS_MARK_REFUSED:
		return output.Cell{Text: "Not allowed", Colour: output.Bad}
	case runs:
		return cell("Yes")
	case e.GetIngress() == warrenv1.IngressMark_INGRESS_MARK_ALLOWED:
		return cell("Allowed")
	}
	return cell("")
}

// ingressText says the same in full.
func ingressText(e *warrenv1.NodeEntry) string {
	switch runs := version.Display(e.GetNode().GetFacts().GetIngressVersion()); {
	case runs == "" && e.GetIngress() == warrenv1.IngressMark_INGRESS_MARK_ALLOWED:
		return "the node may have the keys of routes, but warren-ingress does not run"
	case runs == "":
		return ""
	case e.GetIngress() == warrenv1.IngressMark_INGRESS_MARK_REFUSED:
		return "warren-ingress " + runs + ", without the keys of routes: `warrenctl node update --ingress " + e.GetNode().GetFacts().GetHostname() + "` allows them"
	default:
		return "warren-ingress " + runs + ", with the keys of all routes"
	}
}

// CopiedNodes returns a warning for each node whose machine was copied.
func CopiedNodes(entries []*warrenv1.NodeEntry) []string {
	var warnings []string
	for _, e := range entries {
		n := e.GetNode()
		if text := copyText(n.GetStatus().GetCopy()); text != "" {
			warnings = append(warnings, fmt.Sprintf("node %s %s: on the copy, run `warrenctl cluster leave --agent` and then `warrenctl cluster join`",
				nodeName(n.GetFacts().GetHostname(), n.GetMeta().GetId()), text))
		}
	}
	return warnings
}

// copyText describes a copy of a node's machine, or returns "" if there is none.
func copyText(c *warrenv1.NodeCopy) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("was copied, and its copy %s was refused", strings.TrimSpace(c.GetHostname()+" at "+c.GetAddr()))
}

func availabilityColour(a warrenv1.NodeAvailability) output.Colour {
	switch a {
	case warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE, warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		return output.Warning
	default:
		return 0
	}
}
