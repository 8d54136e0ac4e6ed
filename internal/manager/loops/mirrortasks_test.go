package loops_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops"
	"github.com/cuemby/warren/internal/manager/loops/looptest"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/loops/scheduler"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// site runs the control loops that create, place and stop tasks, with ideal agents and an ideal arbiter.
// Its time stands still unless a loop waits, so the tests also show that a takeover waits for no timer.
type site struct {
	t     *testing.T
	store *state.Store
	log   *statetest.Proposer
	loops []runner.Loop
	feeds []*state.Feed
	now   time.Time
	// stalled is set if no resync ends. noTakeover is set if the arbiter does not react to lost nodes.
	stalled, noTakeover bool
}

// newSite returns a settled cluster with the nodes n1 to n4, and the given objects.
func newSite(t *testing.T, objects ...[]state.Object) *site {
	all := []state.Object{statetest.Cluster()}
	for i := 1; i <= 4; i++ {
		all = append(all, statetest.Node(fmt.Sprint("n", i), statetest.CanMirror, func(n *warrenv1.Node) {
			n.Facts.Features = append(n.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_HELD_TASKS,
				warrenv1.AgentFeature_AGENT_FEATURE_SHARED_NAMESPACES)
		}))
	}
	s := &site{t: t, store: statetest.New(t, append(all, slices.Concat(objects...)...)...), now: statetest.Epoch}
	s.log = statetest.NewProposer(s.store)
	for _, l := range loops.New(loops.Dependencies{NewID: statetest.Counter("t"), LeadingSince: statetest.Epoch}) {
		if slices.Contains([]string{"replicas", "jobs", "rollout", "scheduler", "liveness"}, l.Declare().Name) {
			at, feed := s.store.Watch()
			l.Reset(at)
			s.loops, s.feeds = append(s.loops, looptest.Strict(l, func(err error) { t.Error(err) })), append(s.feeds, feed)
		}
	}
	s.settle()
	return s
}

func (s *site) at() state.Snapshot { return s.store.Snapshot() }

// settle runs everything until the state no longer changes.
func (s *site) settle() {
	s.t.Helper()
	for range 200 {
		before, again := s.at().Index(), false
		for i, l := range s.loops {
			batch := s.feeds[i].Take()
			l.Observe(batch.Snapshot, batch.Changes)
			d := l.Decide(batch.Snapshot, s.now)
			again = again || !d.Wake.IsZero() && !d.Wake.After(s.now)
			for _, p := range d.Proposals {
				if results, err := s.log.Propose(context.Background(), p.Transaction); err != nil {
					s.t.Fatal(err)
				} else if results != nil {
					l.Refused(p)
					again = true
				}
			}
		}
		s.runAgents()
		s.runArbiter()
		if s.at().Index() == before && !again {
			return
		}
	}
	s.t.Fatal("the cluster does not come to rest")
}

// pass lets time pass.
func (s *site) pass(d time.Duration) {
	s.t.Helper()
	s.now = s.now.Add(d)
	s.settle()
}

func change[T state.Object](s *site, o T, edit func(T)) {
	s.t.Helper()
	after := proto.Clone(o).(T)
	if edit(after); !proto.Equal(o, after) {
		t := state.New(s.now)
		state.Update(t, o, edit)
		statetest.Commit(s.t, s.log, t)
	}
}

func (s *site) isUp(node string) bool {
	return s.at().Node(node).GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY
}

