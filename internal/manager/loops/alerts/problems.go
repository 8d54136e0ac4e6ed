package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxCause limits how much of a program's text an alert contains, in bytes.
const maxCause = 300

// problem is something that is wrong now. It keeps an alert with its key open.
type problem struct {
	*warrenv1.Alert
	// from is the time from which the problem also opens a new alert. Zero means never.
	from time.Time
	// planned and secondary are as in condition.Problem.
	planned, secondary bool
	// repeatable is set if the alert is repeated when the remedy changes.
	repeatable bool
}

func (p *problem) due(now time.Time) bool { return p != nil && !p.from.IsZero() && !now.Before(p.from) }

// with copies a condition into the problem.
func (p *problem) with(c *warrenv1.Condition) {
	p.State, p.Remedy, p.Since = c.GetState(), c.GetRemedy(), c.GetSince()
	p.Affected, p.AffectedCount = c.GetAffected(), c.GetAffectedCount()
}

// finder finds the problems in one snapshot.
type finder struct {
	condition.Judge
	now time.Time
	memory
}

func newFinder(s state.Snapshot, now time.Time, m memory) finder {
	return finder{condition.New(s, now), now, m}
}

// findings are the problems of one object.
type findings struct {
	finder
	about    *warrenv1.Alert // the fields that all problems share; the key is that of the object
	problems []*problem
	watched  map[sighting]time.Time // the next value of the object's entry in memory.seen
	next     time.Time              // when to look at the object again, even if nothing changes
}

// find returns the problems of one object. The key has the form KIND/ID. An object that does not exist
// any more has no problems.
func (f finder) find(key string) *findings {
	kind, id, _ := strings.Cut(key, "/")
	found := &findings{finder: f, about: &warrenv1.Alert{
		Key: key, Object: warrenv1.EventObject_EVENT_OBJECT_CLUSTER,
		ObjectId: f.Cluster().GetMeta().GetId(), ObjectName: f.Cluster().GetSpec().GetName(),
	}}
	switch {
	case wasRemoved(f.Snapshot, key):
		delete(f.working, key)
	case kind == serviceKey:
		found.service(f.Service(id))
	case kind == nodeKey:
		found.node(f.Node(id))
	case kind == scheduleKey:
		found.schedule(f.Schedule(id))
	case kind == addressKey:
		found.address(f.Address(id))
	case kind == volumeKey:
		found.volume(f.Volume(id))
	case kind == stackKey:
		found.stack(f.Stack(id))
	case kind == managersKey:
		found.managers()
	case kind == clusterKey:
		found.receivers()
	}
	for _, p := range found.problems {
		found.wake(p.from)
	}
	if delete(f.seen, key); len(found.watched) > 0 {
		f.seen[key] = found.watched
	}
	return found
}

// wasRemoved reports whether the object with this key does not exist any more.
func wasRemoved(s state.Snapshot, key string) bool {
	switch kind, id, _ := strings.Cut(key, "/"); kind {
	case serviceKey:
		return s.Service(id) == nil || s.Service(id).GetRemoving()
	case nodeKey:
		return s.Node(id) == nil
	case scheduleKey:
		return s.Schedule(id) == nil
	case addressKey:
		return s.Address(id) == nil
	case stackKey:
		return s.Stack(id) == nil
	case volumeKey:
		return s.Volume(id) == nil
	}
	return false
}

// get returns the problem with the key of an alert, or nil.
func (f *findings) get(key string) *problem {
	for _, p := range f.problems {
		if p.GetKey() == key {
			return p
		}
	}
	return nil
}

// describe sets the object of the problems that follow.
func (f *findings) describe(object warrenv1.EventObject, id, name string, receivers []string) {
	f.about.Object, f.about.ObjectId, f.about.ObjectName, f.about.Receivers = object, id, name, receivers
}

// alert returns a new alert about the object. `kind` is part of its key, which webhooks receive, so the
// kinds of released versions must not change.
func (f *findings) alert(kind, text string) *warrenv1.Alert {
	a := proto.CloneOf(f.about)
	a.Key, a.Problem = a.GetKey()+"/"+kind, text
	return a
}

