package noderoles

import (
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func manager(id, machine, hostname, addr string) state.Object {
	return &statev1.Member{Meta: &warrenv1.Meta{Id: id}, MachineId: machine, Hostname: hostname, Addr: addr}
}

func TestNodeRoleFromMachineID(t *testing.T) {
	for name, c := range map[string]struct {
		machine  string // machine id of the node n1, whose addresses are 10.0.0.1 and fd00::1
		before   bool
		managers []state.Object
		want     bool
	}{
		"manager on the machine":                       {"a", false, []state.Object{manager("m2", "b", "n2", "10.0.0.2:7420"), manager("m1", "a", "n1", "10.0.0.1:7420")}, true},
		"no manager on the machine":                    {"a", false, []state.Object{manager("m2", "b", "n2", "10.0.0.2:7420")}, false},
		"manager has left":                             {"a", true, []state.Object{manager("m2", "b", "n2", "10.0.0.2:7420")}, false},
		"copy of a manager's virtual machine":          {"a", false, []state.Object{manager("m2", "a", "n2", "10.0.0.2:7420")}, false},
		"agent with a hostname of its own":             {"a", false, []state.Object{manager("m1", "a", "machine", "10.0.0.1:7420")}, true},
		"IPv6":                                         {"a", false, []state.Object{manager("m1", "a", "machine", "[FD00:0::1]:7420")}, true},
		"manager advertises another address":           {"a", false, []state.Object{manager("m1", "a", "N1", "manager.example.com:7420")}, true},
		"other machine with the same hostname":         {"a", false, []state.Object{manager("m1", "b", "n1", "10.0.0.1:7420")}, false},
		"agent without machine id":                     {"", false, []state.Object{manager("m1", "", "n1", "10.0.0.1:7420")}, false},
		"agent downgraded":                             {"", true, []state.Object{manager("m1", "a", "n1", "10.0.0.1:7420")}, true},
		"restored, no manager has announced itself":    {"a", true, nil, true},
		"new cluster, no manager has announced itself": {"a", false, nil, false},
	} {
		node := statetest.Node("n1", func(n *warrenv1.Node) {
			n.Manager, n.Facts.MachineId, n.Facts.Addresses = c.before, c.machine, []string{"10.0.0.1", "fd00::1"}
		})
		store := statetest.New(t, append(c.managers, node)...)
		transaction := decide(store.Snapshot(), "n1", statetest.Epoch)
		if (transaction.Len() > 0) != (c.want != c.before) {
			t.Errorf("%s: %d operations", name, transaction.Len())
		}
		if transaction.Len() > 0 {
			statetest.Commit(t, statetest.NewProposer(store), transaction)
		}
		if got := store.Snapshot().Node("n1").GetManager(); got != c.want {
			t.Errorf("%s: manager %v", name, got)
		}
	}
}

func TestRemovedNodeGetsNoRole(t *testing.T) {
	if got := decide(statetest.New(t).Snapshot(), "n1", statetest.Epoch).Len(); got != 0 {
		t.Errorf("%d operations", got)
	}
}
