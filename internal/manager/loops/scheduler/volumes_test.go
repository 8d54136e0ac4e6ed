package scheduler

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mounting makes the tasks of a service mount named volumes.
func mounting(names ...string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) {
		for _, name := range names {
			s.Spec.Task.Container.Mounts = append(s.Spec.Task.Container.Mounts,
				&warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: name, Target: "/" + name})
		}
	}
}

func replacing(s *warrenv1.Service) {
	s.Spec.NodeLoss = &warrenv1.NodeLossPolicy{Action: warrenv1.NodeLossAction_NODE_LOSS_ACTION_REPLACE}
}

// hasVolumes is the feature that nodes need for tasks with volumes.
func hasVolumes(n *warrenv1.Node) {
	n.Facts.Features = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES}
}

var isDown = inState(down)

// stored returns a volume and its copies. Each copy is written as a text such as "n1 db.1 db.2":
// its node, and the slots that use it. The last copy in the list was used last.
func stored(name string, copies ...string) []state.Object {
	objects := []state.Object{&warrenv1.Volume{Meta: &warrenv1.Meta{Id: "id-" + name}, Spec: &warrenv1.VolumeSpec{Name: name}}}
	for _, c := range copies {
		fields := strings.Fields(c)
		objects = append(objects, &warrenv1.VolumeCopy{
			Meta:     &warrenv1.Meta{Id: state.VolumeCopyID("id-"+name, fields[0])},
			VolumeId: "id-" + name, VolumeName: name, NodeId: fields[0], Slots: fields[1:], Stored: true,
		})
	}
	return objects
}

// copiesIn returns the copies in a state, in the format of the function `stored`.
func copiesIn(s state.Snapshot) []string {
	var all []string
	for c := range s.VolumeCopies("") {
		all = append(all, strings.Join(append([]string{c.GetVolumeName(), c.GetNodeId()}, c.GetSlots()...), " "))
	}
	slices.Sort(all)
	return all
}

// serviceOf returns a service with its revision.
func serviceOf(name string, edits ...func(*warrenv1.Service)) []state.Object {
	s := statetest.Replicated(name, 1, edits...)
	return []state.Object{s, statetest.Revision(s)}
}

// A schedule can start a job every minute for years. The record of a volume's copy must not grow
// with each run.
func TestVolumeRecordDropsEarlierRunsOfSchedule(t *testing.T) {
	objects := append(stored("data", "n1 db.1 report-7.1 report-8.1 report-8.2 report-x.1 report-2.1"), statetest.Node("n1", hasVolumes))
	h := start(t, append(objects, serviceOf("report-2")...)...)
	run := statetest.Job("report-9", 2, mounting("data"), func(s *warrenv1.Service) { s.Spec.Labels = map[string]string{specs.ScheduleLabel: "report"} })
	h.put(append([]state.Object{run, statetest.Revision(run)}, pending("report-9", 1, 2)...)...)
	if got, want := copiesIn(h.at), []string{"data n1 db.1 report-x.1 report-2.1 report-9.1 report-9.2"}; !slices.Equal(got, want) {
		t.Errorf("got copies %q, want %q", got, want)
	}
}

// Each `job run` without a name creates a service with a new name. The record of a volume's copy
// must not grow with each of these services.
func TestVolumeRecordDropsOldestRemovedServices(t *testing.T) {
	slots := []string{"db.1", "job-0.1", "job-0.2"}
	for i := 1; i <= removedUsers; i++ {
		slots = append(slots, fmt.Sprintf("job-%d.1", i))
	}
	objects := append(stored("data", "n1 "+strings.Join(slots, " ")), statetest.Node("n1", hasVolumes))
	h := start(t, append(objects, serviceOf("db")...)...)
	job := statetest.Job("new", 2, mounting("data"))
	h.put(append([]state.Object{job, statetest.Revision(job)}, pending("new", 1, 2)...)...)
	want := "data n1 db.1 " + strings.Join(slots[3:], " ") + " new.1 new.2"
	if got := copiesIn(h.at); !slices.Equal(got, []string{want}) {
		t.Errorf("got copies %q, want %q", got, want)
	}
}

