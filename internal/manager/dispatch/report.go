package dispatch

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxReportTasks limits the status changes in one proposal.
	maxReportTasks = 1000
	// maxConflicts limits how many times in a row the reports of a session may conflict with other
	// writes. Tasks have few other writers, so in practice there are only a few conflicts.
	maxConflicts = 16
	// maxText limits each text of a status, in bytes, because every manager keeps the status in
	// memory.
	maxText = 2 << 10
)

// reportQueue contains, for each task, the latest status that an agent has reported and that is not
// written yet. The queue needs no limit, because only tasks of the agent's node are added.
type reportQueue struct {
	pending map[string]*warrenv1.TaskStatus // by task
	writing bool                            // set while a goroutine writes the reports
}

// add queues a status, unless the queued status is newer.
func (q *reportQueue) add(task string, status *warrenv1.TaskStatus) {
	if q.pending == nil {
		q.pending = map[string]*warrenv1.TaskStatus{}
	}
	if before := q.pending[task]; before == nil || mayFollow(before, status) {
		q.pending[task] = status
	}
}

// requeue adds an older status again, unless a newer status has arrived.
func (q *reportQueue) requeue(task string, status *warrenv1.TaskStatus) {
	if now := q.pending[task]; now == nil || !mayFollow(status, now) {
		q.add(task, status)
	}
}

// mayFollow reports whether a reported status may replace the known status, which the state
// contains. It returns false if the reported status is older. To find the older status, mayFollow
// compares the numbers of the attempts, then the states of the task, and then the times. If the task
// has ended according to the known status, only its deletion may follow.
func mayFollow(known, observed *warrenv1.TaskStatus) bool {
	if lifecycle.Ended(known.GetState()) {
		return observed.GetDeleted() && !known.GetDeleted()
	}
	switch lifecycle.Compare(observed, known) {
	case 0:
		return !observed.GetSince().AsTime().Before(known.GetSince().AsTime())
	case 1:
		return true
	}
	return false
}

// reportable reports whether agents may report a status. Agents may not report the earlier states,
// which the scheduler sets, nor that a task is lost, which the liveness loop sets. But they report
// the deletion of lost tasks.
func reportable(s *warrenv1.TaskStatus) bool {
	return s.GetState() >= warrenv1.TaskState_TASK_STATE_PREPARING && (s.GetState() < warrenv1.TaskState_TASK_STATE_LOST || s.GetDeleted())
}

// decideStatus returns the transaction that applies a reported status, or nil if the status changes
// nothing.
func decideStatus(s state.Snapshot, node, task string, observed *warrenv1.TaskStatus, now time.Time) *state.Transaction {
	t := s.Task(task)
	if t.GetNodeId() != node || !assigned(t) || !mayFollow(t.GetStatus(), observed) || proto.Equal(t.GetStatus(), observed) {
		return nil
	}
	transaction := state.New(now)
	switch {
	case lifecycle.Ended(t.GetStatus().GetState()):
		state.Update(transaction, t, func(t *warrenv1.Task) { t.Status.Deleted = true })
	case observed.GetState() == warrenv1.TaskState_TASK_STATE_LOST:
		return nil
	default:
		state.Update(transaction, t, func(t *warrenv1.Task) { t.Status = refuseForeignAddress(s.Node(node), observed) })
	}
	return transaction
}

// refuseForeignAddress removes an address from the status if it is not in the node's subnet.
// Otherwise an agent could attract connections to the tasks of another node.
func refuseForeignAddress(node *warrenv1.Node, observed *warrenv1.TaskStatus) *warrenv1.TaskStatus {
	if observed.GetAddress() == "" {
		return observed
	}
	addr, err := netip.ParseAddr(observed.GetAddress())
	subnet, subnetErr := netip.ParsePrefix(node.GetNetwork().GetSubnet())
	if err == nil && subnetErr == nil && subnet.Contains(addr) {
		return observed
	}
	observed = proto.CloneOf(observed)
	observed.Address, observed.Serving = "", false
	return observed
}

