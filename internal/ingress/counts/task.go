package counts

import (
	"net/http"
	"net/netip"
	"time"
)

// The age of a task counts from the first request that this process sends to it. Failures before its
// first success are excused for a short time, because many programs listen before they are ready.
const (
	// startTime is the age until which such failures are excused.
	startTime = 500 * time.Millisecond
	// youngTime replaces startTime for the statuses 502 to 504, which usually mean "not ready". Until
	// this age, a task may also fail more requests than later, because its caches are cold.
	youngTime = 3 * time.Second
)

// Task counts the requests of one task.
type Task struct {
	service  *Service
	revision uint64
	history  *history

	// The service's lock guards these fields.
	first     time.Time // of the first request
	succeeded bool      // a request has not failed
}

// Attempt is a request on its way to a task.
type Attempt struct {
	task     *Task
	period   *period // nil outside rollouts
	began    time.Time
	age      time.Duration // of the task
	starting bool          // all requests of the task have failed so far
}

// Begin records that a request is sent to the task. The request counts only if End is called.
func (t *Task) Begin(now time.Time) Attempt {
	t.service.mu.Lock()
	defer t.service.mu.Unlock()
	if t.first.IsZero() {
		t.first = now
	}
	return Attempt{task: t, period: t.service.current, began: now, age: now.Sub(t.first), starting: !t.succeeded}
}

// End counts the request. It has failed if the status is 500 or higher.
func (a Attempt) End(status int, client netip.Addr) {
	t, p, failed := a.task, a.period, status >= http.StatusInternalServerError
	t.service.mu.Lock()
	defer t.service.mu.Unlock()
	t.succeeded = t.succeeded || !failed
	t.history.count(a.began, failed, client)
	delay := usualDelay
	switch {
	case p == nil:
		return
	case t.revision == p.compared.GetFrom():
		p.old.count(failed, client)
	case t.revision != p.compared.GetTo():
		return
	case failed && a.excuses(status):
		p.new.requests, p.new.failed, p.new.excused = p.new.requests+1, p.new.failed+1, p.new.excused+1
	default:
		p.new.count(failed, client)
		if failed {
			delay = failureDelay
		}
	}
	if t.revision == p.compared.GetTo() && a.age < youngTime {
		p.new.young++
	}
	t.service.announce(delay)
}

// EndInDoubt counts a request whose failure may be the fault of the network. It counts only for
// other revisions than the new one. If it did not count for them either, the new revision would look
// worse whenever both are slow.
func (a Attempt) EndInDoubt(status int, client netip.Addr) {
	if a.period == nil || a.task.revision != a.period.compared.GetTo() {
		a.End(status, client)
	}
}

// excuses reports whether the start of the task explains a failure.
func (a Attempt) excuses(status int) bool {
	notReady := status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout
	return a.starting && (a.age < startTime || a.age < youngTime && notReady)
}
