package serviceops

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// networkName is a name that a service has on a network: its own name or an alias.
type networkName struct{ network, name string }

func networkNames(spec *warrenv1.ServiceSpec) []networkName {
	var all []networkName
	for network := range specs.Networks(spec) {
		all = append(all, networkName{network, spec.GetName()})
	}
	for _, a := range spec.GetNetworks() {
		for _, alias := range a.GetAliases() {
			all = append(all, networkName{a.GetNetwork(), alias})
		}
	}
	return all
}

func hasName(spec *warrenv1.ServiceSpec, n networkName) bool {
	return specs.OnNetwork(spec, n.network) && (spec.GetName() == n.name || slices.ContainsFunc(spec.GetNetworks(), func(a *warrenv1.NetworkAttachment) bool {
		return a.GetNetwork() == n.network && slices.Contains(a.GetAliases(), n.name)
	}))
}

// servicesNamed returns the services that have one of these names, sorted by their own names.
func servicesNamed(s state.Snapshot, names []networkName) (found []*warrenv1.Service) {
	for _, n := range names {
		if service := s.ServiceByName(n.name); service != nil && hasName(service.GetSpec(), n) {
			found = append(found, service)
		}
	}
	for service := range s.ServicesAliased() {
		if slices.ContainsFunc(names, func(n networkName) bool { return hasName(service.GetSpec(), n) }) {
			found = append(found, service)
		}
	}
	slices.SortFunc(found, func(a, b *warrenv1.Service) int {
		return strings.Compare(a.GetSpec().GetName(), b.GetSpec().GetName())
	})
	return slices.Compact(found)
}

// nameWarnings returns a warning for each name of a service that other services have on the same
// network, because connections could then reach the wrong service. Services of one stack may share a
// name intentionally. It does not repeat a warning that already applied to the spec before the update.
func nameWarnings(s state.Snapshot, before, spec *warrenv1.ServiceSpec) (all []string) {
	added := slices.DeleteFunc(networkNames(spec), func(n networkName) bool { return hasName(before, n) })
	if len(added) == 0 {
		return nil
	}
	stack, others := spec.GetLabels()[specs.StackLabel], map[networkName][]string{}
	for _, other := range servicesNamed(s, added) {
		name := other.GetSpec().GetName()
		if name == spec.GetName() || other.GetRemoving() || requests.IsScheduled(other) || stack != "" && requests.InStack(other.GetSpec(), stack) {
			continue
		}
		if of := other.GetSpec().GetLabels()[specs.StackLabel]; of != "" {
			name += " of stack " + of
		}
		for _, n := range added {
			if hasName(other.GetSpec(), n) {
				others[n] = append(others[n], name)
			}
		}
	}
	for _, n := range added {
		if len(others[n]) == 0 {
			continue
		}
		remedy := "to reach only this service, use the name " + spec.GetName()
		switch {
		case n.name == spec.GetName():
			remedy = "it now leads to this service, so use the full name to reach another one"
		case stack != "":
			remedy = fmt.Sprintf("in the stack %s it leads to this service, but elsewhere use the full name %s", stack, spec.GetName())
		}
		all = append(all, fmt.Sprintf("on the network %s, the name %s also belongs to %s: %s", n.network, n.name, shortList(others[n]), remedy))
	}
	return all
}

// shortList returns at most three names, and the number of the others.
func shortList(names []string) string {
	const most = 3
	if len(names) > most+1 {
		names = append(names[:most:most], fmt.Sprintf("%d others", len(names)-most))
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return strings.Join(names, "")
}
