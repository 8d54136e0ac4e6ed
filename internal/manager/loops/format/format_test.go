package format

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var next = admission.Build{Version: "v2", Manager: 3, Agent: 2}

func member(id, version string, format uint32) state.Object {
	return &statev1.Member{Meta: &warrenv1.Meta{Id: id}, Hostname: id, Version: version, Format: format}
}

func node(id, version string, is warrenv1.NodeState, since time.Duration) state.Object {
	return statetest.Node(id, func(n *warrenv1.Node) {
		n.Facts.Hostname, n.Facts.AgentVersion = id, version
		n.Status = &warrenv1.NodeStatus{State: is, Since: timestamppb.New(statetest.Epoch.Add(-since))}
	})
}

func TestNewDataFormatWaitsForUpgrade(t *testing.T) {
	const ready, down = warrenv1.NodeState_NODE_STATE_READY, warrenv1.NodeState_NODE_STATE_DOWN
	for name, c := range map[string]struct {
		cluster  *warrenv1.Cluster
		machines []state.Object
		waitsFor []string
		wake     time.Duration
		want     *warrenv1.Cluster // nil if nothing changes
	}{
		"all upgraded": {
			&warrenv1.Cluster{Format: 2}, []state.Object{member("m1", "v2", 3), member("m2", "v2", 3), node("n1", "v2", ready, time.Second)},
			nil, 0, &warrenv1.Cluster{Format: 3, AgentFormat: 2, FormatVersion: "v2"},
		},
		"raised by two": {
			&warrenv1.Cluster{}, []state.Object{member("m1", "v2", 3)}, nil, 0, &warrenv1.Cluster{Format: 3, AgentFormat: 2, FormatVersion: "v2"},
		},
		"old manager": {
			&warrenv1.Cluster{Format: 2}, []state.Object{member("m1", "v2", 3), member("m2", "v1", 2)},
			[]string{"manager m2 runs version v1, and others v2"}, 0, nil,
		},
		"old agent": {
			&warrenv1.Cluster{Format: 2}, []state.Object{member("m1", "v2", 3), node("n1", "v2", ready, 0), node("n2", "v1", ready, 0)},
			[]string{"node n2 runs version v1, and others v2"}, 0, nil,
		},
		"node away": {
			&warrenv1.Cluster{Format: 2}, []state.Object{member("m1", "v2", 3), node("n1", "v1", down, 23*time.Hour), node("n2", "v1", ready, 0)},
			[]string{"node n1 does not answer: start it, or wait until", "node n2 runs version v1"}, time.Hour, nil,
		},
		"node away for a day": {
			&warrenv1.Cluster{Format: 2}, []state.Object{member("m1", "v2", 3), node("n1", "v1", down, 24*time.Hour)},
			nil, 0, &warrenv1.Cluster{Format: 3, AgentFormat: 2, FormatVersion: "v2"},
		},
		"already raised": {
			&warrenv1.Cluster{Format: 3, AgentFormat: 2}, []state.Object{member("m1", "v2", 3), node("n1", "v1", ready, 0)}, nil, 0, nil,
		},
		"never lowered": {
			&warrenv1.Cluster{Format: 4, AgentFormat: 3}, []state.Object{member("m1", "v2", 3)}, nil, 0, nil,
		},
	} {
		store := statetest.New(t, append(c.machines, statetest.Cluster(func(o *warrenv1.Cluster) {
			o.Format, o.AgentFormat, o.FormatVersion = c.cluster.GetFormat(), c.cluster.GetAgentFormat(), c.cluster.GetFormatVersion()
		}))...)
		why := next.WaitsFor(store.Snapshot(), statetest.Epoch)
		if len(why) != len(c.waitsFor) {
			t.Errorf("%s: waits for %q", name, why)
		}
		for i := range min(len(why), len(c.waitsFor)) {
			if !strings.HasPrefix(why[i], c.waitsFor[i]) {
				t.Errorf("%s: waits for %q, want %q", name, why[i], c.waitsFor[i])
			}
		}
		transaction, wake := decide(next, store.Snapshot(), statetest.Epoch)
		if want := (time.Time{}); c.wake == 0 && wake != want || c.wake != 0 && wake.Sub(statetest.Epoch) != c.wake {
			t.Errorf("%s: decides again at %v, want %v", name, wake, c.wake)
		}
		if (transaction != nil) != (c.want != nil) {
			t.Errorf("%s: transaction %v", name, transaction)
		}
		if transaction == nil || c.want == nil {
			continue
		}
		statetest.Commit(t, statetest.NewProposer(store), transaction)
		if got := store.Snapshot().Cluster(); got.GetFormat() != c.want.GetFormat() || got.GetAgentFormat() != c.want.GetAgentFormat() || got.GetFormatVersion() != c.want.GetFormatVersion() {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestFormatLoopWaitsForCluster(t *testing.T) {
	if got, _ := decide(next, statetest.New(t).Snapshot(), statetest.Epoch); got != nil {
		t.Errorf("decided %v", got)
	}
}