func (s *site) runAgents() {
	for task := range s.at().Tasks() {
		if slot.Unassigned(task) || lifecycle.Ended(task.GetStatus().GetState()) || !s.isUp(task.GetNodeId()) {
			continue
		}
		change(s, task, func(task *warrenv1.Task) {
			switch status := task.GetStatus(); {
			case !lifecycle.Wanted(task):
				status.State, status.Serving = warrenv1.TaskState_TASK_STATE_SHUTDOWN, false
			case task.GetHeld():
				status.Prepared = true
			case !slot.Running(task):
				if m := mirroring.TakenOver(s.at(), task); m != nil {
					s.t.Errorf("%s starts on node %s, which is not the writer of %s", task.GetServiceName(), task.GetNodeId(), m.GetVolumeName())
				}
				status.State, status.Attempt, status.StartedAt = warrenv1.TaskState_TASK_STATE_RUNNING, 1, timestamppb.New(s.now)
				fallthrough
			default:
				status.Serving, status.Message, status.Reason = true, "", nil
			}
		})
	}
	for c := range s.at().VolumeCopies("") {
		if s.at().Volume(c.GetVolumeId()).GetSpec().GetMirrored() && !c.GetSuperseded() {
			s.t.Errorf("the mirrored volume %s has a plain copy on %s", c.GetVolumeName(), c.GetNodeId())
		}
		change(s, c, func(c *warrenv1.VolumeCopy) { c.Stored = true })
	}
}

func (s *site) runArbiter() {
	for m := range s.at().Mirrors() {
		moveTo, replacement := mirroring.Wishes(s.at(), m, false)
		r := mirrorwire.Record(m.GetRecord())
		switchOver := func() { r.Writer, r.Peer, r.Stage, r.Release = r.Peer, r.Writer, mirror.Alone, false }
		switch paired := r.Stage == mirror.Mirrored; {
		case !r.Formatted:
		case !s.isUp(r.Writer.Node):
			if paired && s.isUp(r.Peer.Node) && !s.noTakeover {
				switchOver()
			}
		case r.Release && len(mirroring.Tasks(s.at(), m)) == 0:
			switchOver()
		case paired && (!s.isUp(r.Peer.Node) || replacement != ""):
			r.Stage = mirror.Alone
		case paired:
			r.Release = r.Release || moveTo == r.Peer.Node
		case replacement != "":
			r.Peer.Node = replacement
		case s.isUp(r.Peer.Node) && !s.stalled:
			r.Stage = mirror.Mirrored
		}
		change(s, m, func(m *warrenv1.Mirror) {
			if m.Record = mirrorwire.RecordMessage(r); m.GetMoveTo() == r.Writer.Node {
				m.MoveTo = ""
			}
		})
	}
}

func (s *site) node(id string, edit func(*warrenv1.Node)) {
	s.t.Helper()
	change(s, s.at().Node(id), edit)
	s.settle()
}

func (s *site) mirror(name string, edit func(*warrenv1.Mirror)) {
	s.t.Helper()
	change(s, s.at().Mirror(name), edit)
	s.settle()
}

func (s *site) add(objects ...[]state.Object) {
	s.t.Helper()
	statetest.Put(s.t, s.store, slices.Concat(objects...)...)
	s.settle()
}

