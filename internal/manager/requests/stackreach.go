package requests

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// reachOf returns what a service, a schedule or a volume reaches. It returns nil for other objects.
func reachOf(s state.Snapshot, o state.Object) []reach.Use {
	switch o := o.(type) {
	case *warrenv1.Service:
		return reach.Of(s, o.GetSpec())
	case *warrenv1.Schedule:
		return reach.Of(s, o.GetSpec())
	case *warrenv1.Volume:
		return reach.Of(s, o.GetSpec())
	}
	return nil
}

// checkReach returns an error if the changes let the user's stacks reach more outside them than before.
// `before` and `after` are the states around the changes.
func (u StackUser) checkReach(before, after state.Snapshot, changes []state.Change) error {
	foreign := func(s state.Snapshot, o state.Object) []reach.Use {
		return slices.DeleteFunc(reachOf(s, o), func(use reach.Use) bool { return !u.isForeign(s, use) })
	}
	had := reach.Set{}
	for _, o := range u.programs(before) {
		had.Add(foreign(before, o))
	}
	for _, c := range changes {
		if sameContent(c.Before, c.After) { // the request only depends on the object
			continue
		}
		if err := u.checkInternal(after, c); err != nil {
			return err
		}
		for _, use := range foreign(after, c.After) {
			if had.Covers(use) {
				continue
			}
			text := use.Text + whyForeign[use.Kind]
			if limits := had.Limits(use); limits != "" {
				text += " in a new way (so far: " + limits + ")"
			}
			return u.refuse("and its programs may not use %s: ask %s to deploy this change; later deploys may contain it",
				text, whoMayGrant(before, after, c.After))
		}
	}
	return nil
}

// whoMayGrant returns who can deploy an object that reaches something outside its stack.
func whoMayGrant(before, after state.Snapshot, o state.Object) string {
	onNodes := slices.ContainsFunc(reachOf(after, o), func(use reach.Use) bool { return use.Kind == reach.Node })
	if volume, is := o.(*warrenv1.Volume); is {
		options := volume.GetSpec().GetOptions()
		onNodes = specs.NodeFolder(options) != "" && !reach.IsOffered(before, options)
	}
	if onNodes && before.Cluster().GetSpec().GetReserveHostAccess() {
		return "an admin"
	}
	return "an operator of the whole cluster"
}

// whyForeign continues the text of a use if it does not say why others are affected.
var whyForeign = map[reach.Kind]string{
	reach.Alias: ", because it would hide this name outside the cluster from other stacks",
	reach.Route: ", whose host name also leads to a service outside the stack",
	reach.Image: " of another stack",
}

// isForeign reports whether a use reaches something outside the user's stacks.
func (u StackUser) isForeign(s state.Snapshot, use reach.Use) bool {
	switch use.Kind {
	case reach.Dependency, reach.Node: // waiting gives no access; operator.checkAccess refuses host access
		return false
	case reach.Network:
		return !u.has(s.Network(use.Name).GetSpec())
	case reach.Alias, reach.Address: // the service would receive the connections of others to this name or address
		return u.sharesNetwork(s, use.Name)
	case reach.Secret:
		return !u.has(s.Secret(use.Name).GetSpec())
	case reach.Volume:
		// If the user could create a volume with any name, others could later store their data in it.
		prefixed := slices.ContainsFunc(u.stacks, func(stack string) bool { return strings.HasPrefix(use.Name, stack+"_") })
		volume := s.VolumeByName(use.Name)
		return !prefixed || volume != nil && !u.has(volume.GetSpec())
	case reach.Provider:
		return !u.has(s.ServiceByName(use.Name).GetSpec())
	case reach.Backend:
		return !slices.Contains(u.stacks, use.Stack)
	case reach.Stack:
		return !slices.Contains(u.stacks, use.Name)
	case reach.Route:
		return u.sharesHost(s, use.Name)
	case reach.Image: // the tags of pushed images mean nothing outside their stack
		return digestOf(use.Name) != "" && u.isForeignDigest(s, digestOf(use.Name))
	}
	return true // file servers and the destinations of backups belong to no stack
}

// sharesNetwork reports whether a network, or a service or schedule on it, is outside the user's stacks.
func (u StackUser) sharesNetwork(s state.Snapshot, network string) bool {
	for o := range s.Services() {
		if specs.OnNetwork(o.GetSpec(), network) && !u.has(o.GetSpec()) {
			return true
		}
	}
	for o := range s.Schedules() {
		if job := o.GetSpec().GetJob(); job != nil && specs.OnNetwork(job, network) && !u.has(o.GetSpec()) {
			return true
		}
	}
	return !u.has(s.Network(network).GetSpec())
}

// sharesHost reports whether a service outside the user's stacks has a route for a host name, or for a
// wildcard that matches it. Another route for this name could take a part of the service's requests.
func (u StackUser) sharesHost(s state.Snapshot, host string) bool {
	_, domain, _ := strings.Cut(host, ".")
	matches := func(r *warrenv1.Route) bool { return r.GetHost() == host || r.GetHost() == "*."+domain }
	for service := range s.Services() {
		if slices.ContainsFunc(service.GetSpec().GetRoutes(), matches) && !u.has(service.GetSpec()) {
			return true
		}
	}
	return false
}

// checkInternal refuses a change that gives programs of other stacks a connection to the outside, or cuts
// them off.
func (u StackUser) checkInternal(s state.Snapshot, c state.Change) error {
	before, _ := c.Before.(*warrenv1.Network)
	after, _ := c.After.(*warrenv1.Network)
	if before == nil || after == nil || before.GetSpec().GetInternal() == after.GetSpec().GetInternal() {
		return nil
	}
	if name := after.GetSpec().GetName(); u.sharesNetwork(s, name) {
		return u.refuse("and others use network %s: ask an operator of the whole cluster to change whether it is internal", name)
	}
	return nil
}
