package requests

import (
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxNamed limits how many services an error message lists.
const maxNamed = 5

// FindNetwork returns the network with the name `ref`, or an error for users.
func FindNetwork(s state.Snapshot, ref string) (*warrenv1.Network, error) {
	if n := admission.Network(s, ref); n != nil {
		return n, nil
	}
	return nil, refusal.Errorf(refusal.Missing, "no network is named %q: list them with `warrenctl network ls`", ref)
}

// ServicesOn returns the names of the services on a network. This includes services that are being
// removed, because their tasks may still be running.
func ServicesOn(s state.Snapshot, network string) []string {
	var names []string
	for service := range s.ServicesFrom("") {
		if specs.OnNetwork(service.GetSpec(), network) {
			names = append(names, service.GetSpec().GetName())
		}
	}
	return names
}

// AreOn returns the start of a sentence about services, such as "services api, web are". The
// sentence names at most maxNamed services.
func AreOn(names []string) string {
	if len(names) == 1 {
		return "service " + names[0] + " is"
	}
	if len(names) > maxNamed {
		names = append(slices.Clone(names[:maxNamed]), "…")
	}
	return "services " + strings.Join(names, ", ") + " are"
}
