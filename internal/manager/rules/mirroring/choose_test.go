package mirroring_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

type nodeEdits = map[string]func(*warrenv1.Node)

// fourNodes returns a state with the nodes n1 to n4, which can have copies, and the given objects.
func fourNodes(t *testing.T, edits nodeEdits, objects ...[]state.Object) *state.Store {
	all := []state.Object{statetest.Cluster()}
	for i := 1; i <= 4; i++ {
		n := statetest.Node(fmt.Sprint("n", i), statetest.CanMirror)
		if edit := edits[n.GetMeta().GetId()]; edit != nil {
			edit(n)
		}
		all = append(all, n)
	}
	return statetest.New(t, append(all, slices.Concat(objects...)...)...)
}

func inZone(zone string) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { n.Spec.Labels = map[string]string{"zone": zone} }
}

func nodeDown(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }
func nodeSilent(n *warrenv1.Node) {
	n.Status.State, n.Facts.Mirrors = warrenv1.NodeState_NODE_STATE_UNKNOWN, nil
}
func nodeDrained(n *warrenv1.Node) {
	n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}
func nodePaused(n *warrenv1.Node) {
	n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE
}
func oldAgent(n *warrenv1.Node)  { n.Facts.Features = nil }
func noModule(n *warrenv1.Node)  { n.Facts.Mirrors.Missing = "install linux-modules-extra" }
func smallDisk(n *warrenv1.Node) { n.Facts.Mirrors.FreeBytes = 1 << 30 }

// user returns a service with a constraint, which may be empty, and volumes.
func user(constraint string, volumes ...string) []state.Object {
	return []state.Object{statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		s.Spec.Placement = &warrenv1.Placement{Constraints: strings.Fields(constraint)}
		for _, name := range volumes {
			s.Spec.Task.Container.Mounts = append(s.Spec.Task.Container.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: name})
		}
	})}
}

func differ(m *warrenv1.Mirror) { m.Status.CopiesDiffer = true }

func plainOn(name, node string) []state.Object {
	return []state.Object{
		&warrenv1.Volume{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.VolumeSpec{Name: name}},
		&warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: name + "/" + node}, VolumeId: name, NodeId: node, Stored: true, Slots: []string{"db.1"}},
	}
}

func newVolume(name string) *warrenv1.Volume {
	return &warrenv1.Volume{Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.VolumeSpec{Name: name, Mirrored: true, SizeBytes: 1 << 30}}
}

