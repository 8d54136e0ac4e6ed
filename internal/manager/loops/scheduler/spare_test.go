package scheduler

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// An update of a service starts the new task first, so it needs room for one more task. A job must
// not take the last such room.
func TestJobLeavesRoomForServiceUpdate(t *testing.T) {
	job := func(cpus int64) []state.Object {
		o := statetest.Job("job", 9, reserving(cpus, 0))
		return append([]state.Object{o, statetest.Revision(o)}, pending("job", 1, 2, 3)...)
	}
	nodes := []state.Object{statetest.Node("n1", having(4e9, 8<<30)), statetest.Node("n2", having(4e9, 8<<30))}
	h := start(t, append(nodes, web(reserving(2e9, 0))...)...)
	h.put(statetest.Task("web-1", "web", 1, "n1"))
	h.put(job(2e9)...)
	// n1 has room for one more task, and n2 has room for two. The job must leave the room for one
	// of these three tasks free.
	h.wantWhere("job", "waiting 1, n1 1, n2 1")
	h.wantReason("job-3", "no node fits: 2 nodes: 1 lacks 2 cpus, 1 lacks 2 cpus (jobs leave the last free room for updates of services)")

	// The job still has a waiting task, but has left this room free. So the update can use the
	// room.
	updated := statetest.Replicated("web", 1, reserving(2e9, 0), func(s *warrenv1.Service) { s.Revision = 2 })
	next := statetest.Task("web-next", "web", 1, "", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING), statetest.Of(2))
	h.put(updated, statetest.Revision(updated), next)
	if h.at.Task("web-next").GetNodeId() == "" {
		t.Errorf("the update waits for the job: %s", h.at.Task("web-next").GetStatus().GetMessage())
	}
}

// A cluster may never have room for both a job and an update. The job must run nevertheless.
func TestJobRunsWithoutRoomForServiceUpdate(t *testing.T) {
	job := statetest.Job("job", 2, reserving(2e9, 0))
	h := start(t, append(web(reserving(2e9, 0)), statetest.Node("n1", having(4e9, 8<<30)), job, statetest.Revision(job))...)
	h.put(statetest.Task("web-1", "web", 1, "n1"))
	h.put(pending("job", 1, 2)...)
	h.wantWhere("job", "waiting 1, n1 1")
	h.edit("job-1", func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_COMPLETE })
	h.wantWhere("job", "n1 1")
}

// A global job has one task on each of two nodes, and each node has room for one more task. While
// the first task of the job runs, the other node has the last room for an update. So the second
// task waits until the first task has ended.
func TestGlobalJobRunsOnNodeWithLastRoom(t *testing.T) {
	job := statetest.GlobalJob("job", reserving(2e9, 0))
	h := start(t, append(web(reserving(2e9, 0)), statetest.Node("n1", having(4e9, 8<<30)), statetest.Node("n2", having(4e9, 8<<30)), job, statetest.Revision(job))...)
	h.put(statetest.Task("web-1", "web", 1, "n1"), statetest.Task("web-2", "web", 2, "n2"))
	waiting := statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)
	h.put(statetest.Task("job-1", "job", 0, "n1", waiting), statetest.Task("job-2", "job", 0, "n2", waiting))
	h.edit("job-1", func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_COMPLETE })
	if last := h.at.Task("job-2").GetStatus(); last.GetState() != warrenv1.TaskState_TASK_STATE_ASSIGNED {
		t.Errorf("the last task still waits: %s", last.GetMessage())
	}
}

// If a service updates its tasks by stopping the old one first, or reserves nothing, jobs may use
// all resources.
func TestJobUsesAllRoomWithoutServiceUpdates(t *testing.T) {
	stopFirst := func(s *warrenv1.Service) {
		s.Spec.Update = &warrenv1.UpdatePolicy{Order: warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST}
	}
	job := statetest.Job("job", 2, reserving(2e9, 0))
	h := start(t, append([]state.Object{statetest.Node("n1", having(4e9, 8<<30)), job, statetest.Revision(job)}, web(reserving(2e9, 0), stopFirst)...)...)
	h.put(statetest.Task("web-1", "web", 1, "n1"))
	h.put(pending("job", 1)...)
	h.wantWhere("job", "n1 1")
}