// add adds a problem whose alert can be sent at once.
func (f *findings) add(kind, format string, args ...any) *problem {
	p := &problem{Alert: f.alert(kind, fmt.Sprintf(format, args...)), from: f.now}
	f.problems = append(f.problems, p)
	return p
}

// wake makes the loop look at the object again at a time, if it is in the future.
func (f *findings) wake(at time.Time) {
	if at.After(f.now) {
		f.next = times.Earlier(f.next, at)
	}
}

// reached reports whether a time has come. If not, the loop looks at the object again then.
func (f *findings) reached(at time.Time) bool {
	f.wake(at)
	return !at.IsZero() && !at.After(f.now)
}

func (f *findings) service(service *warrenv1.Service) {
	if slot.IsTemporary(f.Snapshot, service) {
		return // the restore reports its failure
	}
	if stackcopy.Contains(f.Snapshot, service.GetSpec()) {
		return
	}
	spec, name := service.GetSpec(), service.GetSpec().GetName()
	f.describe(warrenv1.EventObject_EVENT_OBJECT_SERVICE, service.GetMeta().GetId(), name, spec.GetAlerts())
	f.routes(service)
	f.autoUpdates(service)
	if specs.IsJob(spec) {
		// The user who has started a job sees its result, and a schedule reports that of its jobs.
		if service.GetJob().GetState() == warrenv1.JobState_JOB_STATE_FAILED && len(spec.GetAlerts()) > 0 && spec.GetLabels()[specs.ScheduleLabel] == "" {
			f.add("failed", "job %s has failed%s", name, because(service.GetJob().GetMessage())).with(f.OfService(service, nil))
		}
		return
	}
	p := progress.Summary(f.Snapshot, service)
	c := f.OfService(service, p)
	f.wake(c.GetValidUntil().AsTime())
	worked := f.working.observe(f, service, c)
	f.rollback(service, p.GetRunsToEnd())
	paused := f.pausedRollout(service, p, c)
	if wrong := f.ServiceProblem(service, p, worked); wrong != nil {
		stuck := f.add("stuck", "service %s %s%s", name, condition.Verb(wrong.GetState()), because(wrong.GetReason()))
		stuck.repeatable = true
		if f.watch(stuck, *wrong); paused {
			stuck.from = time.Time{}
		}
	}
}

// pausedRollout adds the problem of an update that has failed and is paused, and reports whether there
// is one. This problem includes the condition c of the service.
func (f *findings) pausedRollout(service *warrenv1.Service, p *warrenv1.ServiceProgress, c *warrenv1.Condition) bool {
	name, r := service.GetSpec().GetName(), service.GetRollout()
	if r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_PAUSED || service.GetOrders().GetPaused() {
		return false
	}
	kind := "update"
	if r.GetRollback() {
		kind = "rollback"
	}
	found := f.add("paused", "the %s of service %s has failed and is paused%s", kind, name, because(r.GetMessage()))
	found.State = condition.Degraded
	if isOutage(c.GetState()) {
		found.with(c)
		found.Problem += "; the service " + condition.Verb(c.GetState())
		found.from = c.GetSince().AsTime().Add(condition.OutageTime)
	}
	found.Remedy = f.RolloutRemedy(service, p)
	return true
}

// routes adds the overdue certificates of a service's routes, one for each host.
func (f *findings) routes(service *warrenv1.Service) {
	routes := service.GetSpec().GetRoutes()
	if len(routes) == 0 {
		return
	}
	for _, c := range netconfig.CertificateNode(f.Snapshot).GetFacts().GetOverdueCertificates() {
		if !slices.ContainsFunc(routes, func(r *warrenv1.Route) bool { return r.GetHost() == c.GetHost() && specs.NeedsCertificate(r) }) {
			continue
		}
		text, remedy := "has not been obtained", "`warrenctl route ls` shows its state"
		if expires := c.GetExpiresAt(); expires != nil {
			text = "expires on " + expires.AsTime().Format(time.DateOnly) + ", and was not renewed"
		}
		if c.GetProblem() != nil {
			problem, solution := reason.Certificate(c.GetProblem())
			text, remedy = text+because(problem), cmp.Or(solution, remedy)
		} else if c.GetFromSecret() {
			remedy = "store a new certificate in the secret of the route: `warrenctl secret update`"
		}
		p := f.add("certificate-"+c.GetHost(), "the certificate of %s %s", c.GetHost(), text)
		p.Remedy, p.Command = remedy, "warrenctl route ls"
	}
}