func TestTaskPlacedOnNodeWithItsVolumeData(t *testing.T) {
	for name, c := range map[string]struct {
		objects []state.Object
		slots   []int  // the slots of the service db
		want    string // the nodes of these slots
		message string // the message of the last slot's task
		copies  []string
	}{
		"the first task creates the volume": {nil, []int{1}, "n1", "", []string{"data n1 db.1"}},
		"each slot has a copy on its own node": {nil, []int{1, 2, 3}, "n1 n2 n3", "",
			[]string{"data n1 db.1", "data n2 db.2", "data n3 db.3"}},
		"two slots share the copy of their node": {nil, []int{1, 2, 3, 4}, "n1 n2 n3 n1", "",
			[]string{"data n1 db.1 db.4", "data n2 db.2", "data n3 db.3"}},
		"the slot's own copy":                          {stored("data", "n2 db.2", "n3 db.1"), []int{1, 2}, "n3 n2", "", []string{"data n2 db.2", "data n3 db.1"}},
		"a copy of another service":                    {stored("data", "n3 backup.1"), []int{1}, "n3", "", []string{"data n3 backup.1 db.1"}},
		"the copy that another service used last":      {stored("data", "n3 backup.1", "n2 backup.2"), []int{1, 2}, "n2 n3", "", []string{"data n2 backup.2 db.1", "data n3 backup.1 db.2"}},
		"all copies belong to other slots":             {stored("data", "n1 db.2"), []int{1}, "n1", "", []string{"data n1 db.2 db.1"}},
		"the copy used last is on a node that is down": {append(stored("data", "n2 backup.1", "n3 backup.2"), statetest.Node("n3", hasVolumes, isDown)), []int{1}, "n2", "", []string{"data n2 backup.1 db.1", "data n3 backup.2"}},
		"the node with the data is down": {append(stored("data", "n3 db.1"), statetest.Node("n3", hasVolumes, isDown)), []int{1}, "",
			"waits for node n3, which has the data of volume data and is down", []string{"data n3 db.1"}},
		"the node with the data is drained": {append(stored("data", "n3 db.1"), statetest.Node("n3", hasVolumes, available(drain))), []int{1}, "",
			"waits for node n3, which has the data of volume data and is drained", []string{"data n3 db.1"}},
		"the node was removed": {stored("data", "n9 db.1"), []int{1}, "n1", "", []string{"data n1 db.1", "data n9"}},
		"a user prefers an empty volume to no task": {slices.Concat(stored("data", "n3 db.1"), []state.Object{statetest.Node("n3", hasVolumes, isDown)}, serviceOf("db", mounting("data"), replacing)), []int{1}, "n1",
			"starts with an empty volume data, because the data is on node n3, which is down", []string{"data n1 db.1", "data n3"}},
		"an older copy instead of an empty volume": {slices.Concat(stored("data", "n2 backup.1", "n3 db.1"), []state.Object{statetest.Node("n3", hasVolumes, isDown)}, serviceOf("db", mounting("data"), replacing)), []int{1}, "n2",
			"uses another copy of volume data, because its own is on node n3, which is down", []string{"data n2 backup.1 db.1", "data n3"}},
		"a volume for each slot": {append(stored("data-2", "n1 db.2"), serviceOf("db", mounting("data-{{.Task.Slot}}"))...), []int{1, 2}, "n2 n1", "", []string{"data-1 n2 db.1", "data-2 n1 db.2"}},
		"copies on several nodes, of which the constraint allows one": {slices.Concat(stored("data", "n1 a.1", "n2 a.2", "n3"), serviceOf("db", mounting("data"), func(s *warrenv1.Service) {
			s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.id==n3"}}
		})), []int{1}, "n3", "", []string{"data n1 a.1", "data n2 a.2", "data n3 db.1"}},
		"two volumes on one node": {slices.Concat(stored("data", "n1 a.1", "n2 a.2"), stored("log", "n2 a.2", "n3 a.3"), serviceOf("db", mounting("data", "log"))), []int{1}, "n2", "",
			[]string{"data n1 a.1", "data n2 a.2 db.1", "log n2 a.2 db.1", "log n3 a.3"}},
		"two volumes on two nodes": {slices.Concat(stored("data", "n1 db.1"), stored("log", "n2 db.1"), serviceOf("db", mounting("data", "log"))), []int{1}, "",
			"no node fits: the data of volumes data and log is on different nodes", []string{"data n1 db.1", "log n2 db.1"}},
		"a file server": {append(serviceOf("db", mounting("data")), &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "nfs"}, Spec: &warrenv1.VolumeSpec{Name: "data", Options: map[string]string{"type": "nfs"}}}),
			[]int{1, 2}, "n1 n2", "", nil},
	} {
		t.Run(name, func(t *testing.T) {
			objects := append([]state.Object{statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes)}, c.objects...)
			for _, o := range append(serviceOf("db", mounting("data")), statetest.Node("n3", hasVolumes)) {
				if !slices.ContainsFunc(objects, func(other state.Object) bool { return state.KeyOf(other) == state.KeyOf(o) }) {
					objects = append(objects, o)
				}
			}
			h := start(t, objects...)
			h.put(pending("db", c.slots...)...)
			var nodes []string
			message := ""
			for _, number := range c.slots {
				for task := range h.at.TasksBySlot("db", uint32(number)) {
					message = task.GetStatus().GetMessage()
					if occupies(task) {
						nodes = append(nodes, task.GetNodeId())
					}
				}
			}
			if got := strings.Join(nodes, " "); got != c.want || message != c.message {
				t.Errorf("got nodes %q and %q, want %q and %q", got, message, c.want, c.message)
			}
			if got := copiesIn(h.at); !slices.Equal(got, c.copies) {
				t.Errorf("got copies %q, want %q", got, c.copies)
			}
		})
	}
}

