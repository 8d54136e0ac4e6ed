package alerts

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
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
		if alert.GetSolvedAt() != nil {
			delete(f.remedies, alert.GetKey())
		}
		if alert.GetSolvedAt() == nil || len(alert.GetPending())+len(alert.GetPaused()) > 0 {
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
				alert.Remedy, alert.Affected, alert.AffectedCount = p.storedRemedy(), nil, 0
				dropMissingReceivers(all, alert)
				alert.Since, alert.Pending = cmp.Or(p.GetSince(), timestamppb.New(f.now)), receiversOf(all, alert)
				if f.Knows(&warrenv1.Alert{Incident: "any"}) { // an older leader would resolve `key` in PagerDuty
					alert.Incident = incident(cluster, alert.GetKey(), f.now)
				}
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

// incident returns the value of Alert.incident for a new alert. It includes the time, because a restored
// copy of a cluster has the same ids. It is a digest, because PagerDuty accepts only 255 characters.
func incident(cluster *warrenv1.Cluster, key string, now time.Time) string {
	sum := sha256.Sum256(fmt.Append(nil, cluster.GetMeta().GetId(), "/", key, "/", now.UnixNano()))
	return "warren-" + hex.EncodeToString(sum[:12])
}

// hasHeard reports whether a receiver of an alert may have a message saying that the problem exists, and
// none that it is solved.
func hasHeard(alert *warrenv1.Alert, receiver string) bool {
	if alert.GetSolvedAt() != nil {
		return slices.Contains(alert.GetPending(), receiver)
	}
	return !slices.Contains(alert.GetPending(), receiver) || slices.Contains(alert.GetInformed(), receiver)
}

// isOver reports whether an open alert has no problem any more. p is its problem, or nil. A service that
// only lacks a dependency keeps the alert that somebody has received, but gets no new one.
func (f finder) isOver(p *problem, alert *warrenv1.Alert) bool {
	heard := func(r string) bool { return hasHeard(alert, r) }
	return p == nil || p.secondary && len(alert.GetPaused()) == 0 &&
		!slices.ContainsFunc(receiversOf(f.Cluster().GetSpec().GetAlerts(), alert), heard)
}

// update changes an alert after a look at its object.
func (f *findings) update(alert *warrenv1.Alert) {
	receivers := receiversOf(f.Cluster().GetSpec().GetAlerts(), alert)
	told := slices.DeleteFunc(slices.Clone(receivers), func(r string) bool { return !hasHeard(alert, r) })
	switch p := f.get(alert.GetKey()); {
	case alert.GetSolvedAt() != nil:
		if p.due(f.now) { // the problem is back before everybody has heard that it was solved
			if len(told) == 0 {
				alert.Since = cmp.Or(p.GetSince(), timestamppb.New(f.now))
			}
			alert.SolvedAt, alert.AbsentSince, alert.State, alert.HappenedAt = nil, nil, p.GetState(), p.GetHappenedAt()
			alert.Informed, alert.Pending, alert.Removed = told, receivers, false
		}
	case f.isOver(p, alert):
		// A receiver that has not heard of the problem need not hear of its end. The exception is a
		// receiver that could not be reached: it hears what it has missed.
		f.end(alert, slices.DeleteFunc(receivers, func(r string) bool {
			return !slices.Contains(told, r) && clusterspec.Delivery(f.Cluster().GetAlerts(), r).GetFailingSince() == nil
		}))
	case alert.GetAbsentSince() != nil && p.planned && !p.due(f.now):
		// A short stop for a backup or an update is not the return of the problem.
	case alert.GetState() == condition.Degraded && isOutage(p.GetState()) && p.due(f.now),
		alert.GetHappenedAt() != nil && p.GetHappenedAt().AsTime().After(alert.GetHappenedAt().AsTime()):
		alert.AbsentSince, alert.State, alert.HappenedAt = nil, p.GetState(), p.GetHappenedAt()
		alert.Informed, alert.Pending = told, receivers
	case f.hasNewRemedy(p, alert):
		alert.AbsentSince, alert.Remedy = nil, p.GetRemedy()
		alert.Informed, alert.Pending = told, receivers
	default: // alerts of earlier versions have neither of these fields
		alert.AbsentSince, alert.State, alert.HappenedAt = nil, cmp.Or(alert.GetState(), p.GetState()), p.GetHappenedAt()
	}
}

// end changes an alert whose problem does not exist now. `told` are the receivers that get a message when
// the problem counts as solved.
func (f *findings) end(alert *warrenv1.Alert, told []string) {
	alert.AbsentSince = cmp.Or(alert.GetAbsentSince(), timestamppb.New(f.now))
	alert.Removed = wasRemoved(f.Snapshot, keyOf(alert))
	final := alert.GetRemoved() || alert.GetHappenedAt() != nil // a rollback does not come and go
	if final || len(told) == 0 || f.reached(alert.GetAbsentSince().AsTime().Add(settleTime)) {
		alert.SolvedAt, alert.Informed, alert.Pending = alert.GetAbsentSince(), nil, told
	}
}

// readdress removes the receivers that get no messages any more. It adds those that are not among the
// names in `known`, because they are new or were paused: all of them if the problem exists, and otherwise
// those that had heard of it before their pause.
func readdress(all []*warrenv1.AlertReceiver, known []string, alert *warrenv1.Alert) {
	if dropMissingReceivers(all, alert) {
		known = nil // the other receivers have not heard of the problem
	}
	var pending, informed, paused []string
	for _, r := range addressees(all, alert) {
		name, open := r.GetName(), alert.GetSolvedAt() == nil
		old := slices.Contains(known, name)
		heard := slices.Contains(alert.GetPaused(), name) || old && hasHeard(alert, name)
		switch {
		case r.GetPaused():
			if heard {
				paused = append(paused, name)
			}
		case slices.Contains(alert.GetPending(), name), slices.Contains(alert.GetPaused(), name), !old && open:
			pending = append(pending, name)
			if open && (heard || slices.Contains(alert.GetInformed(), name)) {
				informed = append(informed, name)
			}
		}
	}
	alert.Pending, alert.Informed, alert.Paused = pending, informed, paused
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

// addressees returns the receivers to which an alert belongs, also the paused ones. If none of the
// receivers exist that its service names, the alert belongs to all.
func addressees(all []*warrenv1.AlertReceiver, alert *warrenv1.Alert) []*warrenv1.AlertReceiver {
	named := func(r *warrenv1.AlertReceiver) bool { return slices.Contains(alert.GetReceivers(), r.GetName()) }
	some := slices.ContainsFunc(all, named)
	return slices.DeleteFunc(slices.Clone(all), func(r *warrenv1.AlertReceiver) bool {
		return some && !named(r) || !some && r.GetOnlyNamed()
	})
}

// receiversOf returns the names of the receivers that get messages about an alert now.
func receiversOf(all []*warrenv1.AlertReceiver, alert *warrenv1.Alert) (names []string) {
	for _, r := range addressees(all, alert) {
		if !r.GetPaused() {
			names = append(names, r.GetName())
		}
	}
	return names
}
