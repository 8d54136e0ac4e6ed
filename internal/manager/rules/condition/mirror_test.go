package condition

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirrorJudge returns a judge of three nodes, and of the service db on n1 with the volume data on n1 and
// n2. `nodes` contains edits of the nodes by their names.
func mirrorJudge(t *testing.T, nodes map[string]func(*warrenv1.Node), edits ...func(*warrenv1.Mirror)) Judge {
	db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	})
	objects := append([]state.Object{db, statetest.Revision(db), statetest.Task("d1", "db", 1, "n1")}, statetest.Mirrored("data", "n1", "n2", edits...)...)
	for _, name := range []string{"n1", "n2", "n3"} {
		n := statetest.Node(name, statetest.CanMirror)
		if edit := nodes[name]; edit != nil {
			edit(n)
		}
		objects = append(objects, n)
	}
	return New(statetest.New(t, objects...).Snapshot(), statetest.Epoch.Add(time.Hour))
}

func nodeIn(state warrenv1.NodeState) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { n.Status.State = state }
}

func lacksModule(n *warrenv1.Node) { n.Facts.Mirrors.Missing = "install linux-modules-extra" }

func TestConditionOfMirroredVolume(t *testing.T) {
	type nodes = map[string]func(*warrenv1.Node)
	down := nodeIn(warrenv1.NodeState_NODE_STATE_DOWN)
	status := func(state warrenv1.MirrorState, ids ...string) func(*warrenv1.Mirror) {
		return func(m *warrenv1.Mirror) { m.Status = &warrenv1.MirrorStatus{State: state, NodeIds: ids} }
	}
	for name, c := range map[string]struct {
		nodes nodes
		edit  func(*warrenv1.Mirror)
		want  []string // parts of "STATE: REASON -> REMEDY"
	}{
		"healthy":     {nil, func(*warrenv1.Mirror) {}, []string{"working:  -> "}},
		"status lags": {nodes{"n2": down}, func(*warrenv1.Mirror) {}, []string{"degraded: ", "node n2 is down"}},
		"agent restarts": {nodes{"n2": nodeIn(warrenv1.NodeState_NODE_STATE_DISCONNECTED)}, func(*warrenv1.Mirror) {},
			[]string{"changing: ", "n2 is not connected"}},
		"peer down": {nodes{"n2": down}, statetest.Degraded,
			[]string{"degraded: has only one current copy, on node n1: node n2 is down", "after ten minutes"}},
		"no third node": {nodes{"n2": down, "n3": lacksModule}, statetest.Degraded,
			[]string{"degraded: ", "bring n2 back; no other node", "n3: install linux-modules-extra"}},
		"peer lacks a module": {nodes{"n2": lacksModule}, statetest.Degraded, []string{"degraded: ", "node n2 reports: install linux-modules-extra"}},
		"resync": {nil, func(m *warrenv1.Mirror) {
			statetest.Degraded(m)
			m.Status.Resyncing = true
		}, []string{"degraded: has only one current copy", "n2 receives the data"}},
		"no room to grow": {nil, func(m *warrenv1.Mirror) { m.Status.Problems = map[string]string{"n1": "no room"} },
			[]string{"degraded: node n1 reports: no room"}},
		"takeover": {nodes{"n1": down}, func(m *warrenv1.Mirror) {
			m.Status.State, m.Record.Next = warrenv1.MirrorState_MIRROR_STATE_SWITCHING, "n2"
		}, []string{"degraded: switches to the copy on node n2: node n1 is down"}},
		"only an old copy": {nodes{"n1": down}, func(m *warrenv1.Mirror) {
			statetest.Degraded(m)
			status(warrenv1.MirrorState_MIRROR_STATE_WAITING, "n1")(m)
			m.Status.Acceptable, m.CurrentUntil = []string{"n2"}, map[string]*timestamppb.Timestamp{"n2": timestamppb.New(statetest.Epoch)}
		}, []string{"down: waits for its only current copy, on node n1", "bring n1 back; or", "lacks all writes since", "volume accept data --node n2"}},
		"one of two returns": {nodes{"n2": down}, status(warrenv1.MirrorState_MIRROR_STATE_WAITING, "n2"),
			[]string{"down: waits for node n2", "bring n2 back"}},
		"restored": {nodes{"n2": down}, status(warrenv1.MirrorState_MIRROR_STATE_RECOVERING, "n2"),
			[]string{"degraded: the managers were restored", "waits for n2"}},
		"new on a node that reconnects": {nodes{"n1": nodeIn(warrenv1.NodeState_NODE_STATE_UNKNOWN)},
			status(warrenv1.MirrorState_MIRROR_STATE_CREATING, "n1"), []string{"changing: is being created", "n1 is not connected"}},
		"almost full": {nil, func(m *warrenv1.Mirror) { m.Status.AlmostFull = true }, []string{"degraded: is almost full", "volume mirror data --size"}},
		"new on a dead node": {nodes{"n1": down}, func(m *warrenv1.Mirror) {
			status(warrenv1.MirrorState_MIRROR_STATE_CREATING, "n1")(m)
			m.Record.Formatted = false
		}, []string{"down: cannot be created: node n1 is down", "create it again"}},
	} {
		j := mirrorJudge(t, c.nodes, c.edit)
		condition := j.OfVolume(j.VolumeByName("data"))
		got := texts.Enum(condition.GetState()) + ": " + condition.GetReason() + " -> " + condition.GetRemedy()
		for _, part := range c.want {
			if !strings.Contains(got, part) {
				t.Errorf("%s: %q lacks %q", name, got, part)
			}
		}
		if healthy := j.MirrorState(j.Mirror("data")) == warrenv1.MirrorState_MIRROR_STATE_HEALTHY; healthy && len(c.nodes) > 0 {
			t.Errorf("%s: the volume counts as healthy", name)
		}
	}
}