// queueReport queues a status report and starts to write it. Reports that arrive during a write are
// written together afterwards.
func (l *leadership) queueReport(s *session, report *warrenv1.StatusReport) {
	snapshot := l.store.Snapshot()
	invalid := 0
	s.mu.Lock()
	for _, r := range report.GetTasks() {
		// A deleted task is not an error: the agent will receive the removal of the task.
		known := snapshot.Task(r.GetTaskId())
		if known != nil && known.GetNodeId() != s.node || !reportable(r.GetStatus()) {
			invalid++
		} else if known != nil {
			s.reports.add(r.GetTaskId(), clipTexts(r.GetStatus()))
		}
	}
	s.mu.Unlock()
	if invalid > 0 {
		l.logger.Warn("ignored reports of an agent about tasks that it may not report on", "node", s.node, "tasks", invalid)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.reports.writing && len(s.reports.pending) > 0 {
		s.reports.writing = true
		l.reportWriters.Go(func() { l.writeQueuedReports(s) })
	}
}

// writeQueuedReports writes the reports of a session until none are left. Reports that arrived
// before the session ended are written too.
func (l *leadership) writeQueuedReports(s *session) {
	for attempts := 0; ; {
		batch := s.takeReports()
		if batch == nil {
			return
		}
		conflicts, err := l.proposeReports(s, batch)
		if attempts++; conflicts == 0 {
			attempts = 0
		}
		if err == nil && attempts == maxConflicts {
			err = fmt.Errorf("%d reports conflicted with other writes %d times", conflicts, attempts)
		}
		if err != nil {
			// No retry is needed: the agent opens a new session and reports everything again.
			if l.ctx.Err() == nil {
				l.logger.Warn("failed to write status reports", "node", s.node, "error", err)
			}
			l.endSession(s, rpc.NewError(connect.CodeUnavailable, fmt.Errorf("write the status of the tasks: %w", err)), nodeUnknown(time.Now(), sessionBroken))
			return
		}
	}
}

// takeReports returns the reports to write next. If there are none, it returns nil and records that
// the writer has ended.
func (s *session) takeReports() map[string]*warrenv1.TaskStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := &s.reports
	if len(b.pending) == 0 {
		b.writing = false
		return nil
	}
	if len(b.pending) <= maxReportTasks {
		taken := b.pending
		b.pending = nil
		return taken
	}
	taken := make(map[string]*warrenv1.TaskStatus, maxReportTasks)
	for task, status := range b.pending {
		if len(taken) == maxReportTasks {
			break
		}
		taken[task] = status
		delete(b.pending, task)
	}
	return taken
}

// proposeReports proposes a batch and returns how many of its reports conflicted and were queued
// again.
func (l *leadership) proposeReports(s *session, batch map[string]*warrenv1.TaskStatus) (conflicts int, err error) {
	snapshot, now := l.store.Snapshot(), time.Now()
	var tasks []string
	var transactions []*state.Transaction
	for task, status := range batch {
		if transaction := decideStatus(snapshot, s.node, task, status, now); transaction != nil {
			tasks, transactions = append(tasks, task), append(transactions, transaction)
		}
	}
	if len(transactions) == 0 {
		return 0, nil
	}
	results, err := l.proposer.Propose(l.ctx, transactions...)
	if err != nil {
		return 0, err
	}
	for i, why := range results {
		switch {
		case why == nil, errors.Is(why, state.ErrNotFound):
		case errors.Is(why, state.ErrConflict):
			conflicts++
			s.mu.Lock()
			s.reports.requeue(tasks[i], batch[tasks[i]])
			s.mu.Unlock()
		default:
			l.logger.Error("status report refused", "node", s.node, "task", tasks[i], "error", why)
		}
	}
	return conflicts, nil
}

// clipTexts shortens texts that are longer than any text that Warren's agents send. It changes s.
func clipTexts(s *warrenv1.TaskStatus) *warrenv1.TaskStatus {
	s.Message, s.Error = texts.Head(s.GetMessage(), maxText), texts.Head(s.GetError(), maxText)
	s.ContainerId, s.ImageDigest = texts.Head(s.GetContainerId(), maxText), texts.Head(s.GetImageDigest(), maxText)
	if s.Exit != nil {
		s.Exit.LastOutput = texts.Tail(s.GetExit().GetLastOutput(), maxText)
	}
	// Remove a reason that is too long. Other code then derives the reason from the texts of the
	// status.
	if proto.Size(s.GetReason()) > maxText {
		s.Reason = nil
	}
	return s
}