func TestNodesOfNewVolume(t *testing.T) {
	global := user("", "data")
	global[0].(*warrenv1.Service).Spec.Mode = &warrenv1.ServiceSpec_Global{Global: &warrenv1.GlobalMode{}}
	creating := statetest.Mirrored("big", "n1", "n2", func(m *warrenv1.Mirror) { m.Record.Version, m.Record.SizeBytes = 1, 100<<30 })
	for name, c := range map[string]struct {
		nodes   nodeEdits
		objects []state.Object
		want    string // the writer and the peer, or a part of the error or of the first warning
	}{
		"other zone":       {nodeEdits{"n1": inZone("a"), "n2": inZone("a"), "n4": inZone("b")}, nil, "n1 n4"},
		"support and room": {nodeEdits{"n1": noModule, "n2": smallDisk}, nil, "n3 n4"},
		"closed nodes":     {nodeEdits{"n1": nodeDrained, "n3": nodePaused}, nil, "n2 n4"},
		"fewest copies":    {nil, statetest.Mirrored("other", "n1", "n2"), "n3 n4"},
		"placement":        {nil, user("node.id!=n1 node.id!=n3", "data"), "n2 n4"},
		"placement before zone": {nodeEdits{"n1": inZone("a"), "n2": inZone("b"), "n3": inZone("a")},
			user("node.labels.zone==a", "data"), "n1 n3"},
		"other mirrored volume": {nil, append(user("", "data", "log"), statetest.Mirrored("log", "n4", "n2")...), "n4 n2"},
		"plain volume":          {nil, append(user("", "data", "conf"), plainOn("conf", "n3")...), "n3 n1"},
		"one node": {nodeEdits{"n1": noModule, "n2": noModule, "n3": oldAgent}, nil,
			"only one copy until another node can get the second one: n1, n2: install linux-modules-extra; n3: its agent is too old"},
		"room of copies that do not exist yet": {nodeEdits{"n3": nodeDown, "n4": nodeDown}, creating,
			"no node can get a copy of mirrored volume data: n1, n2: it has room for 0B"},
		"global service": {nil, global, "service db uses it on every node"},
	} {
		s := fourNodes(t, c.nodes, c.objects).Snapshot()
		m, err := mirroring.Plan(s, newVolume("data"), nil)
		r := mirrorwire.Record(m.GetRecord())
		got := r.Writer.Node + " " + r.Peer.Node
		if err != nil {
			got = err.Error()
		} else if r.Peer.Node == "" {
			got = mirroring.Warnings(s, m)[0]
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestConcurrentVolumesGetDifferentPorts(t *testing.T) {
	store := fourNodes(t, nil)
	create := func(s state.Snapshot, name string) *state.Transaction {
		transaction := state.New(statetest.Epoch)
		if _, err := mirroring.Create(s, transaction, newVolume(name), nil); err != nil {
			t.Fatal(err)
		}
		return transaction
	}
	log, before := statetest.NewProposer(store), store.Snapshot()
	statetest.Commit(t, log, create(before, "a"))
	if results, err := log.Propose(t.Context(), create(before, "b")); err != nil || results == nil {
		t.Fatalf("two volumes got the same port: %v", err)
	}
	statetest.Commit(t, log, create(store.Snapshot(), "b"))
}

func TestWishedNodes(t *testing.T) {
	type edit = func(*warrenv1.Mirror)
	backup := func(m *warrenv1.Mirror) {
		m.Hold = &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_BACKUP}
	}
	both := user("", "data", "log")
	for name, c := range map[string]struct {
		nodes               nodeEdits
		edit                edit // of the volume data, on n1 and n2
		objects             []state.Object
		overdue             bool
		moveTo, replacement string
	}{
		"healthy":                   {},
		"same zone":                 {nodes: nodeEdits{"n1": inZone("a"), "n2": inZone("a"), "n3": inZone("b")}},
		"writer down":               {nodes: nodeEdits{"n1": nodeDown}},
		"paused nodes":              {nodes: nodeEdits{"n1": nodePaused, "n2": nodePaused}},
		"peer down":                 {nodes: nodeEdits{"n2": nodeDown}, edit: statetest.Degraded},
		"peer overdue":              {nodes: nodeEdits{"n2": nodeDown, "n3": smallDisk}, edit: statetest.Degraded, overdue: true, replacement: "n4"},
		"peer removed":              {edit: func(m *warrenv1.Mirror) { m.Record.Peer.NodeId = "gone" }, replacement: "n2"},
		"retired node comes last":   {edit: func(m *warrenv1.Mirror) { m.Record.Peer, m.Retired = nil, []string{"n2"} }, replacement: "n3"},
		"peer drained for a reboot": {nodes: nodeEdits{"n2": nodeDrained}},
		"peer drained for long":     {nodes: nodeEdits{"n2": nodeDrained}, overdue: true, replacement: "n3"},
		"peer drained, no other":    {nodes: nodeEdits{"n2": nodeDrained, "n3": noModule, "n4": oldAgent}, overdue: true},
		"peer excluded":             {objects: user("node.id!=n2 node.id!=n3", "data"), replacement: "n4"},
		"all others excluded":       {objects: user("node.id==n1", "data")},
		"writer drained":            {nodes: nodeEdits{"n1": nodeDrained}, moveTo: "n2"},
		"peer reconnects in drain":  {nodes: nodeEdits{"n1": nodeDrained, "n2": nodeSilent}, moveTo: "n2"},
		"peer paused in drain":      {nodes: nodeEdits{"n1": nodeDrained, "n2": nodePaused}, replacement: "n3"},
		"peer overdue in drain":     {nodes: nodeEdits{"n1": nodeDrained}, edit: statetest.Degraded, overdue: true, replacement: "n3"},
		"backup delays drain":       {nodes: nodeEdits{"n1": nodeDrained}, edit: backup},
		"plain volume stays":        {nodes: nodeEdits{"n1": nodeDrained}, objects: append(user("", "data", "conf"), plainOn("conf", "n1")...)},
		"plain volume has moved":    {objects: append(user("", "data", "conf"), plainOn("conf", "n2")...), moveTo: "n2"},
		"move to third node":        {edit: func(m *warrenv1.Mirror) { m.MoveTo = "n4" }, replacement: "n4"},
		"move to node that is down": {nodes: nodeEdits{"n2": nodeDown}, overdue: true, replacement: "n3",
			edit: func(m *warrenv1.Mirror) { statetest.Degraded(m); m.MoveTo = "n2" }},
		"different copies delay drain": {nodes: nodeEdits{"n1": nodeDrained}, edit: differ},
		"user chooses different copy":  {edit: func(m *warrenv1.Mirror) { differ(m); m.MoveTo = "n2" }, moveTo: "n2"},
		"other volume's copies differ": {edit: func(m *warrenv1.Mirror) { m.MoveTo = "n2" },
			objects: append(statetest.Mirrored("log", "n1", "n2", differ), both...)},
		"different copy follows takeover": {nodes: nodeEdits{"n1": nodeDrained}, edit: differ, moveTo: "n2",
			objects: append(statetest.Mirrored("log", "n2", "n1"), both...)},
		"chosen peer": {edit: func(m *warrenv1.Mirror) { m.Replacement = "n4" }, replacement: "n4"},
		"other volume is not ready to switch": {nodes: nodeEdits{"n1": nodeDrained},
			objects: append(statetest.Mirrored("log", "n1", "n2", statetest.Degraded), both...)},
		"other volume has switched first": {objects: append(statetest.Mirrored("log", "n2", "n1"), both...), moveTo: "n2",
			edit: func(m *warrenv1.Mirror) { m.Record.Release = true }},
		"other volume has left the peer": {replacement: "n4",
			objects: append(statetest.Mirrored("log", "n1", "n4", func(m *warrenv1.Mirror) { m.Retired = []string{"n2"} }), both...)},
	} {
		edits := slices.DeleteFunc([]edit{c.edit}, func(e edit) bool { return e == nil })
		s := fourNodes(t, c.nodes, statetest.Mirrored("data", "n1", "n2", edits...), c.objects).Snapshot()
		if moveTo, replacement := mirroring.Wishes(s, s.Mirror("data"), c.overdue); moveTo != c.moveTo || replacement != c.replacement {
			t.Errorf("%s: got move to %q and replacement %q, want %q and %q", name, moveTo, replacement, c.moveTo, c.replacement)
		}
	}
}

func TestChosenPeerMustSuitServices(t *testing.T) {
	for constraint, want := range map[string]string{"node.id!=n3": "service db could not run on node n3", "node.id==n1": "<nil>", "": "<nil>"} {
		s := fourNodes(t, nil, statetest.Mirrored("data", "n1", "n2"), user(constraint, "data")).Snapshot()
		if err := mirroring.CheckPeer(s, s.Mirror("data"), s.Node("n3")); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("with %q, got %v, want %s", constraint, err, want)
		}
	}
}