// autoUpdates adds a problem if the automatic updates of a service cannot work.
func (f *findings) autoUpdates(service *warrenv1.Service) {
	for _, o := range specs.UpdateObstacles(service) {
		if o.GetAlertAt() != nil && f.reached(o.GetAlertAt().AsTime()) {
			name := service.GetSpec().GetName()
			text, remedy := reason.UpdateObstacle(o, name)
			f.add("auto-update", "the automatic updates of service %s do not work%s", name, because(text)).Remedy = remedy
			return
		}
	}
}

func (f *findings) node(node *warrenv1.Node) {
	id, status := node.GetMeta().GetId(), node.GetStatus()
	name := f.NodeName(id)
	f.describe(warrenv1.EventObject_EVENT_OBJECT_NODE, id, name, nil)
	f.wake(f.OfNode(node).GetValidUntil().AsTime())
	for _, wrong := range f.NodeProblems(node) {
		p := f.add(wrong.Kind, "node %s %s", name, condition.Verb(wrong.GetState()))
		if f.watch(p, wrong); wrong.Kind != "down" {
			p.Problem += because(wrong.GetReason())
		}
	}
	if status.GetState() == warrenv1.NodeState_NODE_STATE_DOWN {
		// Nobody knows whether the other problems of the node are solved.
		for _, alert := range f.Cluster().GetAlerts().GetAlerts() {
			if keyOf(alert) == f.about.GetKey() && f.get(alert.GetKey()) == nil && alert.GetAbsentSince() == nil {
				f.problems = append(f.problems, &problem{Alert: proto.CloneOf(alert)})
			}
		}
	} else if f.reached(renewedUntil(status.GetCertificateExpiresAt(), f.Cluster())) {
		p := f.add("certificate", "%s", notRenewed("node", name, status.GetCertificateExpiresAt()))
		p.Remedy = "its log has the reason: `journalctl -u warren-agent`"
		if node.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN {
			p.from = time.Time{}
		}
	}
}

func (f *findings) schedule(schedule *warrenv1.Schedule) {
	name := schedule.GetSpec().GetName()
	f.describe(warrenv1.EventObject_EVENT_OBJECT_SCHEDULE, schedule.GetMeta().GetId(), name, schedule.GetSpec().GetJob().GetAlerts())
	if c := f.FailedRun(schedule); c != nil && !stackcopy.Contains(f.Snapshot, schedule.GetSpec()) {
		p := f.add("failed", "schedule %s has failed%s", name, because(c.GetMessage()))
		if stack := schedule.GetSpec().GetRehearsal().GetStack(); stack != "" { // in full, because its logs are gone
			p.Problem = "stack " + stack + ": " + oneLine(c.GetMessage())
		}
		p.State, p.Remedy = condition.Failed, c.GetRemedy()
		for _, run := range schedule.GetRuns() {
			switch run.GetState() {
			case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED:
				p.Since = cmp.Or(p.GetSince(), run.GetEndedAt())
			case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
				p.Since = nil
			}
		}
	}
}

// isOutage reports whether an object in this state does not work at all.
func isOutage(state warrenv1.ConditionState) bool {
	return state == condition.Down || state == condition.Failed
}

// because returns ": TEXT", or nothing if there is no text. The text may come from a program.
func because(text string) string {
	return texts.WithPrefix(": ", texts.Shorten(oneLine(text), maxCause))
}

func oneLine(text string) string { return strings.Join(strings.Fields(texts.Clean(text, false)), " ") }
