package alerts

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "alerts",
	Decides: "about which problems people receive messages",
	Inputs: []statev1.Table{
		statev1.Table_TABLE_CLUSTER, statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_TASK,
		statev1.Table_TABLE_NODE, statev1.Table_TABLE_SCHEDULE, statev1.Table_TABLE_MEMBER, statev1.Table_TABLE_ADDRESS,
		statev1.Table_TABLE_MIRROR, statev1.Table_TABLE_STACK,
	},
	Outputs: []runner.Output{{Table: statev1.Table_TABLE_CLUSTER, Update: []string{"alerts"}}},
}

// The kinds of keys. Each is followed by a slash and the id of the object.
const (
	serviceKey  = "service"
	nodeKey     = "node"
	scheduleKey = "schedule"
	managersKey = "managers" // without an id, like the next one
	clusterKey  = "cluster"
)

// alerts is the control loop. All alerts are part of the cluster object, so the loop writes those
// of all objects in one transaction: separate transactions would refuse each other.
type alerts struct {
	dirty   map[string]bool      // the next call of Decide looks at these objects
	wakes   map[string]time.Time // when to look at an object again, even if nothing changes
	last    []string             // the objects of the last decision
	decided time.Time            // when the loop has last looked at objects
	memory
	// These are set if the certificates of routes, or the status of a node, have changed since.
	routes, nodes bool
	// auth is set if something has changed on which the routes with forward auth depend.
	auth bool
}

var _ runner.Loop = (*alerts)(nil)

// pause is the time between two decisions. It limits the work while many tasks change. Also, a user's
// change of the cluster's settings is refused if the cluster object changes at the same time, and then
// tried again.
const pause = time.Second

// New returns the control loop.
func New() runner.Loop { return &alerts{} }

// Declare implements runner.Loop.
func (a *alerts) Declare() runner.Declaration { return declaration }

// Reset implements runner.Loop.
func (a *alerts) Reset(s state.Snapshot) {
	*a = alerts{
		dirty: map[string]bool{}, wakes: map[string]time.Time{},
		memory: memory{workingSince{}, map[string]map[sighting]time.Time{}, map[string]*remedyChange{}},
	}
	for key := range all(s) {
		a.dirty[key] = true
	}
}

// Observe implements runner.Loop.
func (a *alerts) Observe(s state.Snapshot, changes []state.Change) {
	if len(s.Cluster().GetSpec().GetAlerts()) == 0 {
		return
	}
	for _, c := range changes {
		a.observeAddresses(s, cmp.Or(c.After, c.Before))
		a.observeMirrors(s, cmp.Or(c.After, c.Before))
		switch o := cmp.Or(c.After, c.Before).(type) {
		case *warrenv1.Cluster:
			keys := stored(s)
			if before, _ := c.Before.(*warrenv1.Cluster); len(before.GetSpec().GetAlerts()) == 0 { // the first receiver
				keys = all(s)
			}
			for key := range keys {
				a.dirty[key] = true
			}
		case *warrenv1.Service:
			a.dirty[serviceKey+"/"+o.GetMeta().GetId()] = true
			before, _ := c.Before.(*warrenv1.Service)
			after, _ := c.After.(*warrenv1.Service)
			a.auth = a.auth || hasReplicas(before) != hasReplicas(after) || (before == nil) != (after == nil)
		case interface{ GetServiceId() string }: // revisions and tasks
			a.dirty[serviceKey+"/"+o.GetServiceId()] = true
		case *warrenv1.Node:
			a.dirty[nodeKey+"/"+o.GetMeta().GetId()] = true
			before, _ := c.Before.(*warrenv1.Node)
			after, _ := c.After.(*warrenv1.Node)
			a.routes = a.routes || certificatesChanged(before, after)
			a.auth = a.auth || ingressChanged(before, after)
			// With a fault, the facts say whether a disk is almost full or full.
			if !proto.Equal(before.GetStatus(), after.GetStatus()) || !proto.Equal(before.GetSpec(), after.GetSpec()) ||
				len(after.GetStatus().GetFaults()) > 0 {
				a.nodes = true
				for t := range s.TasksByNode(o.GetMeta().GetId()) {
					a.dirty[serviceKey+"/"+t.GetServiceId()] = true
				}
			}
		case *warrenv1.Stack:
			a.dirty[stackKey+"/"+o.GetMeta().GetId()] = true
		case *statev1.Member:
			a.dirty[managersKey] = true
		case *warrenv1.Schedule:
			a.dirty[scheduleKey+"/"+o.GetMeta().GetId()] = true
		}
	}
}

func certificatesChanged(before, after *warrenv1.Node) bool {
	same := func(a, b *warrenv1.CertificateState) bool { return proto.Equal(a, b) }
	return netconfig.CertificateNodeChanged(before, after) ||
		!slices.EqualFunc(before.GetFacts().GetOverdueCertificates(), after.GetFacts().GetOverdueCertificates(), same)
}

