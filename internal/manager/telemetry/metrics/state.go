package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// stateCollector counts the objects in a snapshot of the cluster's state. All managers return the
// same values, except managers that lag behind.
type stateCollector struct{ Sources }

var (
	tasks          = desc("warren_tasks", "Tasks of the service by state, including ended tasks in the history.", "service", "state")
	tasksWanted    = desc("warren_tasks_wanted", "Tasks of the service that should run.", "service")
	tasksServing   = desc("warren_tasks_serving", "Tasks of the service that receive new connections.", "service")
	tasksUnhealthy = desc("warren_tasks_unhealthy", "Running tasks of the service whose health check fails.", "service")
	services       = desc("warren_services", "Services.")
	rollouts       = desc("warren_rollouts", "Services by the state of their last rollout, without services that had none.", "state")
	nodes          = desc("warren_nodes", "Nodes by state and availability.", "state", "availability")
	networks       = desc("warren_networks", "Networks.")
	addresses      = desc("warren_virtual_addresses", "Virtual addresses that are assigned to services.")
	published      = desc("warren_published_ports", "Ports that are published on every node.")
	problems       = desc("warren_services_without_endpoint", "Services that lack a virtual address or a published port.")
	subnets        = desc("warren_node_subnets", "Nodes that have a subnet of the overlay.")
	failures       = desc("warren_schedule_failures", "Runs of the schedule that have failed since its last success, up to 20.", "schedule")
	lastSuccess    = desc("warren_schedule_last_success_timestamp_seconds", "Time when a run of the schedule was last complete.", "schedule")
	lastBackup     = desc("warren_stack_last_backup_timestamp_seconds",
		"Time of the stack's last good backup, or 0. Only for stacks with a schedule for backups.", "stack")
)

// Describe implements prometheus.Collector.
func (*stateCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{tasks, tasksWanted, tasksServing, tasksUnhealthy, services, rollouts, nodes, networks, addresses, published, problems, subnets, failures, lastSuccess, conditions} {
		to <- d
	}
	to <- lastBackup
	to <- addressHolder
	to <- addressStandbys
	to <- mirrorCopies
	to <- mirrorWriter
	to <- mirrorSize
}

// taskCounts are the counts of one service's tasks.
type taskCounts struct {
	states                     map[warrenv1.TaskState]int
	wanted, serving, unhealthy int
}

// Collect implements prometheus.Collector.
func (c *stateCollector) Collect(to chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value int, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	snapshot := c.Snapshot()
	collectConditions(to, snapshot)
	collectAddresses(to, snapshot)
	collectMirrors(to, snapshot)

	counted := map[string]*taskCounts{}
	rolling := map[warrenv1.RolloutState]int{}
	var addressed, ports, lacking int
	for s := range snapshot.Services() {
		counted[s.GetMeta().GetId()] = &taskCounts{states: map[warrenv1.TaskState]int{}}
		if r := s.GetRollout().GetState(); r != warrenv1.RolloutState_ROLLOUT_STATE_UNSPECIFIED {
			rolling[r]++
		}
		if s.GetEndpoint().GetVip() != "" {
			addressed++
		}
		ports += len(s.GetEndpoint().GetPorts())
		if len(s.GetEndpoint().GetProblems()) > 0 {
			lacking++
		}
	}
	for t := range snapshot.Tasks() {
		of := counted[t.GetServiceId()]
		if of == nil {
			continue // the task's service was deleted, and the task will be deleted soon
		}
		of.states[t.GetStatus().GetState()]++
		if lifecycle.Wanted(t) {
			of.wanted++
		}
		if t.GetStatus().GetServing() {
			of.serving++
		}
		if t.GetStatus().GetHealth().GetState() == warrenv1.HealthState_HEALTH_STATE_UNHEALTHY {
			of.unhealthy++
		}
	}
	for s := range snapshot.Services() {
		if specs.JobEnded(s) { // a schedule can leave thousands of finished jobs
			continue
		}
		of, name := counted[s.GetMeta().GetId()], s.GetSpec().GetName()
		for state, n := range of.states {
			gauge(tasks, n, name, taskState(state))
		}
		gauge(tasksWanted, of.wanted, name)
		gauge(tasksServing, of.serving, name)
		gauge(tasksUnhealthy, of.unhealthy, name)
	}
	gauge(services, len(counted))
	for state, n := range rolling {
		gauge(rollouts, n, texts.Enum(state))
	}

	type nodeKind struct{ state, availability string }
	kinds, withSubnet := map[nodeKind]int{}, 0
	for n := range snapshot.Nodes() {
		kinds[nodeKind{
			texts.Enum(n.GetStatus().GetState()),
			texts.Enum(n.GetSpec().GetAvailability()),
		}]++
		if n.GetNetwork().GetSubnet() != "" {
			withSubnet++
		}
	}
	for kind, n := range kinds {
		gauge(nodes, n, kind.state, kind.availability)
	}
	known := 0
	for range snapshot.Networks() {
		known++
	}
	gauge(networks, known)
	gauge(addresses, addressed)
	gauge(published, ports)
	gauge(problems, lacking)
	gauge(subnets, withSubnet)
	for stack := range snapshot.Stacks() {
		if name := stack.GetMeta().GetId(); len(stackdata.Schedules(snapshot, name)) > 0 {
			at := stackdata.LastBackup(snapshot, name).GetAt()
			to <- prometheus.MustNewConstMetric(lastBackup, prometheus.GaugeValue, float64(at.GetSeconds()), name)
		}
	}
	for s := range snapshot.Schedules() {
		name, failed := s.GetMeta().GetId(), 0
		var success *warrenv1.ScheduleRun
		for _, run := range s.GetRuns() {
			switch run.GetState() {
			case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
				success, failed = run, 0
			case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED:
				failed++
			}
		}
		gauge(failures, failed, name)
		if success != nil {
			to <- prometheus.MustNewConstMetric(lastSuccess, prometheus.GaugeValue, float64(success.GetEndedAt().AsTime().Unix()), name)
		}
	}
}

func taskState(s warrenv1.TaskState) string { return texts.Enum(s) }