func TestNewVolumeCreatedWhereAllItsServicesFit(t *testing.T) {
	for constraint, want := range map[string]string{
		"node.labels.disk==ssd": "n2 n2",
		"node.labels.disk==no":  "n1 ", // the other service can still run
	} {
		objects := slices.Concat(serviceOf("db", mounting("data")), serviceOf("backup", mounting("data"), placed(&warrenv1.Placement{Constraints: []string{constraint}})))
		h := start(t, append(objects, statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes, labelled("disk", "ssd")))...)
		h.put(pending("db", 1)...)
		h.put(pending("backup", 1)...)
		var nodes []string
		for _, service := range []string{"db", "backup"} {
			for task := range h.at.TasksBySlot(service, 1) {
				nodes = append(nodes, task.GetNodeId())
			}
		}
		if got := strings.Join(nodes, " "); got != want {
			t.Errorf("%s: got nodes %q, want %q", constraint, got, want)
		}
	}
}

// Slot old.1 has moved from n1 to n2. One transaction changed both copies, so they have the same
// version. The copy that has a slot is then the newer one.
func TestNewServiceUsesNewestCopyOfVolume(t *testing.T) {
	h := start(t, append(serviceOf("db", mounting("data")), statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes))...)
	transaction := state.New(statetest.Epoch)
	for _, o := range stored("data", "n1", "n2 old.1") {
		transaction.Create(o)
	}
	statetest.Commit(t, h.log, transaction)
	h.observe()
	h.put(pending("db", 1)...)
	for task := range h.at.Tasks() {
		if task.GetNodeId() != "n2" {
			t.Errorf("got node %q, want n2", task.GetNodeId())
		}
	}
}

// A backup has changed the record of the old copy on n1 after the last use of the copy on n2. When a
// task uses the copy on n1 again, this copy is the newest.
func TestBackupOfOldCopyIsNoUse(t *testing.T) {
	h := start(t, append(serviceOf("db", mounting("data")), statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes))...)
	copies := stored("data", "n1 old.1", "n2 new.1")
	h.put(copies[0], copies[2])
	copies[1].(*warrenv1.VolumeCopy).UsedAt = 1
	h.put(copies[1])
	h.put(pending("db", 1)...)
	for task := range h.at.Tasks() {
		if task.GetNodeId() != "n2" {
			t.Errorf("got node %q, want n2", task.GetNodeId())
		}
	}
	old := serviceOf("old", mounting("data"))
	h.put(append(old, pending("old", 1)...)...)
	if c := h.at.VolumeCopy("id-data", "n1"); c.GetUsedAt() != 0 || state.LastUse(c) <= state.LastUse(h.at.VolumeCopy("id-data", "n2")) {
		t.Errorf("the copy that was used last is %v", c)
	}
}