// want compares the tasks that have not ended with texts such as "db.1 on n1" and "db.1 waits for …".
func (s *site) want(tasks ...string) {
	s.t.Helper()
	var got []string
	for task := range s.at().Tasks() {
		switch name := lifecycle.Name(task, ""); {
		case lifecycle.Ended(task.GetStatus().GetState()) || slot.Unassigned(task) && !lifecycle.Wanted(task):
		case slot.Unassigned(task):
			got = append(got, name+" "+task.GetStatus().GetMessage())
		default:
			got = append(got, name+" on "+task.GetNodeId())
		}
	}
	if slices.Sort(got); !slices.Equal(got, tasks) {
		s.t.Errorf("got tasks\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(tasks, "\n"))
	}
}

// wantCopies checks the nodes of the writer and the peer of volumes.
func (s *site) wantCopies(writer, peer string, volumes ...string) {
	s.t.Helper()
	for _, name := range volumes {
		if r := mirrorwire.Record(s.at().Mirror(name).GetRecord()); r.Writer.Node != writer || r.Peer.Node != peer {
			s.t.Errorf("%s is on %s and %s, want %s and %s", name, r.Writer.Node, r.Peer.Node, writer, peer)
		}
	}
}

// wantEnded checks how the last ended task of a service has ended.
func (s *site) wantEnded(service string, is warrenv1.TaskState, why string) {
	s.t.Helper()
	ended := slot.At(s.at(), service, slot.Key{Number: 1}).Ended
	if len(ended) == 0 || ended[0].GetStatus().GetState() != is || ended[0].GetStatus().GetError() != why {
		s.t.Errorf("got the ended tasks %v, want %s: %s", ended, is, why)
	}
}

// wantWhy checks that `why` prints a text for a service, as a cause or as a remedy.
func (s *site) wantWhy(service string, texts ...string) {
	s.t.Helper()
	var all []string
	for _, task := range slot.At(s.at(), service, slot.Key{Number: 1}).Live {
		for _, c := range condition.New(s.at(), s.now).ExplainTask(task).GetCauses() {
			all = append(all, c.GetMessage(), c.GetRemedy())
		}
	}
	for _, text := range texts {
		if !strings.Contains(strings.Join(all, "\n"), text) {
			s.t.Errorf("got the explanation %q, want %q in it", all, text)
		}
	}
}

type serviceEdit = func(*warrenv1.Service)

func service(name string, edits ...serviceEdit) []state.Object {
	s := statetest.Replicated(name, 1, edits...)
	return []state.Object{s, statetest.Revision(s)}
}

func mounts(volumes ...string) serviceEdit {
	return func(s *warrenv1.Service) {
		for _, name := range volumes {
			m := &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: name, Target: "/" + name}
			s.Spec.Task.Container.Mounts = append(s.Spec.Task.Container.Mounts, m)
		}
	}
}

func onlyOn(constraint string) serviceEdit {
	return func(s *warrenv1.Service) { s.Spec.Placement = &warrenv1.Placement{Constraints: []string{constraint}} }
}

func onLoss(action warrenv1.NodeLossAction) serviceEdit {
	return func(s *warrenv1.Service) { s.Spec.NodeLoss = &warrenv1.NodeLossPolicy{Action: action} }
}

func reserves(gib int64) serviceEdit {
	return func(s *warrenv1.Service) { s.Spec.Task.Reservations = &warrenv1.Resources{MemoryBytes: gib << 30} }
}

func replicas(n uint32) serviceEdit {
	return func(s *warrenv1.Service) { s.Spec.GetReplicated().Replicas = n }
}

func dies(n *warrenv1.Node)    { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }
func returns(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_READY }
func drains(n *warrenv1.Node) {
	n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}

const (
	lost     = warrenv1.TaskState_TASK_STATE_LOST
	shutdown = warrenv1.TaskState_TASK_STATE_SHUTDOWN
	replace  = warrenv1.NodeLossAction_NODE_LOSS_ACTION_REPLACE
)

func TestTaskFollowsTakeoverWithEachNodeLossPolicy(t *testing.T) {
	for number := range warrenv1.NodeLossAction_name {
		action := warrenv1.NodeLossAction(number)
		t.Run(action.String(), func(t *testing.T) {
			s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data"), onLoss(action)))
			s.want("db.1 on n3")
			s.noTakeover = true
			s.node("n3", dies)
			s.wantWhy("db", "waits for mirrored volume data, which switches to node n2")
			s.noTakeover = false
			s.settle()
			s.want("db.1 on n2")
			if action != replace {
				s.wantEnded("db", lost, "node n2 has taken over mirrored volume data")
			}
			s.node("n3", returns)
			s.want("db.1 on n2")
			s.wantCopies("n2", "n3", "data")
		})
	}
}

