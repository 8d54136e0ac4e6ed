package alerts

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/clusterspec"
	"github.com/cuemby/warren/internal/manager/condition"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxAlerts limits the size of the cluster object. If there are more problems at once, people have
// been told already.
const maxAlerts = 1000

// settleTime is how long a problem must be absent until it counts as solved.
const settleTime = time.Minute

// decide compares the problems of the objects with the alerts about them. It also returns when to
// look at an object again.
func decide(f finder, keys []string) (*state.Transaction, map[string]time.Time) {
	cluster := f.Cluster()
	all, before := cluster.GetSpec().GetAlerts(), cluster.GetAlerts()
	found := map[string]*findings{}
	for _, key := range keys {
		found[key] = f.find(key)
	}
	after := &warrenv1.AlertState{}
	for _, r := range all {
		if d := clusterspec.Delivery(before, r.GetName()); d != nil {
			after.Deliveries = append(after.Deliveries, d)
		}
		if !r.GetPaused() {
			after.Receivers = append(after.Receivers, r.GetName())
		}
	}
	known := map[string]bool{}
	for _, alert := range before.GetAlerts() {
		known[alert.GetKey()] = true
		alert = proto.CloneOf(alert)
		readdress(all, before.GetReceivers(), alert)
		if of := found[keyOf(alert)]; of != nil {
			of.update(alert)
		}
		if alert.GetSolvedAt() == nil || len(alert.GetPending()) > 0 {
			after.Alerts = append(after.Alerts, alert)
		}
	}
	wakes := map[string]time.Time{}
	for _, key := range keys {
		if next := found[key].next; !next.IsZero() {
			wakes[key] = next
		}
		for _, p := range found[key].problems {
			if p.due(f.now) && !known[p.GetKey()] && len(after.GetAlerts()) < maxAlerts {
				// The remedy and the affected objects are determined when a message is sent.
				alert := proto.CloneOf(p.Alert)
				alert.Remedy, alert.Affected, alert.AffectedCount = "", nil, 0
				dropMissingReceivers(all, alert)
				alert.Since, alert.Pending = cmp.Or(p.GetSince(), timestamppb.New(f.now)), receiversOf(all, alert)
				after.Alerts = append(after.Alerts, alert)
			}
		}
	}
	if proto.Equal(before, after) || before == nil && proto.Size(after) == 0 {
		return nil, wakes
	}
	return write(cluster, after, f.now), wakes
}

func write(cluster *warrenv1.Cluster, after *warrenv1.AlertState, now time.Time) *state.Transaction {
	t := state.New(now)
	state.Update(t, cluster, func(c *warrenv1.Cluster) { c.Alerts = after })
	return t
}

// update changes an alert after a look at its object.
func (f *findings) update(alert *warrenv1.Alert) {
	receivers := receiversOf(f.Cluster().GetSpec().GetAlerts(), alert)
	told := slices.DeleteFunc(slices.Clone(receivers), func(r string) bool {
		return slices.Contains(alert.GetPending(), r) && !slices.Contains(alert.GetInformed(), r)
	})
	switch p := f.get(alert.GetKey()); {
	case alert.GetSolvedAt() != nil:
		if p.due(f.now) { // the problem is back before everybody has heard that it was solved
			alert.SolvedAt, alert.AbsentSince, alert.State = nil, nil, p.GetState()
			alert.Informed, alert.Pending = alert.GetPending(), receivers
		}
	case p == nil:
		// A receiver that has not heard of the problem need not hear of its end. The exception is a
		// receiver that could not be reached: it hears what it has missed.
		f.end(alert, slices.DeleteFunc(receivers, func(r string) bool {
			return !slices.Contains(told, r) && clusterspec.Delivery(f.Cluster().GetAlerts(), r).GetFailingSince() == nil
		}))
	case alert.GetState() == condition.Degraded && isOutage(p.GetState()) && p.due(f.now):
		alert.AbsentSince, alert.State, alert.Informed, alert.Pending = nil, p.GetState(), told, receivers
	default: // alerts of earlier versions have no state
		alert.AbsentSince, alert.State = nil, cmp.Or(alert.GetState(), p.GetState())
	}
}

// end changes an alert whose problem does not exist now. `told` are the receivers that get a message when
// the problem counts as solved.
func (f *findings) end(alert *warrenv1.Alert, told []string) {
	alert.AbsentSince = cmp.Or(alert.GetAbsentSince(), timestamppb.New(f.now))
	alert.Removed = wasRemoved(f.Snapshot, keyOf(alert))
	if alert.GetRemoved() || len(told) == 0 || f.reached(alert.GetAbsentSince().AsTime().Add(settleTime)) {
		alert.SolvedAt, alert.Informed, alert.Pending = alert.GetAbsentSince(), nil, told
	}
}

// readdress removes the receivers that get no messages any more. It adds those that are not among
// the names in `known`, because they are new or were paused, if the problem exists.
func readdress(all []*warrenv1.AlertReceiver, known []string, alert *warrenv1.Alert) {
	if dropMissingReceivers(all, alert) {
		known = nil // the other receivers have not heard of the problem
	}
	alert.Pending = slices.DeleteFunc(receiversOf(all, alert), func(r string) bool {
		return !slices.Contains(alert.GetPending(), r) && (slices.Contains(known, r) || alert.GetSolvedAt() != nil)
	})
	alert.Informed = slices.DeleteFunc(alert.GetInformed(), func(r string) bool { return !slices.Contains(alert.GetPending(), r) })
}

// dropMissingReceivers removes the receivers that an alert names if none of them exists, and reports
// whether it did so. The alert then belongs to all receivers.
func dropMissingReceivers(all []*warrenv1.AlertReceiver, alert *warrenv1.Alert) bool {
	named := func(r *warrenv1.AlertReceiver) bool { return slices.Contains(alert.GetReceivers(), r.GetName()) }
	if len(alert.GetReceivers()) == 0 || slices.ContainsFunc(all, named) {
		return false
	}
	alert.Receivers = nil
	return true
}

// receiversOf returns the names of the receivers that get messages about an alert. If none of the
// receivers exist that its service names, the alert belongs to all.
func receiversOf(all []*warrenv1.AlertReceiver, alert *warrenv1.Alert) (names []string) {
	named := func(r *warrenv1.AlertReceiver) bool { return slices.Contains(alert.GetReceivers(), r.GetName()) }
	some := slices.ContainsFunc(all, named)
	for _, r := range all {
		if !r.GetPaused() && (some && named(r) || !some && !r.GetOnlyNamed()) {
			names = append(names, r.GetName())
		}
	}
	return names
}