func TestWaitingTaskMovesWithItsVolumeData(t *testing.T) {
	nodes := []state.Object{statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes, isDown), statetest.Node("n3", hasVolumes)}
	for name, c := range map[string]struct {
		change func(*harness)
		want   string
	}{
		"its node is back": {func(h *harness) { h.editNode("n2", inState(warrenv1.NodeState_NODE_STATE_READY)) }, "n2"},
		"the data has moved": {func(h *harness) {
			statetest.Remove(h.t, h.store, state.KeyOf(h.at.VolumeCopy("id-data", "n2")))
			h.put(stored("data", "n3 db.1")[1])
		}, "n3"},
		"its node was removed": {func(h *harness) {
			statetest.Remove(h.t, h.store, state.KeyOf(h.at.Node("n2")))
			h.observe()
			h.settle()
		}, "n1"},
		"a user prefers an empty volume": {func(h *harness) { h.editService("db", replacing) }, "n1"},
		"nothing":                        {func(*harness) {}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := start(t, slices.Concat(nodes, stored("data", "n2 db.1"), serviceOf("db", mounting("data")))...)
			h.put(pending("db", 1)...)
			c.change(h)
			for task := range h.at.Tasks() {
				if task.GetNodeId() != c.want {
					t.Errorf("got node %q, want %q: %s", task.GetNodeId(), c.want, task.GetStatus().GetMessage())
				}
			}
		})
	}
}

// Node n2 has not reported that it has the copy. If n2 is connected, the copy was never created,
// and the task can run on another node. If n2 is not connected, it may have the data, so the task
// waits.
func TestUnreportedVolumeCopyOfConnectedNodeIgnored(t *testing.T) {
	for name, c := range map[string]struct {
		node warrenv1.NodeState
		want string
	}{
		"the node is connected":     {warrenv1.NodeState_NODE_STATE_READY, "n1"},
		"the node is not connected": {warrenv1.NodeState_NODE_STATE_UNKNOWN, ""},
	} {
		t.Run(name, func(t *testing.T) {
			objects := stored("data", "n2 db.1")
			objects[1].(*warrenv1.VolumeCopy).Stored = false
			h := start(t, slices.Concat(objects, serviceOf("db", mounting("data")), []state.Object{
				statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes, inState(c.node)),
			})...)
			h.put(pending("db", 1)...)
			for task := range h.at.Tasks() {
				if task.GetNodeId() != c.want {
					t.Errorf("got node %q, want %q", task.GetNodeId(), c.want)
				}
			}
		})
	}
}

func TestTaskWaitsWhileOldVolumeCopyIsDeleted(t *testing.T) {
	objects := stored("data", "n1 old.1")
	objects[1].(*warrenv1.VolumeCopy).Deleting = true
	global := statetest.Global("log", mounting("data"))
	h := start(t, slices.Concat(objects, serviceOf("db", mounting("data")), []state.Object{statetest.Node("n1", hasVolumes), global, statetest.Revision(global)})...)
	h.put(append(pending("db", 1), statetest.Task("g", "log", 0, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)))...)
	for task := range h.at.Tasks() {
		if want := "waits for node n1, which is still deleting old data of volume data"; task.GetStatus().GetMessage() != want {
			t.Errorf("got task %v, want %q", task, want)
		}
	}
	statetest.Remove(t, h.store, state.KeyOf(objects[1]))
	h.observe()
	h.settle()
	for task := range h.at.Tasks() {
		if !occupies(task) {
			t.Errorf("task %v still waits", task)
		}
	}
	if got, want := copiesIn(h.at), []string{"data n1 log.n1 db.1"}; !slices.Equal(got, want) {
		t.Errorf("got copies %q, want %q", got, want)
	}
}

func TestTaskWithVolumeNotPlacedOnOldAgent(t *testing.T) {
	h := start(t, append(serviceOf("db", mounting("data")), statetest.Node("n1"))...)
	h.put(pending("db", 1)...)
	for task := range h.at.Tasks() {
		if want := "no node fits: 1 node: 1 has an agent that is too old for volumes (n1)"; task.GetStatus().GetMessage() != want {
			t.Errorf("got %q, want %q", task.GetStatus().GetMessage(), want)
		}
	}
}

