package logstream

import (
	"context"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// watchState adds new tasks, resumes parked sources when their node has reconnected, and detects
// when the target is deleted. It reads the change feed even if the user does not read the output.
func (r *reader) watchState(ctx context.Context, feed *state.Feed) {
	for {
		batch, err := feed.Next(ctx)
		if err != nil {
			return
		}
		if batch.Reset {
			r.resync(ctx, batch.Snapshot)
		}
		for _, c := range batch.Changes {
			r.handleChange(ctx, batch.Snapshot, c)
		}
		r.update(batch.Snapshot)
	}
}

// update records whether more output can follow. It must be called after the tasks of the snapshot
// were added.
func (r *reader) update(s state.Snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.over = r.of.over(s)
	if r.over {
		r.wakeUp() // also if a node is down now
	}
}

// resync compares a complete snapshot with the reader's sources. It is needed when the whole state
// was replaced, because the change feed then lacks some changes.
func (r *reader) resync(ctx context.Context, s state.Snapshot) {
	if r.of.task != "" && s.Task(r.of.task) == nil || r.of.task == "" && s.Service(r.of.service) == nil {
		r.targetDeleted()
		return
	}
	switch {
	case r.of.task != "":
		r.addTask(ctx, s, s.Task(r.of.task))
	case r.of.access:
		for n := range s.Nodes() {
			r.addNode(ctx, n)
		}
	default:
		for t := range s.TasksByService(r.of.service) {
			r.addTask(ctx, s, t)
		}
	}
	for n := range s.Nodes() {
		r.resumeSources(ctx, n)
	}
}

func (r *reader) handleChange(ctx context.Context, s state.Snapshot, c state.Change) {
	switch after := c.After.(type) {
	case *warrenv1.Task:
		if r.of.includes(after) {
			r.addTask(ctx, s, after)
		}
	case *warrenv1.Node:
		if r.of.access {
			r.addNode(ctx, after)
		}
		r.resumeSources(ctx, after)
	case nil:
		switch before := c.Before.(type) {
		case *warrenv1.Node:
			r.removeParked(before.GetMeta().GetId()) // only access logs wait under the id of their node
		case *warrenv1.Task:
			r.removeParked(before.GetMeta().GetId())
			if r.of.task == before.GetMeta().GetId() {
				r.targetDeleted()
			}
		case *warrenv1.Service:
			if r.of.task == "" && r.of.service == before.GetMeta().GetId() {
				r.targetDeleted()
			}
		}
	}
}

// resumeSources resumes the parked sources of a node if the node is ready.
func (r *reader) resumeSources(ctx context.Context, n *warrenv1.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resumeSourcesLocked(ctx, n)
}

// resumeSourcesLocked is resumeSources for callers that hold r.mu.
func (r *reader) resumeSourcesLocked(ctx context.Context, n *warrenv1.Node) {
	if n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY {
		return
	}
	for id, s := range r.parked {
		if s.node == n.GetMeta().GetId() {
			delete(r.parked, id)
			r.start(ctx, s)
		}
	}
}

// removeParked removes a parked source whose task, or whose node for an access log, was deleted.
func (r *reader) removeParked(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.parked, key)
	r.wakeUp()
}

// targetDeleted records that the service or task was deleted.
func (r *reader) targetDeleted() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.deleted = true
	clear(r.parked)
	r.wakeUp()
}
