package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/ospackages"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nodes upgrades the nodes: first one alone, and then as many at the same time as services allow.
// After an error, it starts no more upgrades, and waits for those that have begun.
func (u *upgrade) nodes(ctx context.Context) error {
	limits := map[string]int{}
	for _, e := range u.services {
		limits[e.GetService().GetMeta().GetId()] = replaceable(e.GetService().GetSpec())
	}
	all, err := u.ListTasks(ctx, "", "", true)
	if err != nil {
		return err
	}
	tasks := map[string]map[string]int{} // by node and service
	for _, e := range all {
		node := e.GetTask().GetNodeId()
		if tasks[node] == nil {
			tasks[node] = map[string]int{}
		}
		tasks[node][e.GetTask().GetServiceId()]++
	}
	waiting := slices.DeleteFunc(slices.Clone(u.targets), func(t *machine) bool { return len(u.packagesOf(t, false)) == 0 })
	type result struct {
		*machine
		err error
	}
	ended := make(chan result)
	busy, running, parallel := map[string]int{}, 0, 1
	var failed error
	for {
		for i := 0; i < len(waiting) && running < parallel && failed == nil; {
			t := waiting[i]
			mine := tasks[t.node.GetMeta().GetId()]
			if !mayJoin(mine, busy, limits) {
				i++
				continue
			}
			for service, n := range mine {
				busy[service] += n
			}
			waiting = slices.Delete(waiting, i, i+1)
			running++
			go func() { ended <- result{t, u.upgradeNode(ctx, t)} }() // the loop receives all results
		}
		if running == 0 {
			return failed
		}
		r := <-ended
		running--
		for service, n := range tasks[r.node.GetMeta().GetId()] {
			busy[service] -= n
		}
		failed = errors.Join(failed, r.err)
		parallel = u.Parallel
	}
}

// upgradeNode upgrades a node, and waits until everything that ran on it before runs again.
func (u *upgrade) upgradeNode(ctx context.Context, t *machine) error {
	id := t.node.GetMeta().GetId()
	var before []*warrenv1.TaskEntry
	if t.node != nil {
		var err error
		if before, err = u.ListTasks(ctx, "", id, true); err != nil {
			return err
		}
	}
	if err := u.install(ctx, t, u.packagesOf(t, false)); err != nil {
		return err
	}
	if t.node != nil {
		if err := u.awaitNode(ctx, t, before); err != nil {
			return err
		}
	}
	u.board.Done(t.name, fmt.Sprintf("runs version %s, and %s", ospackages.DisplayVersion(u.version), texts.Plural(len(before), "task")))
	return nil
}

// awaitNode waits until a node is ready with the new version, and the tasks that ran on it before
// run again.
func (u *upgrade) awaitNode(ctx context.Context, t *machine, before []*warrenv1.TaskEntry) error {
	u.step(t, "waiting until everything works")
	id, stuck := t.node.GetMeta().GetId(), "" // a task that does not work
	err := u.await(ctx, t, healthTimeout, func(ctx context.Context) (string, error) {
		res, err := u.Nodes.GetNode(ctx, &warrenv1.GetNodeRequest{Ref: id})
		if err != nil {
			return "the managers do not answer", err
		}
		n := res.GetEntry().GetNode()
		if now := n.GetStatus().GetState(); now != warrenv1.NodeState_NODE_STATE_READY {
			return "the node is " + view.NodeState(now), nil
		}
		if v := n.GetFacts().GetAgentVersion(); v != ospackages.ProgramVersion(u.version) {
			return "its agent still runs version " + version.Display(v) + ": restart warren-agent there if it was not restarted", nil
		}
		t.node = n
		now, err := u.ListTasks(ctx, "", id, false)
		if err != nil {
			return "the managers do not answer", err
		}
		stuck = brokenTask(before, now)
		if stuck != "" {
			return "task " + stuck + " does not work as before", nil
		}
		return "", nil
	})
	if err != nil {
		u.explain(ctx, t, stuck)
	}
	return err
}

// brokenTask returns the id of a task that worked before the upgrade of its node, should still run,
// and does not work now. It returns an empty string if there is none.
func brokenTask(before, now []*warrenv1.TaskEntry) string {
	const running, complete = warrenv1.TaskState_TASK_STATE_RUNNING, warrenv1.TaskState_TASK_STATE_COMPLETE
	for _, b := range before {
		for _, n := range now {
			was, is := b.GetTask(), n.GetTask()
			if was.GetMeta().GetId() != is.GetMeta().GetId() || is.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING {
				continue
			}
			if was.GetStatus().GetState() != running || is.GetStatus().GetState() == complete {
				continue // for example a job, which can start and end during the upgrade
			}
			if is.GetStatus().GetState() != running || was.GetStatus().GetServing() && !is.GetStatus().GetServing() {
				return is.GetMeta().GetId()
			}
		}
	}
	return ""
}

// explain keeps what `why` prints about the task, or about the node if no task is given.
func (u *upgrade) explain(ctx context.Context, t *machine, task string) {
	ask := &warrenv1.ExplainRequest{Object: warrenv1.EventObject_EVENT_OBJECT_NODE, Ref: t.node.GetMeta().GetId()}
	if task != "" {
		ask = &warrenv1.ExplainRequest{Object: warrenv1.EventObject_EVENT_OBJECT_TASK, Ref: task}
	}
	if res, err := u.Explain.Explain(ctx, ask); err == nil { // the upgrade's own error is printed anyway
		u.mu.Lock()
		defer u.mu.Unlock()
		u.explanations = append(u.explanations, view.Explanation(u.Err, res, 0, u.Now()))
	}
}
