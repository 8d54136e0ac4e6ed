package volumeops_test

import (
	"slices"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/loops/schedules"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const thirdNode = "cccccccccccccccc"

// mirrorLab has the nodes n1 to n3 with DRBD, and a service db with the volume "data". It runs no
// control loops, so the tests write their decisions.
type mirrorLab struct {
	*TLSServer
	warrenv1connect.VolumeServiceClient
}

func newMirrorLab(t *testing.T, objects ...state.Object) mirrorLab {
	t.Helper()
	for i, id := range []string{FirstNode, SecondNode, thirdNode} {
		n := NodeWithSubnet(id, []string{"n1", "n2", "n3"}[i], i+1)
		statetest.CanMirror(n)
		objects = append(objects, n)
	}
	db := statetest.Replicated("db", 1, func(s *warrenv1.Service) {
		s.Spec.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
	})
	r := ServeTLS(t, append(objects, db, statetest.Revision(db))...)
	return mirrorLab{r, warrenv1connect.NewVolumeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))}
}

// write commits the transaction that `build` creates. Any goroutine may call it.
func (l mirrorLab) write(build func(state.Snapshot, *state.Transaction)) {
	w := requests.Writer{Store: l.Store, Proposer: l.Proposer()}
	if _, err := w.Do(l.T.Context(), func(s state.Snapshot, t *state.Transaction) error { build(s, t); return nil }); err != nil {
		l.T.Error(err)
	}
}

func (l mirrorLab) changeMirror(id string, edit func(*warrenv1.Mirror)) {
	l.write(func(s state.Snapshot, t *state.Transaction) { state.Update(t, s.Mirror(id), edit) })
}

// await waits until a condition about the state is true.
func (l mirrorLab) await(done func(state.Snapshot) bool) {
	for {
		changed := l.Store.Changed()
		if done(l.Store.Snapshot()) {
			return
		}
		select {
		case <-changed:
		case <-l.T.Context().Done():
			return
		}
	}
}

// endTask ends the task t1 when a command has stopped it.
func (l mirrorLab) endTask() {
	l.await(func(s state.Snapshot) bool {
		return s.Task("t1").GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING
	})
	l.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Task("t1"), statetest.Ended(warrenv1.TaskState_TASK_STATE_SHUTDOWN, statetest.Epoch))
	})
}

func takeOver(m *warrenv1.Mirror) {
	m.Record.Writer, m.Record.Peer, m.Record.Release, m.MoveTo = m.Record.Peer, m.Record.Writer, false, ""
	statetest.Degraded(m)
}

func volumeData(part *warrenv1.VolumeData) *warrenv1.RelayRequest {
	return &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_VolumeData{VolumeData: part}}
}

// lastOf reads a stream to its end, and returns its last message.
func lastOf[M any](stream interface{ Receive() (*M, error) }, err error) (last *M, _ error) {
	if err != nil {
		return nil, err
	}
	for m, err := range rpc.Messages(stream) {
		if err != nil {
			return last, err
		}
		last = m
	}
	return last, nil
}

func TestBackupOfMirroredVolumeFailsIfDataMayDiffer(t *testing.T) {
	for want, during := range map[string]func(mirrorLab){
		"":                             func(mirrorLab) {},
		"has switched to another node": func(l mirrorLab) { l.changeMirror("data", takeOver) },
		"a task has started": func(l mirrorLab) {
			l.write(func(_ state.Snapshot, t *state.Transaction) { t.Create(statetest.Task("t1", "db", 1, FirstNode)) })
		},
	} {
		l := newMirrorLab(t, statetest.Mirrored("data", FirstNode, SecondNode)...)
		l.Agent(FirstNode, "n1", func(ask *warrenv1.OpenStream, stream AgentStream) {
			during(l)
			_ = stream.Send(volumeData(&warrenv1.VolumeData{Done: ask.GetReadVolume().GetMirrored()}))
		})
		// The writer sends the files, whichever current copy the user names.
		last, err := lastOf(l.BackUpVolume(t.Context(), &warrenv1.BackUpVolumeRequest{Name: "data", Node: "n2"}))
		if want != "" {
			Refused(t, err, connect.CodeAborted, want)
		} else if err != nil || !last.GetDone() || last.GetNode() != "n1" {
			t.Errorf("got %v, %v", last, err)
		}
	}
}

