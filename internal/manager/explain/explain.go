package explain

import (
	"time"

	"github.com/cuemby/warren/internal/manager/condition"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// sources is the data on which an explanation is based.
type sources struct {
	condition.Judge
	events []*warrenv1.Event // the events that the manager remembers, oldest first
}

// Service explains why a service is not as desired, and lists what happened to it.
func Service(at state.Snapshot, service *warrenv1.Service, events []*warrenv1.Event, now time.Time) *warrenv1.ExplainResponse {
	s := sources{condition.New(at, now), events}
	return with(s.ExplainService(service), s.serviceHistory(service))
}

// Task explains why a task does not run, or why it is being stopped, and lists what happened to it.
func Task(at state.Snapshot, t *warrenv1.Task, events []*warrenv1.Event, now time.Time) *warrenv1.ExplainResponse {
	s := sources{condition.New(at, now), events}
	return with(s.ExplainTask(t), s.taskHistory(t))
}

// Node explains what is wrong with a node, and lists what happened to it.
func Node(at state.Snapshot, n *warrenv1.Node, events []*warrenv1.Event, now time.Time) *warrenv1.ExplainResponse {
	s := sources{condition.New(at, now), events}
	return with(s.ExplainNode(n), s.nodeHistory(n))
}

// Schedule explains why the last runs of a schedule have failed or did not start, and lists what
// happened to the schedule.
func Schedule(at state.Snapshot, schedule *warrenv1.Schedule, events []*warrenv1.Event, now time.Time) *warrenv1.ExplainResponse {
	s := sources{condition.New(at, now), events}
	return with(s.ExplainSchedule(schedule), s.scheduleHistory(schedule))
}

func with(res *warrenv1.ExplainResponse, history []*warrenv1.Happening) *warrenv1.ExplainResponse {
	res.Happenings = history
	return res
}
