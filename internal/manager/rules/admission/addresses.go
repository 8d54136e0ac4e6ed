package admission

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckNetwork refuses a network that becomes internal while an agent would ignore this.
// `before` is nil for a new network.
func CheckNetwork(s state.Snapshot, before, spec *warrenv1.NetworkSpec) error {
	if !spec.GetInternal() || before.GetInternal() {
		return nil
	}
	return checkAllAgents(s, warrenv1.AgentFeature_AGENT_FEATURE_INTERNAL_NETWORKS, "internal networks")
}

// checkAllAgents returns an error unless all agents have a feature. Settings of networks need this,
// because they also apply to tasks that already run.
func checkAllAgents(s state.Snapshot, feature warrenv1.AgentFeature, what string) error {
	for n := range s.Nodes() {
		if facts := n.GetFacts(); facts.GetAgentVersion() != "" && !slices.Contains(facts.GetFeatures(), feature) {
			return refusal.Errorf(refusal.NotPossibleNow,
				"%s can be used when all agents know them, but node %s runs version %s: upgrade it, or remove it",
				what, facts.GetHostname(), facts.GetAgentVersion())
		}
	}
	return nil
}

// checkAddresses checks the fixed addresses that a service gets on its networks.
func checkAddresses(s state.Snapshot, before, spec *warrenv1.ServiceSpec) error {
	var broken problems
	for i, a := range spec.GetNetworks() {
		for j, text := range a.GetAddresses() {
			addr, err := netip.ParseAddr(text)
			if err != nil || hasAddress(before, a.GetNetwork(), addr) { // specs.Check reports invalid texts
				continue
			}
			if err := checkAllAgents(s, warrenv1.AgentFeature_AGENT_FEATURE_PROCESS_SETTINGS, "fixed addresses"); err != nil {
				return err
			}
			if problem := addressProblem(s, spec, a.GetNetwork(), addr); problem != "" {
				broken.add("address", fmt.Sprintf("networks[%d].addresses[%d]", i, j), "%s", problem)
			}
		}
	}
	return broken.err()
}

// addressProblem returns why a service cannot have an address on a network, or "". It does not compare
// the services of one stack, because one deploy can move an address from one of them to another.
func addressProblem(s state.Snapshot, spec *warrenv1.ServiceSpec, network string, addr netip.Addr) string {
	ranges := clusterspec.ResolveNetwork(s.Cluster().GetSpec().GetNetwork())
	for _, text := range []string{ranges.GetNodeRange(), ranges.GetVipRange(), ranges.GetIpv6Range()} {
		if r, err := netip.ParsePrefix(text); err == nil && r.Contains(addr) {
			return fmt.Sprintf("%s is in the cluster's own range %s: choose an address outside it", addr, r)
		}
	}
	stack := spec.GetLabels()[specs.StackLabel]
	for other := range s.Services() {
		o := other.GetSpec()
		if o.GetName() == spec.GetName() || other.GetRemoving() || stack != "" && o.GetLabels()[specs.StackLabel] == stack {
			continue
		}
		if hasAddress(o, network, addr) {
			return fmt.Sprintf("service %s has the address %s on network %s: choose another address", o.GetName(), addr, network)
		}
	}
	return ""
}

func hasAddress(spec *warrenv1.ServiceSpec, network string, addr netip.Addr) bool {
	return slices.ContainsFunc(spec.GetNetworks(), func(a *warrenv1.NetworkAttachment) bool {
		return a.GetNetwork() == network && slices.ContainsFunc(a.GetAddresses(), func(text string) bool {
			other, err := netip.ParseAddr(text)
			return err == nil && other == addr
		})
	})
}