// hasReplicas reports whether a service is meant to have tasks.
func hasReplicas(s *warrenv1.Service) bool {
	return s != nil && !s.GetRemoving() && (s.GetSpec().GetReplicated() == nil || specs.Replicas(s.GetSpec()) > 0)
}

func ingressChanged(before, after *warrenv1.Node) bool {
	same := func(a, b *warrenv1.AuthFailure) bool { return proto.Equal(a, b) }
	return netconfig.KnowsGuards(before) != netconfig.KnowsGuards(after) ||
		!slices.EqualFunc(before.GetFacts().GetAuthFailures(), after.GetFacts().GetAuthFailures(), same)
}

// Refused implements runner.Loop.
func (a *alerts) Refused(runner.Proposal) {
	a.decided = time.Time{}
	for _, key := range a.last {
		a.dirty[key] = true
	}
}

// Decide implements runner.Loop.
func (a *alerts) Decide(s state.Snapshot, now time.Time) (d runner.Decision) {
	if len(s.Cluster().GetSpec().GetAlerts()) == 0 {
		clear(a.working)
		clear(a.seen)
		clear(a.remedies)
		if s.Cluster().GetAlerts() != nil {
			d.Proposals = []runner.Proposal{{Key: clusterKey, Transaction: write(s.Cluster(), nil, now)}}
		}
		return d
	}
	if next := a.decided.Add(pause); now.Before(next) {
		return runner.Decision{Wake: next}
	}
	a.last = a.take(s, now)
	if len(a.last) > 0 {
		a.decided = now
		transaction, wakes := decide(newFinder(s, now, a.memory), a.last)
		maps.Copy(a.wakes, wakes)
		if transaction != nil {
			d.Proposals = []runner.Proposal{{Key: clusterKey, Transaction: transaction}}
		}
	}
	for _, wake := range a.wakes {
		d.Wake = times.Earlier(d.Wake, wake)
	}
	return d
}

// take returns the keys of the objects whose problems may have changed, and forgets their changes.
func (a *alerts) take(s state.Snapshot, now time.Time) []string {
	for key, wake := range a.wakes {
		if !wake.After(now) {
			a.dirty[key] = true
		}
	}
	if a.routes || a.nodes {
		// Global services, and those with published ports or routes, also depend on nodes without their tasks.
		for service := range s.Services() {
			onAll := specs.IsGlobal(service.GetSpec()) || len(service.GetEndpoint().GetPorts()) > 0
			if a.nodes && onAll || len(service.GetSpec().GetRoutes()) > 0 {
				a.dirty[serviceKey+"/"+service.GetMeta().GetId()] = true
			}
		}
	}
	if a.auth {
		for service := range s.Services() {
			if netconfig.HasGuard(service) {
				a.dirty[serviceKey+"/"+service.GetMeta().GetId()] = true
			}
		}
	}
	if len(a.dirty) > 0 {
		// The alert of a service stays open while one of its dependencies is down.
		for _, alert := range s.Cluster().GetAlerts().GetAlerts() {
			if service := s.Service(alert.GetObjectId()); len(service.GetSpec().GetDependsOn()) > 0 || netconfig.HasGuard(service) {
				a.dirty[keyOf(alert)] = true
			}
		}
	}
	keys := slices.Sorted(maps.Keys(a.dirty))
	for _, key := range keys {
		delete(a.wakes, key)
	}
	clear(a.dirty)
	a.routes, a.nodes, a.auth = false, false, false
	return keys
}

// all returns the keys of all objects that can have problems, also of deleted ones with an alert.
func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for service := range s.Services() {
			if !yield(serviceKey + "/" + service.GetMeta().GetId()) {
				return
			}
		}
		for node := range s.Nodes() {
			if !yield(nodeKey + "/" + node.GetMeta().GetId()) {
				return
			}
		}
		for schedule := range s.Schedules() {
			if !yield(scheduleKey + "/" + schedule.GetMeta().GetId()) {
				return
			}
		}
		for address := range s.Addresses() {
			if !yield(addressKey + "/" + address.GetMeta().GetId()) {
				return
			}
		}
		for m := range s.Mirrors() {
			if !yield(volumeKey + "/" + m.GetMeta().GetId()) {
				return
			}
		}
		for stack := range s.Stacks() {
			if !yield(stackKey + "/" + stack.GetMeta().GetId()) {
				return
			}
		}
		for range s.Members() {
			if !yield(managersKey) {
				return
			}
			break
		}
		stored(s)(yield)
	}
}

// stored returns the keys of the cluster, and of all objects with an alert.
func stored(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield(clusterKey) {
			return
		}
		for _, alert := range s.Cluster().GetAlerts().GetAlerts() {
			if !yield(keyOf(alert)) {
				return
			}
		}
	}
}

// keyOf returns the key of the loop for the object of an alert.
func keyOf(alert *warrenv1.Alert) string {
	return alert.GetKey()[:max(0, strings.LastIndexByte(alert.GetKey(), '/'))]
}