func (l mirrorLab) restore(start *warrenv1.RestoreVolumeStart) (*warrenv1.RestoreVolumeResponse, error) {
	stream, err := l.RestoreVolume(l.T.Context())
	if err != nil {
		return nil, err
	}
	_ = stream.Send(&warrenv1.RestoreVolumeRequest{Start: start}) // CloseAndReceive returns the reason of a failure
	return stream.CloseAndReceive()
}

func TestRestoreHoldsMirroredVolume(t *testing.T) {
	fresh := func(m *warrenv1.Mirror) { m.DataId, m.BeganEmpty = "old", true }
	l := newMirrorLab(t, append(statetest.Mirrored("data", FirstNode, SecondNode, fresh), statetest.Task("t1", "db", 1, FirstNode))...)
	l.Agent(FirstNode, "n1", func(ask *warrenv1.OpenStream, stream AgentStream) {
		s := l.Store.Snapshot()
		if !ask.GetWriteVolume().GetVolume().GetSpec().GetMirrored() || s.Mirror("data").GetHold() == nil ||
			s.Task("t1").GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_SHUTDOWN {
			t.Errorf("the files are written with %v, while the mirror is %v and the task %v", ask, s.Mirror("data"), s.Task("t1"))
		}
		for m, err := range rpc.Messages(stream) {
			if err != nil || m.GetDone() {
				break
			}
		}
		_ = stream.Send(volumeData(&warrenv1.VolumeData{Done: true}))
	})
	_, err := l.restore(&warrenv1.RestoreVolumeStart{Name: "data", Replace: true})
	Refused(t, err, connect.CodeFailedPrecondition, "is in use by db.1")
	_, err = l.restore(&warrenv1.RestoreVolumeStart{Name: "data", Node: "n3", AddCopy: true})
	Refused(t, err, connect.CodeInvalidArgument, "leave out --add-copy")

	go l.endTask()
	res, err := l.restore(&warrenv1.RestoreVolumeStart{Name: "data", Replace: true, Stop: true})
	s := l.Store.Snapshot()
	if m := s.Mirror("data"); err != nil || !slices.Equal(res.GetServices(), []string{"db"}) || m.GetHold() != nil ||
		m.GetDataId() == "old" || m.GetBeganEmpty() || s.VolumeCopy("data", FirstNode) != nil {
		t.Errorf("got %v, %v, and the mirror %v", res, err, m)
	}
}

// The machine of the writer dies during a restore, and its stream stays open.
func TestTakeoverEndsRestoreAndItsHold(t *testing.T) {
	l := newMirrorLab(t, statetest.Mirrored("data", FirstNode, SecondNode)...)
	l.Agent(FirstNode, "n1", func(*warrenv1.OpenStream, AgentStream) {
		l.changeMirror("data", takeOver)
		l.await(func(s state.Snapshot) bool { return s.Mirror("data").GetHold() == nil })
	})
	_, err := l.restore(&warrenv1.RestoreVolumeStart{Name: "data", Replace: true})
	Refused(t, err, connect.CodeAborted, "has switched to another node")
}

// A plain volume in place of the mirrored one would report a successful restore, and tasks would never
// see its files.
func TestMirroredVolumeIsNotRestoredAsPlainVolume(t *testing.T) {
	l := newMirrorLab(t, statetest.Mirrored("data", FirstNode, SecondNode)...)
	l.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Node(FirstNode), func(n *warrenv1.Node) {
			n.Facts.Features, n.Facts.Mirrors = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES}, nil
		})
	})
	_, err := l.restore(&warrenv1.RestoreVolumeStart{Name: "data", Replace: true})
	Refused(t, err, connect.CodeFailedPrecondition, "its agent is too old")

	l.changeMirror("data", func(m *warrenv1.Mirror) { m.Status.State = warrenv1.MirrorState_MIRROR_STATE_WAITING })
	_, err = l.restore(&warrenv1.RestoreVolumeStart{Name: "data", Replace: true})
	Refused(t, err, connect.CodeUnavailable, "because it is waiting", "create it again")
	if s := l.Store.Snapshot(); s.Mirror("data").GetHold() != nil || len(slices.Collect(s.VolumeCopies(""))) > 0 {
		t.Errorf("the restores have left the mirror %v, or plain copies", s.Mirror("data"))
	}
}