func TestTaskWithNewContainerSettingsNotPlacedOnOldAgent(t *testing.T) {
	h := start(t, append(serviceOf("db", func(s *warrenv1.Service) { s.Spec.Task.Container.Privileged = true }), statetest.Node("n1", hasVolumes))...)
	h.put(pending("db", 1)...)
	for task := range h.at.Tasks() {
		if want := "no node fits: 1 node: 1 has an agent that is too old for settings such as --dns, --device and --privileged (n1)"; task.GetStatus().GetMessage() != want {
			t.Errorf("got %q, want %q", task.GetStatus().GetMessage(), want)
		}
	}
}

func TestVolumeCopyOnNodeOfOtherPlatformIgnored(t *testing.T) {
	db := serviceOf("db", mounting("data"))
	db[1].(*warrenv1.Revision).ImagePlatforms = []string{"linux/amd64"}
	arm := func(n *warrenv1.Node) { n.Facts.Arch = "arm64" }
	h := start(t, slices.Concat(db, stored("data", "n1 a.1", "n2 a.2"), []state.Object{statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes, arm)})...)
	h.put(pending("db", 1)...)
	h.wantWhere("db", "n1 1")
}

// A user creates the volume after the scheduler has decided to create it, but before the decision
// is written. The write is refused, and the scheduler decides again.
func TestPlacementWithVolumeRetriedAfterConflict(t *testing.T) {
	h := start(t, append(serviceOf("db", mounting("data")), statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes))...)
	statetest.Put(t, h.store, pending("db", 1, 2, 3)...)
	h.observe()
	h.decide(func() { statetest.Put(t, h.store, stored("data")...) })
	h.settle()
	if got, want := copiesIn(h.at), []string{"data n1 db.1 db.3", "data n2 db.2"}; !slices.Equal(got, want) {
		t.Errorf("got copies %q, want %q", got, want)
	}
	if c := h.at.VolumeCopy("id-data", "n1"); c == nil {
		t.Error("the copies belong to another volume")
	}
}

// dataWorld is a cluster with random changes, whose services keep data in volumes.
type dataWorld struct {
	*harness
	*rand.Rand
	serial int
}

// TestSlotsPlacedOnNodesWithTheirVolumes makes random changes and checks each new placement against
// a simple model of the rules: see checkHomes.
func TestSlotsPlacedOnNodesWithTheirVolumes(t *testing.T) {
	for seed := range uint64(150) {
		w := &dataWorld{harness: start(t), Rand: rand.New(rand.NewPCG(seed, 0))}
		for i := range 4 {
			w.put(statetest.Node(fmt.Sprintf("n%d", i), hasVolumes))
		}
		for i, names := range [][]string{{"shared"}, {"shared"}, {"own-{{.Task.Slot}}"}, {"shared", "own-{{.Task.Slot}}"}, {}} {
			edits := []func(*warrenv1.Service){mounting(names...)}
			if i == 1 {
				edits = append(edits, replacing)
			}
			w.put(serviceOf(fmt.Sprintf("s%d", i), edits...)...)
		}
		for range 60 {
			before := w.at
			w.happen()
			if err := checkHomes(before, w.at); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			fresh := newView()
			fresh.load(w.at)
			if got, want := digest(w.s.view), digest(fresh); got != want {
				t.Fatalf("seed %d: got view\n%s\nwant\n%s", seed, got, want)
			}
		}
	}
}

