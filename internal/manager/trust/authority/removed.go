package authority

import (
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/rpc"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The state keeps a record of a removed member, so that the managers refuse this member. There are few
// records, because the record of a node is deleted when all its certificates have expired. The record of a
// manager is never deleted: see Forever.

// removalMargin is the additional time for which the record of a removed member is kept. It is
// needed because the clocks of managers differ, and because a manager that has not received the
// removal yet may still renew a certificate.
const removalMargin = time.Hour

// IsRemoved reports whether a member with this name was removed.
func IsRemoved(kept *statev1.Authority, name string) bool {
	return slices.ContainsFunc(kept.GetRemoved(), func(r *statev1.RemovedMember) bool { return r.GetName() == name })
}

// RefuseNode returns the error ErrRemoved for the agent of a removed node. A detail of the error
// makes the agent stop the node's tasks. The error has this detail only if the state has a record
// of the removal. If the state merely does not contain the node, it may be from an old backup.
func RefuseNode(s state.Snapshot, node string) error {
	refused := rpc.NewError(connect.CodeUnauthenticated, ErrRemoved)
	if !IsRemoved(s.Authority(), node) {
		return refused
	}
	if detail, err := connectproto.NewErrorDetail(&warrenv1.NodeRemoved{ClusterId: s.Cluster().GetMeta().GetId(), NodeId: node}); err == nil {
		refused = refused.WithDetail(detail)
	}
	return refused
}

// Remove adds a record of a removed member to the state, as part of the transaction t. Managers
// then refuse the member's certificates. If the member is a node, its record also contains its
// hostname and its subnet.
func Remove(t *state.Transaction, s state.Snapshot, name string, now time.Time) {
	kept := s.Authority()
	if kept == nil || IsRemoved(kept, name) {
		return
	}
	state.Update(t, kept, func(after *statev1.Authority) { addRemoved(after, s, name, now) })
}

// maxReceived limits for how many removed members the state contains what they have received. A
// cluster whose nodes live for an hour has thousands of records.
const maxReceived = 100

// addRemoved adds the record of a removed member to `kept`, and returns it.
func addRemoved(kept *statev1.Authority, s state.Snapshot, name string, now time.Time) *statev1.RemovedMember {
	kept.Removed = slices.DeleteFunc(kept.GetRemoved(), func(r *statev1.RemovedMember) bool {
		return now.After(r.GetUntil().AsTime())
	})
	node := s.Node(name)
	until := removedUntil(kept, s.Cluster().GetSpec(), now)
	if s.Member(name) != nil {
		until = Forever
	}
	r := &statev1.RemovedMember{
		Name: name, Until: timestamppb.New(until), RemovedAt: timestamppb.New(now),
		Hostname: node.GetFacts().GetHostname(), Subnet: node.GetNetwork().GetSubnet(), Received: node.GetStatus().GetReceived(),
	}
	kept.Removed = append(kept.Removed, r)
	if oldest := len(kept.GetRemoved()) - 1 - maxReceived; oldest >= 0 {
		kept.Removed[oldest].Received = nil
	}
	return r
}

// RemoveManagers is like Remove for all managers except self, and deletes them from the state.
func RemoveManagers(t *state.Transaction, s state.Snapshot, self string, now time.Time) {
	var others []string
	for member := range s.Members() {
		if id := member.GetMeta().GetId(); id != self {
			t.Delete(member)
			others = append(others, id)
		}
	}
	if kept := s.Authority(); kept != nil {
		state.Update(t, kept, func(after *statev1.Authority) {
			for _, id := range others {
				if !IsRemoved(after, id) {
					addRemoved(after, s, id, now)
				}
			}
		})
	}
}

// RemovedAt returns when a manager was removed, or the zero time if it was not. Records of earlier
// releases do not contain the time. RemovedAt then returns a time in 1970.
func RemovedAt(kept *statev1.Authority, name string) time.Time {
	for _, r := range kept.GetRemoved() {
		if r.GetName() == name {
			return r.GetRemovedAt().AsTime() // 1970 without a time
		}
	}
	return time.Time{}
}

// Revocation is a member whose identity was stolen, and what it had.
type Revocation struct {
	Name     string
	Received *warrenv1.ReceivedSecrets
}

// Revoke is like Remove, but the members may have been removed before, and the join tokens for
// workers become invalid, because each of these machines may have one. The records then say when
// the members were revoked, and what they had.
func Revoke(t *state.Transaction, s state.Snapshot, revoked []Revocation, now time.Time) {
	state.Update(t, s.Authority(), func(after *statev1.Authority) {
		for _, m := range revoked {
			at := slices.IndexFunc(after.GetRemoved(), func(r *statev1.RemovedMember) bool { return r.GetName() == m.Name })
			var record *statev1.RemovedMember
			if at >= 0 {
				record = after.GetRemoved()[at]
			} else {
				record = addRemoved(after, s, m.Name, now)
			}
			record.Received, record.RevokedAt = m.Received, timestamppb.New(now)
		}
		for _, token := range after.GetTokens() {
			if token.GetRole() == warrenv1.Role_ROLE_AGENT {
				token.ExpiresAt = &timestamppb.Timestamp{} // its record stays, so that the next token is a different one
			}
		}
	})
}

// Forever is the time until which the state keeps the records of removed managers. A manager renews its
// own certificate, so two removed managers could return after any time and elect a leader.
var Forever = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

// removedUntil returns the time until which the state must keep the record of a node that is removed now.
func removedUntil(kept *statev1.Authority, spec *warrenv1.ClusterSpec, now time.Time) time.Time {
	until := now.Add(life(spec))
	if longer := kept.GetLongerLivedUntil(); longer != nil && longer.AsTime().After(until) {
		until = longer.AsTime()
	}
	return until.Add(removalMargin)
}

// UpdateSpec completes a transaction that changes the cluster's settings. If the new settings
// shorten the lifetime of certificates, UpdateSpec also stores when the certificates with the
// longer lifetime will have expired. The records of removed members must be kept until then.
func UpdateSpec(t *state.Transaction, s state.Snapshot, to *warrenv1.ClusterSpec, now time.Time) {
	kept, before := s.Authority(), life(s.Cluster().GetSpec())
	if kept == nil || life(to) >= before {
		return
	}
	until := now.Add(before)
	if kept.GetLongerLivedUntil().AsTime().After(until) {
		return
	}
	state.Update(t, kept, func(after *statev1.Authority) { after.LongerLivedUntil = timestamppb.New(until) })
}