func TestTaskNeverStartsWithoutCurrentCopy(t *testing.T) {
	const waits = "waits for node n3, because no other copy of mirrored volume data is known to be current"
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data"), onLoss(replace)))
	s.node("n2", dies)
	s.node("n3", dies)
	s.node("n2", returns)
	s.want("db.1 " + waits)
	s.mirror("data", func(m *warrenv1.Mirror) {
		m.Status = &warrenv1.MirrorStatus{State: warrenv1.MirrorState_MIRROR_STATE_WAITING, NodeIds: []string{"n3"}, Acceptable: []string{"n2"}}
	})
	s.wantWhy("db", waits, "bring n3 back", "warrenctl volume accept data --node n2")
	statetest.Remove(t, s.store, state.KeyOf(s.at().Node("n3")))
	s.settle()
	s.want("db.1 " + waits)
	statetest.Remove(t, s.store, state.KeyOf(s.at().Mirror("data")))
	s.settle()
	s.want("db.1 waits for mirrored volume data")
}

// The writer's disk has failed, but its node and its task still run.
func TestTaskLostAfterTakeoverFromReadyNode(t *testing.T) {
	job := statetest.Job("dump", 1, mounts("data"))
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data")), []state.Object{job, statetest.Revision(job)})
	s.want("db.1 on n3", "dump.1 on n3")
	s.mirror("data", func(m *warrenv1.Mirror) {
		m.Record.Writer, m.Record.Peer = m.GetRecord().GetPeer(), m.GetRecord().GetWriter()
	})
	s.want("db.1 on n2", "dump.1 on n2")
	s.wantEnded("dump", lost, "node n2 has taken over mirrored volume data")
}

func TestTasksContinueDuringRecovery(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data")))
	s.mirror("data", func(m *warrenv1.Mirror) {
		m.Record.Recovery, m.Record.Writer, m.Record.Peer = "r", m.GetRecord().GetPeer(), m.GetRecord().GetWriter()
		m.Status.NodeIds = []string{"n2"}
	})
	s.add(service("app", mounts("data")))
	s.want("app.1 waits until the restored managers have a report about mirrored volume data from node n2", "db.1 on n3")
	s.mirror("data", func(m *warrenv1.Mirror) { m.Record.Recovery = "" })
	s.want("app.1 on n2", "db.1 on n2")
}

func TestTaskWaitsForCreationHoldAndSupport(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2", func(m *warrenv1.Mirror) { m.Record.Formatted = false }), service("db", mounts("data")))
	s.want("db.1 waits for mirrored volume data, which is being created on node n3")
	s.mirror("data", func(m *warrenv1.Mirror) {
		m.Record.Formatted, m.Hold = true, &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_RESTORE}
	})
	s.want("db.1 waits for the end of the restore of volume data on node n3")
	s.node("n3", func(n *warrenv1.Node) { n.Facts.Mirrors.Missing = "install drbd-utils" })
	s.mirror("data", func(m *warrenv1.Mirror) {
		m.Hold, m.Status.Problems = nil, map[string]string{"n3": "up: drbdsetup-84 is not installed"}
	})
	s.want("db.1 node n3 cannot use mirrored volume data: install drbd-utils")
	s.node("n3", func(n *warrenv1.Node) { n.Facts.Mirrors.Missing = "" })
	s.want("db.1 on n3")
}

func TestTasksUsePlainCopyDuringConversion(t *testing.T) {
	objects := statetest.Mirrored("data", "n3", "n2", func(m *warrenv1.Mirror) { m.Record.Formatted, m.Record.ImportHold = false, "h" })
	objects[0].(*warrenv1.Volume).Spec = &warrenv1.VolumeSpec{Name: "data"}
	plain := &warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: "data/n3"}, VolumeId: "data", VolumeName: "data", NodeId: "n3", Stored: true}
	s := newSite(t, append(objects, plain), service("db", mounts("data")))
	s.want("db.1 on n3")
	change(s, s.at().VolumeCopy("data", "n3"), func(c *warrenv1.VolumeCopy) { c.Superseded = true })
	s.mirror("data", func(m *warrenv1.Mirror) { m.Record.Formatted = true })
	s.add(service("app", mounts("data")))
	s.want("app.1 on n3", "db.1 on n3")
}

