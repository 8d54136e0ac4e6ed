package admission_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestInternalNetworkRefusedWhileAnAgentIsOld(t *testing.T) {
	store := statetest.New(t, statetest.Cluster(),
		statetest.Node("n1", func(n *warrenv1.Node) { n.Facts.AgentVersion = "0.3.0" }))
	internal := &warrenv1.NetworkSpec{Name: "back", Internal: true}
	if err := admission.CheckNetwork(store.Snapshot(), nil, internal); err == nil || !strings.Contains(err.Error(), "n1 runs version 0.3.0") {
		t.Errorf("a new network: got %v, want an error that names the node", err)
	}
	if err := admission.CheckNetwork(store.Snapshot(), internal, internal); err != nil {
		t.Errorf("an unchanged network: %v", err)
	}
}