func TestNewLeaderRemovesHoldOnMirror(t *testing.T) {
	store := statetest.New(t, statetest.Mirrored("data", FirstNode, SecondNode, func(m *warrenv1.Mirror) { m.Hold = &warrenv1.VolumeHold{Id: "h"} })...)
	if err := volumeops.ReleaseVolumes(store, statetest.NewProposer(store))(t.Context()); err != nil || store.Snapshot().Mirror("data").GetHold() != nil {
		t.Errorf("got %v, %v", store.Snapshot().Mirror("data"), err)
	}
}

// The schedule names the node on which the volume was before its conversion.
func TestScheduledBackupFollowsWriter(t *testing.T) {
	store := statetest.New(t, append(statetest.Mirrored("data", "n1", "n2", takeOver), statetest.Node("n1"), statetest.Node("n2"))...)
	if c := schedules.SavedCopy(store.Snapshot(), &warrenv1.ScheduledVolumeBackup{Volume: "data", Node: "n1"}); c.GetNodeId() != "n2" {
		t.Errorf("got %v", c)
	}
}

func TestMoveOfMirroredVolumeFollowsSwitch(t *testing.T) {
	l := newMirrorLab(t, append(statetest.Mirrored("data", FirstNode, SecondNode), statetest.Task("t1", "db", 1, FirstNode))...)
	_, err := lastOf(l.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", From: "n2", To: "n3"}))
	Refused(t, err, connect.CodeFailedPrecondition, "`warrenctl volume mirror data --node n3`")

	go func() {
		l.await(func(s state.Snapshot) bool { return s.Mirror("data").GetMoveTo() == SecondNode })
		l.changeMirror("data", func(m *warrenv1.Mirror) { m.Record.Release = true })
		l.changeMirror("data", takeOver)
		l.write(func(_ state.Snapshot, t *state.Transaction) { t.Create(statetest.Task("t2", "db", 1, SecondNode)) })
	}()
	last, err := lastOf(l.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", To: "n2"}))
	if err != nil || last.GetDowntime() == nil || last.GetStoppedAt() == nil || !slices.Equal(last.GetTasks(), []string{"db.1"}) ||
		l.Store.Snapshot().Task("t2") == nil {
		t.Errorf("got %v, %v", last, err)
	}
}

func TestMoveOfMirroredVolumeIsWithdrawnIfTargetFails(t *testing.T) {
	l := newMirrorLab(t, statetest.Mirrored("data", FirstNode, SecondNode)...)
	go func() {
		l.await(func(s state.Snapshot) bool { return s.Mirror("data").GetMoveTo() == thirdNode })
		l.write(func(s state.Snapshot, t *state.Transaction) {
			state.Update(t, s.Node(thirdNode), func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN })
		})
	}()
	_, err := lastOf(l.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", To: "n3"}))
	Refused(t, err, connect.CodeUnavailable, "node n3 is down")
	if to := l.Store.Snapshot().Mirror("data").GetMoveTo(); to != "" {
		t.Errorf("the tasks would stop whenever %s returns", to)
	}
}

func TestMoveDoesNotChooseCopyOfOtherVolume(t *testing.T) {
	differ := func(m *warrenv1.Mirror) { m.Status.CopiesDiffer = true }
	l := newMirrorLab(t, append(statetest.Mirrored("data", FirstNode, SecondNode), statetest.Mirrored("log", FirstNode, SecondNode, differ)...)...)
	l.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Service("db"), func(db *warrenv1.Service) {
			c := db.GetSpec().GetTask().GetContainer()
			c.Mounts = append(c.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "log", Target: "/log"})
		})
	})
	_, err := lastOf(l.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", To: "n2"}))
	Refused(t, err, connect.CodeFailedPrecondition, "volume log would move too, but its two copies differ")
}

// After a drain, the task has no node, but it still needs both volumes on one node.
func TestPlainVolumeOfWaitingTaskMovesOnlyWhereMirrorCanFollow(t *testing.T) {
	objects := append(volumeOn(FirstNode), statetest.Mirrored("log", FirstNode, SecondNode)...)
	l := newMirrorLab(t, objects...)
	l.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Revision("db", 1), func(r *warrenv1.Revision) {
			c := r.GetTask().GetContainer()
			c.Mounts = append(c.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "log", Target: "/log"})
		})
		state.Update(t, s.VolumeCopy("v1", FirstNode), func(c *warrenv1.VolumeCopy) { c.Slots = []string{"db.1"} })
		state.Update(t, s.Node(thirdNode), func(n *warrenv1.Node) { n.Facts.Mirrors = nil })
		t.Create(statetest.Task("t1", "db", 1, ""))
	})
	_, err := lastOf(l.MoveVolume(t.Context(), &warrenv1.MoveVolumeRequest{Name: "data", To: "n3"}))
	Refused(t, err, connect.CodeFailedPrecondition, "the tasks also need mirrored volume log")
}