func TestDrainKeepsTaskUntilPeerIsCurrent(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data")))
	s.stalled = true
	s.mirror("data", statetest.Degraded)
	s.node("n3", drains)
	s.pass(time.Hour)
	s.want("db.1 on n3", "db.1 waits for mirrored volume data, which switches to node n2")
	if c := condition.New(s.at(), s.now).OfService(s.at().Service("db"), nil); specs.IsProblem(c.GetState()) {
		t.Errorf("the service that waits for the switch has the condition %v", c)
	}
	s.stalled = false
	s.settle()
	s.want("db.1 on n2")
	s.wantEnded("db", shutdown, "")
	s.wantCopies("n2", "n3", "data")
}

func TestDrainWithoutOtherNodeStopsTask(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data"), onlyOn("node.id==n3")))
	s.node("n3", drains)
	s.want("db.1 waits for node n3, which has the data of volume data and is drained")
	s.wantCopies("n3", "n2", "data")
}

func TestVolumeCreatedBeforeServiceMovesToAllowedNode(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n1", "n2"))
	s.stalled = true
	s.add(service("db", mounts("data"), onlyOn("node.id==n4")))
	s.want("db.1 waits for mirrored volume data, which switches to node n4")
	s.stalled = false
	s.settle()
	s.want("db.1 on n4")
	s.wantCopies("n4", "n1", "data")
}

func TestVolumesOfOneTaskShareTheirNodes(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n1", "n2"), statetest.Mirrored("log", "n3", "n4"), service("db", mounts("log", "data")))
	s.want("db.1 on n1")
	s.wantCopies("n1", "n2", "data", "log")
	s.mirror("log", func(m *warrenv1.Mirror) { m.MoveTo = "n3" })
	s.want("db.1 on n3")
	s.wantCopies("n3", "n1", "data", "log")
	s.node("n3", dies)
	s.want("db.1 on n1")
}

func TestReplicasWithOwnVolumesMoveSeparately(t *testing.T) {
	s := newSite(t, statetest.Mirrored("kv-1", "n1", "n2"), statetest.Mirrored("kv-2", "n3", "n4"),
		service("kv", replicas(2), mounts("kv-{{.Task.Slot}}")))
	s.node("n3", dies)
	s.want("kv.1 on n1", "kv.2 on n4")
}

func TestMirroredVolumeReturnsToPlainVolume(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("conf", "data")))
	s.want("db.1 on n3")
	s.node("n3", dies)
	s.want("db.1 no node fits: the data of volumes conf and data is on different nodes")
	s.wantWhy("db", "bring node n3 back")
	s.node("n3", returns)
	s.want("db.1 on n3")
}

func TestPlainVolumeBeginsEmptyBesideTakeoverIfUserAllows(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("cache", "data"), onLoss(replace)))
	s.node("n3", dies)
	s.node("n3", returns)
	s.want("db.1 on n2")
}

func TestSharedPlainVolumeIsCreatedOnWriter(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2", func(m *warrenv1.Mirror) { m.Record.Formatted = false }),
		service("app", mounts("data", "html")), service("web", mounts("html")))
	s.mirror("data", func(m *warrenv1.Mirror) { m.Record.Formatted = true })
	s.want("app.1 on n3", "web.1 on n3")
}

func TestJobDoesNotMoveVolumeOfService(t *testing.T) {
	job := statetest.Job("dump", 1, mounts("data"), onlyOn("node.id==n2"))
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data")), []state.Object{job, statetest.Revision(job)})
	s.want("db.1 on n3", "dump.1 waits for node n3, which has the data of volume data and does not meet node.id==n2")
}