// happen makes one random change.
func (w *dataWorld) happen() {
	w.serial++
	w.now = w.now.Add(time.Second)
	node := fmt.Sprintf("n%d", w.IntN(4))
	live := slices.DeleteFunc(slices.Collect(w.at.Tasks()), func(t *warrenv1.Task) bool { return lifecycle.Ended(t.GetStatus().GetState()) })
	copies := slices.Collect(w.at.VolumeCopies(""))
	switch what := w.IntN(10); {
	case what < 3:
		service, number := fmt.Sprintf("s%d", w.IntN(5)), uint32(1+w.IntN(3))
		if len(slot.At(w.at, service, slot.Key{Number: number}).Live) == 0 {
			w.put(statetest.Task(fmt.Sprintf("t%d", w.serial), service, number, "", statetest.In(warrenv1.TaskState_TASK_STATE_PENDING)))
		}
	case what < 5 && len(live) > 0:
		w.edit(live[w.IntN(len(live))].GetMeta().GetId(), func(t *warrenv1.Task) { t.Status.State = warrenv1.TaskState_TASK_STATE_FAILED })
	case what < 7:
		s := []warrenv1.NodeState{warrenv1.NodeState_NODE_STATE_READY, warrenv1.NodeState_NODE_STATE_READY, warrenv1.NodeState_NODE_STATE_DOWN, warrenv1.NodeState_NODE_STATE_UNKNOWN}[w.IntN(4)]
		w.editNode(node, inState(s))
	case len(copies) > 0 && what < 9:
		tx := state.New(w.now)
		state.Update(tx, copies[w.IntN(len(copies))], func(c *warrenv1.VolumeCopy) { c.Stored = true })
		statetest.Commit(w.t, w.log, tx)
		w.observe()
		w.settle()
	case len(copies) > 0:
		c := copies[w.IntN(len(copies))]
		if !slices.ContainsFunc(live, func(t *warrenv1.Task) bool { return t.GetNodeId() == c.GetNodeId() }) {
			statetest.Remove(w.t, w.store, state.KeyOf(c))
			w.observe()
			w.settle()
		}
	}
}

// checkHomes checks the tasks that were placed between two states: if a copy of a volume was stored
// for the slot of a task, the task must be on a node with such a copy. There is one exception: if a
// service replaces tasks whose node is down, copies on nodes that are down do not count.
func checkHomes(before, after state.Snapshot) error {
	for t := range after.Tasks() {
		if !occupies(t) || occupies(before.Task(t.GetMeta().GetId())) {
			continue
		}
		service := after.Service(t.GetServiceId())
		for _, m := range namedVolumes(service.GetSpec().GetTask()) {
			homes := map[string]bool{}
			for c := range before.VolumeCopies("") {
				lost := service.GetSpec().GetNodeLoss() != nil && after.Node(c.GetNodeId()).GetStatus().GetState() == down
				if after.VolumeCopy(c.GetVolumeId(), c.GetNodeId()) == nil {
					continue // the state no longer has this copy, so its data was lost
				}
				if c.GetVolumeName() == volumeName(m, t) && c.GetStored() && slices.Contains(c.GetSlots(), slotOf(t)) && !lost {
					homes[c.GetNodeId()] = true
				}
			}
			if len(homes) > 0 && !homes[t.GetNodeId()] {
				return fmt.Errorf("task %v is on %s, but the data of %s is on %v", t, t.GetNodeId(), volumeName(m, t), slices.Sorted(maps.Keys(homes)))
			}
			if c := after.VolumeCopy(after.VolumeByName(volumeName(m, t)).GetMeta().GetId(), t.GetNodeId()); !slices.Contains(c.GetSlots(), slotOf(t)) {
				return fmt.Errorf("no copy for task %v", t)
			}
		}
	}
	return nil
}

func TestTaskWaitsForCommandThatUsesItsVolume(t *testing.T) {
	objects := stored("data", "n1 db.1")
	held := objects[1].(*warrenv1.VolumeCopy)
	held.Hold = &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_BACKUP, Id: "b1"}
	h := start(t, slices.Concat(objects, serviceOf("db", mounting("data")), []state.Object{statetest.Node("n1", hasVolumes), statetest.Node("n2", hasVolumes)})...)
	h.put(pending("db", 1)...)
	for task := range h.at.Tasks() {
		if want := "waits for the end of the backup of volume data on node n1"; task.GetStatus().GetMessage() != want {
			t.Errorf("got task %v, want %q", task, want)
		}
	}
	h.put(stored("data", "n1 db.1")[1])
	for task := range h.at.Tasks() {
		if !occupies(task) || task.GetNodeId() != "n1" {
			t.Errorf("got task %v, want it on n1", task)
		}
	}
}
