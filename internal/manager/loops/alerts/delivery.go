package alerts

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxError limits the length of a recorded error, in bytes.
const maxError = 500

// Batch is the content of one message to a receiver.
type Batch struct {
	// Alerts describe problems as they are now, and solved problems.
	Alerts []*warrenv1.Alert

	receiver string
	stored   []*warrenv1.Alert // for each of Alerts, how it is stored while the message is sent
}

// Prepare returns the next message to a receiver. It leaves out problems that do not exist any more.
// The transaction must be written before the message is sent: if the leader then fails, the next
// leader knows that the receiver may be waiting for the solution.
func Prepare(s state.Snapshot, t *state.Transaction, receiver string, now time.Time) Batch {
	b, f := Batch{receiver: receiver}, newFinder(s, now, memory{})
	after := proto.CloneOf(s.Cluster().GetAlerts())
	for _, stored := range clusterspec.Waiting(after, receiver) {
		described := stored
		if stored.GetSolvedAt() == nil {
			p := f.find(keyOf(stored)).get(stored.GetKey())
			if f.isOver(p, stored) {
				continue
			}
			described = p.describe(stored)
			stored.Problem = p.GetProblem() // the message about the solution repeats it
			// A receiver that is not pending has the stored remedy, and the loop must notice a change.
			done := func(r string) bool { return !slices.Contains(stored.GetPending(), r) }
			if !slices.ContainsFunc(receiversOf(s.Cluster().GetSpec().GetAlerts(), stored), done) {
				stored.Remedy = p.storedRemedy()
			}
			if isOutage(p.GetState()) {
				stored.State = p.GetState()
			}
			stored.Informed = append(without(stored.GetInformed(), receiver), receiver)
		}
		b.Alerts, b.stored = append(b.Alerts, described), append(b.stored, stored)
	}
	if !proto.Equal(after, s.Cluster().GetAlerts()) {
		state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { c.Alerts = proto.CloneOf(after) })
	}
	return b
}

// Record makes a transaction store the result of a message. The receiver has accepted the first
// `accepted` alerts.
func (b Batch) Record(s state.Snapshot, t *state.Transaction, accepted int, failure error, now time.Time) {
	state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) {
		if d := deliver(c, b.receiver, failure, now); failure != nil {
			d.FailingSince = cmp.Or(d.GetFailingSince(), d.GetAt())
			if accepted > 0 {
				d.AcceptedAt = d.GetAt()
			}
		}
		for _, alert := range c.GetAlerts().GetAlerts() {
			// If the problem was solved, has become worse, has happened again or has another remedy since,
			// another message follows.
			sent := slices.ContainsFunc(b.stored[:accepted], func(a *warrenv1.Alert) bool {
				worse := isOutage(alert.GetState()) && !isOutage(a.GetState())
				return a.GetKey() == alert.GetKey() && proto.Equal(a.GetSolvedAt(), alert.GetSolvedAt()) && !worse &&
					proto.Equal(a.GetHappenedAt(), alert.GetHappenedAt()) && a.GetRemedy() == alert.GetRemedy()
			})
			if sent {
				alert.Pending, alert.Informed = without(alert.GetPending(), b.receiver), without(alert.GetInformed(), b.receiver)
			}
		}
	})
}

// RecordTest makes a transaction store the result of a test message. A failed test does not make the
// receiver count as failing, because no further attempt would show that it works again.
func RecordTest(s state.Snapshot, t *state.Transaction, receiver string, failure error, now time.Time) {
	state.Update(t, s.Cluster(), func(c *warrenv1.Cluster) { deliver(c, receiver, failure, now) })
}

// deliver sets and returns the latest delivery to a receiver.
func deliver(c *warrenv1.Cluster, receiver string, failure error, now time.Time) *warrenv1.AlertDelivery {
	c.Alerts = cmp.Or(c.GetAlerts(), &warrenv1.AlertState{})
	d := clusterspec.Delivery(c.GetAlerts(), receiver)
	if d == nil {
		d = &warrenv1.AlertDelivery{Receiver: receiver}
		c.Alerts.Deliveries = append(c.Alerts.Deliveries, d)
	}
	d.At = timestamppb.New(now)
	if failure == nil {
		d.Error, d.FailingSince, d.AcceptedAt = "", nil, d.GetAt()
	} else {
		d.Error = texts.Shorten(oneLine(failure.Error()), maxError)
	}
	return d
}

// Forget removes what is known about an earlier receiver with this name. A new receiver then gets all
// problems, even if the control loop has not noticed that the earlier one was removed.
func Forget(alerts *warrenv1.AlertState, receiver string) {
	if alerts != nil {
		alerts.Receivers = without(alerts.GetReceivers(), receiver)
		alerts.Deliveries = slices.DeleteFunc(alerts.GetDeliveries(), func(d *warrenv1.AlertDelivery) bool { return d.GetReceiver() == receiver })
	}
}

// without removes a name from a list. It changes the list.
func without(names []string, name string) []string {
	return slices.DeleteFunc(names, func(n string) bool { return n == name })
}
