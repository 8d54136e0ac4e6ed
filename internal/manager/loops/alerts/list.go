package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// List returns the problems that exist now and need a person, the worst first. It also works for a
// cluster without receivers.
func List(s state.Snapshot, now time.Time) (list []*warrenv1.Alert) {
	open := map[string]*warrenv1.Alert{}
	for _, alert := range s.Cluster().GetAlerts().GetAlerts() {
		if alert.GetSolvedAt() == nil {
			open[alert.GetKey()] = alert
		}
	}
	f := newFinder(s, now, memory{})
	for _, key := range slices.Compact(slices.Sorted(all(s))) {
		for _, p := range f.find(key).problems {
			if stored := open[p.GetKey()]; stored != nil || p.due(now) {
				list = append(list, p.describe(stored))
			}
		}
	}
	order := []warrenv1.ConditionState{condition.Degraded, condition.Failed, condition.Down}
	slices.SortStableFunc(list, func(a, b *warrenv1.Alert) int {
		return cmp.Or(slices.Index(order, b.GetState())-slices.Index(order, a.GetState()),
			cmp.Compare(b.GetAffectedCount(), a.GetAffectedCount()), cmp.Compare(a.GetObjectName(), b.GetObjectName()))
	})
	return list[:min(len(list), maxAlerts)]
}

// Count returns the number of current problems that a receiver gets messages about.
func Count(s state.Snapshot, receiver string, now time.Time) (n uint32) {
	for _, alert := range List(s, now) {
		if slices.Contains(receiversOf(s.Cluster().GetSpec().GetAlerts(), alert), receiver) {
			n++
		}
	}
	return n
}

// describe returns the problem as people see it. `stored` is its alert, or nil.
func (p *problem) describe(stored *warrenv1.Alert) *warrenv1.Alert {
	a := proto.CloneOf(p.Alert)
	a.Since, a.Pending, a.Incident = cmp.Or(stored.GetSince(), a.GetSince()), stored.GetPending(), stored.GetIncident()
	a.Remedy = oneLine(a.GetRemedy())
	a.Command = cmp.Or(a.GetCommand(), "warrenctl why "+texts.Enum(a.GetObject())+" "+a.GetObjectName())
	var down, degraded []string
	for _, o := range a.GetAffected() {
		if name := texts.Enum(o.GetObject()) + " " + o.GetName(); isOutage(o.GetState()) {
			down = append(down, name)
		} else {
			degraded = append(degraded, name)
		}
	}
	a.Problem += texts.WithPrefix("; down with it: ", strings.Join(down, ", ")) +
		texts.WithPrefix("; degraded with it: ", strings.Join(degraded, ", "))
	if more := int(a.GetAffectedCount()) - len(a.GetAffected()); more > 0 {
		a.Problem += fmt.Sprintf("; and %d more", more)
	}
	return a
}