// importing returns an agent that converts a volume. It calls `last` instead of ending the last pass.
func importing(last func(AgentStream) error) func(*warrenv1.OpenStream, AgentStream) {
	return func(_ *warrenv1.OpenStream, stream AgentStream) {
		for stream.Send(volumeData(&warrenv1.VolumeData{Done: true})) == nil {
			m, err := stream.Receive()
			if err != nil || m.GetDone() && last(stream) == nil {
				return
			}
		}
	}
}

func TestConversionStopsTasksOnlyForLastPass(t *testing.T) {
	l := newMirrorLab(t, append(volumeOn(FirstNode), statetest.Task("t1", "db", 1, FirstNode))...)
	l.Agent(FirstNode, "n1", importing(func(stream AgentStream) error {
		s := l.Store.Snapshot()
		if hold := s.VolumeCopy("v1", FirstNode).GetHold().GetId(); hold == "" || s.Mirror("v1").GetRecord().GetImportHold() != hold ||
			s.Task("t1").GetStatus().GetState() != warrenv1.TaskState_TASK_STATE_SHUTDOWN {
			t.Errorf("the last pass began with the hold %q, the mirror %v and the task %v", hold, s.Mirror("v1"), s.Task("t1"))
		}
		defer l.write(func(s state.Snapshot, t *state.Transaction) {
			state.Update(t, s.Volume("v1"), func(v *warrenv1.Volume) { v.Spec.Mirrored = true })
			t.Create(statetest.Task("t2", "db", 1, FirstNode))
		})
		return stream.Send(volumeData(&warrenv1.VolumeData{Done: true}))
	}))
	go l.endTask()
	last, err := lastOf(l.MirrorVolume(t.Context(), &warrenv1.MirrorVolumeRequest{Name: "data", SizeBytes: 1 << 30, Node: "n3"}))
	if err != nil || last.GetDowntime() == nil || !slices.Equal(last.GetTasks(), []string{"db.1"}) ||
		l.Store.Snapshot().Mirror("v1").GetRecord().GetPeer().GetNodeId() != thirdNode {
		t.Errorf("got %v, %v", last, err)
	}
}

func TestFailedConversionKeepsPlainVolume(t *testing.T) {
	l := newMirrorLab(t, volumeOn(FirstNode)...)
	l.Agent(FirstNode, "n1", importing(func(stream AgentStream) error {
		return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Error{Error: "choose a larger --size"}})
	}))
	_, err := lastOf(l.MirrorVolume(t.Context(), &warrenv1.MirrorVolumeRequest{Name: "data", SizeBytes: 1 << 30}))
	Refused(t, err, connect.CodeFailedPrecondition, "stays a plain volume", "choose a larger --size")
	if c := l.Store.Snapshot().VolumeCopy("v1", FirstNode); c.GetHold() != nil || !state.Usable(c) {
		t.Errorf("got the copy %v", c)
	}
}

func TestConversionRefusesUnclearData(t *testing.T) {
	l := newMirrorLab(t, volumeOn(FirstNode, SecondNode)...)
	_, err := lastOf(l.MirrorVolume(t.Context(), &warrenv1.MirrorVolumeRequest{Name: "data"}))
	Refused(t, err, connect.CodeInvalidArgument, "--size")
	_, err = lastOf(l.MirrorVolume(t.Context(), &warrenv1.MirrorVolumeRequest{Name: "data", SizeBytes: 1 << 30}))
	Refused(t, err, connect.CodeFailedPrecondition, "separate copies on n1, n2")
	if m := l.Store.Snapshot().Mirror("v1"); m != nil {
		t.Errorf("got %v", m)
	}
}

func TestVolumeWithoutDataIsConvertedAtOnce(t *testing.T) {
	l := newMirrorLab(t, volumeOn()...)
	_, err := lastOf(l.MirrorVolume(t.Context(), &warrenv1.MirrorVolumeRequest{Name: "data", SizeBytes: 1 << 30}))
	s := l.Store.Snapshot()
	if r := s.Mirror("v1").GetRecord(); err != nil || !s.Volume("v1").GetSpec().GetMirrored() || r.GetImportHold() != "" || r.GetPeer() == nil {
		t.Errorf("got %v, %v, %v", err, s.Volume("v1"), r)
	}
}