func TestOnlyRemedyForStuckWriterIsReset(t *testing.T) {
	for _, state := range []warrenv1.MirrorState{
		warrenv1.MirrorState_MIRROR_STATE_DEGRADED, warrenv1.MirrorState_MIRROR_STATE_SWITCHING, warrenv1.MirrorState_MIRROR_STATE_WAITING,
	} {
		stuck := func(m *warrenv1.Mirror) {
			m.Status = &warrenv1.MirrorStatus{
				State: state, NodeIds: []string{"n1"}, Acceptable: []string{"n2"}, Problems: map[string]string{"n1": mirror.Stuck},
			}
		}
		j := mirrorJudge(t, nil, statetest.Degraded, stuck)
		if c := j.OfVolume(j.VolumeByName("data")); c.GetState() != Down || c.GetRemedy() != "reset n1; the volume keeps all confirmed writes" {
			t.Errorf("%v: got %v, want a volume that is down until a reset", state, c)
		}
		j = mirrorJudge(t, map[string]func(*warrenv1.Node){"n1": nodeIn(warrenv1.NodeState_NODE_STATE_DOWN)}, statetest.Degraded, stuck)
		if c := j.OfVolume(j.VolumeByName("data")); strings.Contains(c.GetRemedy(), "reset") {
			t.Errorf("%v: got %v, although the machine is off", state, c)
		}
	}
}

func TestWhyNamesMirroredVolumes(t *testing.T) {
	j := mirrorJudge(t, map[string]func(*warrenv1.Node){"n2": nodeIn(warrenv1.NodeState_NODE_STATE_DOWN), "n3": lacksModule}, statetest.Degraded)
	for want, res := range map[string]*warrenv1.ExplainResponse{
		"volume data: has only one current copy": j.ExplainService(j.ServiceByName("db")),
		"install linux-modules-extra":            j.ExplainNode(j.Node("n3")),
		"node rm --force --dry-run n2":           j.ExplainNode(j.Node("n2")),
		"without a majority of managers":         j.ExplainVolume(j.VolumeByName("data")),
	} {
		var causes []string
		for _, c := range res.GetCauses() {
			causes = append(causes, c.GetMessage()+" -> "+c.GetRemedy())
		}
		got := strings.Join(causes, "\n")
		if !strings.Contains(got, want) {
			t.Errorf("%s: %q lacks %q", res.GetName(), got, want)
		}
	}
	if affected := j.OfNode(j.Node("n2")).GetAffected(); len(affected) != 1 || affected[0].GetName() != "data" {
		t.Errorf("n2 affects %v, want the volume", affected)
	}
}

func TestWhyNamesSecondNodeThatStartsNoTasks(t *testing.T) {
	drain := func(n *warrenv1.Node) {
		n.Spec = &warrenv1.NodeSpec{Availability: warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN}
	}
	j := mirrorJudge(t, map[string]func(*warrenv1.Node){"n2": drain})
	if got := j.ExplainVolume(j.VolumeByName("data")).GetCauses()[0]; !strings.Contains(got.GetRemedy(), "node activate n2") {
		t.Errorf("got %v, want the drained node", got)
	}
}