func TestServicesThatRunTogetherFollowVolume(t *testing.T) {
	guest := func(s *warrenv1.Service) { s.Spec.Task.Sharing = &warrenv1.Sharing{Network: "a"} }
	for name, edits := range map[string][2]serviceEdit{"provider": {mounts("data"), mounts()}, "guest": {mounts(), mounts("data")}} {
		t.Run("volume of the "+name, func(t *testing.T) {
			s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("a", edits[0]), service("b", edits[1], guest))
			s.want("a.1 on n3", "b.1 on n3")
			s.node("n3", dies)
			s.want("a.1 on n2", "b.1 on n2")
			s.node("n3", returns)
			s.mirror("data", func(m *warrenv1.Mirror) { m.MoveTo = "n3" })
			s.want("a.1 on n3", "b.1 on n3")
			s.node("n3", drains)
			s.want("a.1 on n2", "b.1 on n2")
		})
	}
}

func TestTaskServesWhileDrainWaitsForChoiceOfCopy(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data")))
	s.mirror("data", func(m *warrenv1.Mirror) { m.Status.CopiesDiffer = true })
	s.node("n3", drains)
	s.pass(time.Hour)
	s.want("db.1 on n3", "db.1 waits for mirrored volume data: its two copies differ, so a user must choose one")
	s.mirror("data", func(m *warrenv1.Mirror) { m.Status.CopiesDiffer = false })
	s.want("db.1 on n2")
}

func TestTakeoverDuringRollout(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data")))
	next := proto.CloneOf(s.at().Service("db"))
	next.Revision, next.PreviousRevision, next.Spec.Task.Container.Image = 2, 1, "db:2"
	change(s, s.at().Node("n3"), func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN })
	s.add([]state.Object{next, statetest.Revision(next)})
	s.node("n3", dies)
	s.pass(time.Minute)
	s.want("db.1 on n2")
	if db := s.at().Service("db"); db.GetRevision() != 2 || db.GetRollout().GetState() != warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE {
		t.Errorf("the rollout is not complete: %v", db.GetRollout())
	}
}

func TestPeerKeepsRoomForTakeover(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data"), reserves(6)))
	s.add(service("web", replicas(3), reserves(6)))
	s.want("db.1 on n3", "web.1 on n1", "web.2 on n4",
		"web.3 no node fits: 4 nodes: 3 lack 6 GiB memory, 1 lacks 6 GiB memory (it keeps room for the takeover of a mirrored volume)")
	s.node("n3", dies)
	if got := slot.At(s.at(), "db", slot.Key{Number: 1}).Live[0]; got.GetNodeId() != "n2" {
		t.Errorf("a waiting task has taken the room: %v", got)
	}
	s.node("n3", returns)
	change(s, s.at().Service("db"), func(db *warrenv1.Service) { db.Removing = true })
	s.settle()
	if got := slot.At(s.at(), "web", slot.Key{Number: 3}).Live[0]; got.GetNodeId() == "" {
		t.Errorf("the room is still reserved: %v", got)
	}
}

func TestTaskThatNeedsPeerNodeTakesStandbyRoom(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), statetest.Mirrored("other", "n2", "n3"),
		service("a", mounts("data"), reserves(6)), service("b", mounts("other"), reserves(6)))
	s.want("a.1 on n3", "b.1 on n2")
}

func TestTrialPredictsTakeover(t *testing.T) {
	s := newSite(t, statetest.Mirrored("data", "n3", "n2"), service("db", mounts("data"), reserves(6)))
	trial, task := scheduler.NewTrial(s.at(), s.now), slot.At(s.at(), "db", slot.Key{Number: 1}).Live[0]
	trial.Retire(task)
	trial.Remove(task)
	for _, c := range [][2]string{{"n3", "n2"}, {"n2", "n3"}} {
		restore := trial.LoseNode(s.at().Node(c[0]))
		node, why := trial.Place(s.at().Service("db"), 1, slot.Key{Number: 1})
		if node != c[1] {
			t.Fatalf("without %s, got node %q, want %s: %s", c[0], node, c[1], why)
		}
		trial.Undo(s.at().Service("db"), 1, slot.Key{Number: 1}, node)
		restore()
	}
}
