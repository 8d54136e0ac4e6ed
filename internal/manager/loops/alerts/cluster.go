package alerts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// overduePart is the part of a certificate's life that is left when its renewal is overdue. Members
	// renew their certificates while at least a fifth is left, and then try again until it expires.
	overduePart = 10
	// longestNotice limits this time. It is for certificates that are older than a longer
	// ClusterSpec.certificate_life.
	longestNotice = 3 * 24 * time.Hour
	// failingTime is how long a receiver may refuse its messages until the others hear of it.
	failingTime = time.Hour
)

func (f *findings) managers() {
	cluster, managers := proto.CloneOf(f.about), 0
	type fault struct {
		name string
		*warrenv1.Condition
	}
	var faults []fault
	for m := range f.Members() {
		managers++
		id, name := m.GetMeta().GetId(), cmp.Or(m.GetHostname(), m.GetMeta().GetId())
		f.describe(warrenv1.EventObject_EVENT_OBJECT_MANAGER, id, name, nil)
		c := f.OfManager(&warrenv1.Manager{Id: id, Voter: true})
		f.wake(c.GetValidUntil().AsTime())
		if specs.IsProblem(c.GetState()) {
			faults = append(faults, fault{name, c})
		}
		if m.GetUnreachableSince() != nil {
			continue
		}
		if specs.IsProblem(c.GetState()) {
			p := f.add("degraded-"+id, "manager %s %s%s", name, condition.Verb(c.GetState()), because(c.GetReason()))
			p.with(c)
			p.from = c.GetSince().AsTime().Add(condition.OutageTime)
		}
		if f.reached(renewedUntil(m.GetCertificateExpiresAt(), f.Cluster())) {
			p := f.add("certificate-"+id, "%s", notRenewed("manager", name, m.GetCertificateExpiresAt()))
			p.Remedy = "its log has the reason: `journalctl -u warren-manager`"
		}
	}
	// With one or two managers, no failure is tolerated at any time. This is no problem that begins or
	// ends: `cluster info` shows it.
	if tolerated := (managers - 1) / 2; tolerated > 0 && len(faults) >= tolerated {
		slices.SortStableFunc(faults, func(a, b fault) int { return a.GetSince().AsTime().Compare(b.GetSince().AsTime()) })
		var names []string
		for _, m := range faults {
			names = append(names, m.name+" "+condition.Verb(m.GetState()))
		}
		f.about = cluster
		p := f.add("quorum", "no other manager can fail: of %d managers, %s", managers, strings.Join(names, ", "))
		p.State, p.Since = condition.Degraded, faults[tolerated-1].GetSince()
		p.Remedy, p.from = faults[0].name+": "+faults[0].GetRemedy(), p.GetSince().AsTime().Add(condition.RebootTime)
	}
	for _, p := range f.problems {
		p.Command = "warrenctl manager ls"
	}
}

// receivers adds the receivers that refuse their messages. The others hear of them.
func (f *findings) receivers() {
	all := f.Cluster().GetSpec().GetAlerts()
	for _, r := range all {
		name := r.GetName()
		d := clusterspec.Delivery(f.Cluster().GetAlerts(), name)
		if d.GetFailingSince() == nil || r.GetPaused() || !f.reached(d.GetFailingSince().AsTime().Add(failingTime)) {
			continue
		}
		var others []string
		for _, other := range all {
			if other != r && !other.GetOnlyNamed() {
				others = append(others, other.GetName())
			}
		}
		if len(others) > 0 {
			p := f.add("receiver-"+name, "messages about problems do not reach %s%s", name, because(d.GetError()))
			p.Remedy = fmt.Sprintf("`warrenctl alert test %s` tries again; to change the receiver, remove it and create it again", name)
			p.Command, p.Receivers, p.Since = "warrenctl alert ls", others, d.GetFailingSince()
		}
	}
}

// renewedUntil returns when the certificate of a node or a manager must have been renewed, or the zero
// time if it is not known when the certificate expires.
func renewedUntil(expires *timestamppb.Timestamp, cluster *warrenv1.Cluster) time.Time {
	if expires == nil {
		return time.Time{}
	}
	return expires.AsTime().Add(-min(cluster.GetSpec().GetCertificateLife().AsDuration()/overduePart, longestNotice))
}

func notRenewed(kind, name string, expires *timestamppb.Timestamp) string {
	return fmt.Sprintf("the certificate of %s %s was not renewed, and expires on %s", kind, name, expires.AsTime().Format("2006-01-02 at 15:04 UTC"))
}
