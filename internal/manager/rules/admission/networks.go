package admission

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// joinNetworks checks that the networks in a spec exist. It also writes each network that the
// service newly joins, so that nobody can delete the network at the same time. It does not write
// the default network: nobody can delete that network, and most services use it, so their writes
// would conflict.
func joinNetworks(s state.Snapshot, t *state.Transaction, before, spec *warrenv1.ServiceSpec) error {
	var broken problems
	for i, a := range spec.GetNetworks() {
		name := a.GetNetwork()
		n := Network(s, name)
		if n == nil {
			broken.add("network", fmt.Sprintf("networks[%d].network", i),
				"network %s does not exist: create it with `warrenctl network create %s`, or use %s",
				name, name, otherNetworks(s, spec, name))
			continue
		}
		if name != specs.DefaultNetwork && (before == nil || !specs.OnNetwork(before, name)) {
			state.Update(t, n, func(*warrenv1.Network) {})
		}
		for j, alias := range a.GetAliases() {
			// Each service of a stack has its short name as an alias, such as web for shop_web.
			// `stack deploy` sets this alias, not the user, so the alias may also be the name of
			// another service.
			if alias == strings.TrimPrefix(spec.GetName(), spec.GetLabels()[specs.StackLabel]+"_") {
				continue
			}
			// A service that was created after the alias must not block changes of this service.
			if other := s.ServiceByName(alias); other != nil && specs.OnNetwork(other.GetSpec(), name) && !hasAlias(before, name, alias) {
				broken.add("aliases", fmt.Sprintf("networks[%d].aliases[%d]", i, j), "%s is the name of a service on network %s: choose another alias", alias, name)
			}
		}
	}
	if err := broken.err(); err != nil {
		return err
	}
	return checkAddresses(s, before, spec)
}

func hasAlias(spec *warrenv1.ServiceSpec, network, alias string) bool {
	return slices.ContainsFunc(spec.GetNetworks(), func(a *warrenv1.NetworkAttachment) bool {
		return a.GetNetwork() == network && slices.Contains(a.GetAliases(), alias)
	})
}

// maxNetworks limits how many networks an error message lists.
const maxNetworks = 10

// otherNetworks returns the network that the user probably meant with a name, or else the first
// networks, for an error message. A stack's users must not learn the networks of other stacks.
func otherNetworks(s state.Snapshot, spec *warrenv1.ServiceSpec, name string) string {
	var names []string
	for n := range Networks(s) {
		if scope.MayName(spec, n.GetSpec()) || scope.StackOf(n.GetSpec()) == "" {
			names = append(names, n.GetSpec().GetName())
		}
	}
	if meant := specs.Nearest(name, names); meant != "" {
		return meant
	}
	if len(names) > maxNetworks {
		names = append(names[:maxNetworks], "…")
	}
	if len(names) == 1 {
		return "the network " + names[0]
	}
	return "one of " + strings.Join(names, ", ")
}

// Network returns the network with this name, or nil. A cluster that was created before Warren
// had networks also has the default network, although its state does not contain this network.
func Network(s state.Snapshot, name string) *warrenv1.Network {
	n := s.Network(name)
	if n == nil && name == specs.DefaultNetwork {
		return NewDefaultNetwork()
	}
	return n
}

// NewDefaultNetwork returns the network that every cluster has.
func NewDefaultNetwork() *warrenv1.Network {
	return &warrenv1.Network{Meta: &warrenv1.Meta{Id: specs.DefaultNetwork}, Spec: &warrenv1.NetworkSpec{Name: specs.DefaultNetwork}}
}

// Networks iterates over all networks, ordered by name.
func Networks(s state.Snapshot) iter.Seq[*warrenv1.Network] {
	return func(yield func(*warrenv1.Network) bool) {
		missing := s.Network(specs.DefaultNetwork) == nil
		for n := range s.Networks() {
			if missing && n.GetSpec().GetName() > specs.DefaultNetwork {
				if missing = false; !yield(NewDefaultNetwork()) {
					return
				}
			}
			if !yield(n) {
				return
			}
		}
		if missing {
			yield(NewDefaultNetwork())
		}
	}
}
