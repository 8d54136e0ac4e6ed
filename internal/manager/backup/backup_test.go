package backup_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var now = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func member(id string) *statev1.Member {
	return &statev1.Member{Meta: &warrenv1.Meta{Id: id}, Hostname: id, Addr: id + ":7420"}
}

func removed(name string, until time.Time) *statev1.RemovedMember {
	return &statev1.RemovedMember{Name: name, Until: timestamppb.New(until)}
}

func inState(s warrenv1.NodeState) func(*warrenv1.Node) {
	return func(n *warrenv1.Node) { n.Status.State = s }
}

// cluster returns a store with a cluster that contains these objects, and the cluster's key.
func cluster(t testing.TB, objects ...state.Object) (*state.Store, authority.Key) {
	t.Helper()
	k := authority.NewKey()
	kept, err := authority.Create(statetest.ClusterID, k, now)
	if err != nil {
		t.Fatal(err)
	}
	return statetest.New(t, append(objects, statetest.Cluster(), kept)...), k
}

func take(t testing.TB, s state.Snapshot, k authority.Key) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := backup.Take(&b, s, k, now); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// restored returns the state that the new manager gets from a restoration.
func restored(t testing.TB, r *backup.Restoration) state.Snapshot {
	t.Helper()
	from, err := r.State()
	if err != nil {
		t.Fatal(err)
	}
	store := state.NewStore()
	if err := store.Load(from); err != nil {
		t.Fatal(err)
	}
	return store.Snapshot()
}

func receive(t testing.TB, file []byte, self string) *backup.Restoration {
	t.Helper()
	r, err := backup.Receive(t.TempDir(), bytes.NewReader(file), self, now)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
	return r
}

// Managers renew their own certificates, so the record of a removed one must not expire.
func TestRestoreRevokesManagersForever(t *testing.T) {
	store, k := cluster(t, member("m1"), member("self"))
	after := restored(t, receive(t, take(t, store.Snapshot(), k), "self")).Authority().GetRemoved()
	if len(after) != 1 || after[0].GetName() != "m1" || !after[0].GetUntil().AsTime().Equal(authority.Forever) {
		t.Errorf("got %v, want m1 forever", after)
	}
}

func TestRestoredClusterHasOneManager(t *testing.T) {
	web := statetest.Replicated("web", 2)
	store, k := cluster(t,
		statetest.Node("n1"), statetest.Node("n2", inState(warrenv1.NodeState_NODE_STATE_UNKNOWN)), statetest.Node("n3", inState(warrenv1.NodeState_NODE_STATE_DOWN)),
		web, statetest.Revision(web), statetest.Task("t1", "web", 1, "n1"), member("m1"), member("m2"), member("self"),
		&warrenv1.User{Meta: &warrenv1.Meta{Id: "jo"}})
	statetest.Put(t, store, func() *statev1.Authority {
		kept := proto.CloneOf(store.Snapshot().Authority())
		kept.Removed = []*statev1.RemovedMember{removed("n9", now.Add(time.Hour)), removed("self", now.Add(time.Hour)), removed("old", now.Add(-time.Hour))}
		return kept
	}())
	before := store.Snapshot()
	r := receive(t, take(t, before, k), "self")
	if !r.Key.Equal(k) || r.Header.GetClusterId() != statetest.ClusterID || r.Header.GetIndex() != before.Index() || !r.Header.GetCreatedAt().AsTime().Equal(now) {
		t.Errorf("got header %v", r.Header)
	}
	after := restored(t, r)
	if after.Index() != before.Index() {
		t.Errorf("got index %d, want %d", after.Index(), before.Index())
	}
	for m := range after.Members() {
		t.Errorf("manager %s is still a member", m.GetMeta().GetId())
	}
	var names []string
	for _, m := range after.Authority().GetRemoved() {
		names = append(names, m.GetName())
	}
	slices.Sort(names)
	if got := strings.Join(names, " "); got != "m1 m2 n9" {
		t.Errorf("got removed members %q", got)
	}
	for _, id := range []string{"n1", "n2"} {
		if status := after.Node(id).GetStatus(); status.GetState() != warrenv1.NodeState_NODE_STATE_DISCONNECTED || !status.GetSince().AsTime().Equal(now) {
			t.Errorf("%s: got status %v, want disconnected since the restoration", id, status)
		}
	}
	if !proto.Equal(after.Node("n3"), before.Node("n3")) {
		t.Errorf("got %v, want the node that was down unchanged", after.Node("n3"))
	}
	for o := range before.Objects() {
		switch o.(type) {
		case *statev1.Member, *statev1.Authority, *warrenv1.Node:
			continue
		}
		if got := after.Lookup(state.KeyOf(o)); !proto.Equal(got, o) {
			t.Errorf("want %v, got %v", o, got)
		}
	}
	if again := restored(t, r); again.Index() != after.Index() {
		t.Error("the state cannot be read a second time")
	}
}

// A backup can be made while a volume moves from n1 to n2. Later, the only copy is on n2.
func TestRestoredClusterDeletesNoCopyOfVolume(t *testing.T) {
	copyOn := func(node, volume string, hold *warrenv1.VolumeHold) *warrenv1.VolumeCopy {
		return &warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID(volume, node)}, VolumeId: volume, VolumeName: volume, NodeId: node, Deleting: true, Hold: hold}
	}
	store, k := cluster(t, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data"}},
		copyOn("n2", "v1", &warrenv1.VolumeHold{Id: "move"}), copyOn("n3", "v1", nil), copyOn("n3", "deleted", nil))
	after := restored(t, receive(t, take(t, store.Snapshot(), k), "self"))
	for _, node := range []string{"n2", "n3"} {
		if c := after.VolumeCopy("v1", node); c == nil || c.GetDeleting() || c.GetHold() != nil {
			t.Errorf("%s: got copy %v, want one that is kept", node, c)
		}
	}
	if !after.VolumeCopy("deleted", "n3").GetDeleting() {
		t.Error("the copy of a deleted volume is kept")
	}
}

// A node was away while its old copy was deleted, and returns after the recovery.
func TestRecoveredClusterKeepsOrderOfCopies(t *testing.T) {
	copyOn := func(node string) *warrenv1.VolumeCopy {
		return &warrenv1.VolumeCopy{Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v1", node)}, VolumeId: "v1", NodeId: node, Stored: true}
	}
	store, _ := cluster(t, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}, copyOn("n1"))
	statetest.Put(t, store, copyOn("n2"))
	deletion := state.New(now)
	state.Update(deletion, store.Snapshot().VolumeCopy("v1", "n1"), state.DeleteCopy)
	statetest.Commit(t, statetest.NewProposer(store), deletion)
	statetest.Commit(t, statetest.NewProposer(store), backup.KeepCopies(store.Snapshot()))
	older, newer := store.Snapshot().VolumeCopy("v1", "n1"), store.Snapshot().VolumeCopy("v1", "n2")
	if older.GetDeleting() || state.LastUse(older) >= state.LastUse(newer) {
		t.Errorf("the copy on n1 counts as newer: %v, %v", older, newer)
	}
}

// Backups of new, empty volumes must not replace the good ones.
func TestRestoredClusterPausesSchedules(t *testing.T) {
	const running, stopped = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING, warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED
	missed := timestamppb.New(now.Add(-time.Hour))
	store, k := cluster(t, &warrenv1.Schedule{
		Meta: &warrenv1.Meta{Id: "nightly"}, Spec: &warrenv1.ScheduleSpec{Name: "nightly", Cron: "@daily"}, NextAt: missed, LastRun: 2,
		Runs:   []*warrenv1.ScheduleRun{{Number: 1, State: running}, {Number: 2, State: running, ServiceId: "job"}},
		Orders: []*warrenv1.RunOrder{{At: missed, By: "jo"}}, WrittenBy: "jo",
	}, &warrenv1.Schedule{
		Meta: &warrenv1.Meta{Id: "off"}, Spec: &warrenv1.ScheduleSpec{Name: "off", Cron: "@daily", Paused: true}, WrittenBy: "jo",
	})
	snapshot := restored(t, receive(t, take(t, store.Snapshot(), k), "self"))
	after := snapshot.Schedule("nightly")
	// `cluster restore` must not suggest to resume a schedule that jo has paused.
	if after.GetRightsOf() != "jo" {
		t.Errorf("the jobs have the rights of %q", after.GetRightsOf())
	}
	if nightly, off := after.GetWrittenBy(), snapshot.Schedule("off").GetWrittenBy(); nightly != "warren" || off != "jo" {
		t.Errorf("the schedules were paused by %q and %q", nightly, off)
	}
	if !after.GetSpec().GetPaused() || after.GetNextAt() != nil || len(after.GetOrders()) > 0 {
		t.Errorf("the schedule still starts runs: %v", after)
	}
	if first, second := after.GetRuns()[0], after.GetRuns()[1]; first.GetState() != stopped || !first.GetEndedAt().AsTime().Equal(now) || second.GetState() != running {
		t.Errorf("got runs %v, want only the backup to be stopped", after.GetRuns())
	}
}

// A restore can be an exercise, in a place where all nodes seem to be down.
func TestRestoredClusterSendsNoMessagesAboutProblems(t *testing.T) {
	store, k := cluster(t)
	change := state.New(now)
	state.Update(change, store.Snapshot().Cluster(), func(c *warrenv1.Cluster) { c.Spec.Alerts = []*warrenv1.AlertReceiver{{Name: "ops"}, {Name: "boss"}} })
	statetest.Commit(t, statetest.NewProposer(store), change)
	for _, r := range restored(t, receive(t, take(t, store.Snapshot(), k), "self")).Cluster().GetSpec().GetAlerts() {
		if !r.GetPaused() {
			t.Errorf("%s still receives messages", r.GetName())
		}
	}
}

// TestBackupDuringWrites takes backups while services are created. It compares each backup with the
// state at the backup's log index.
func TestBackupDuringWrites(t *testing.T) {
	store, k := cluster(t)
	proposer := statetest.NewProposer(store)
	at := map[uint64]state.Snapshot{}
	proposer.OnCommit(func(_, after state.Snapshot) { at[after.Index()] = after })
	written := make(chan struct{})
	files := make(chan []byte, 32)
	go func() {
		defer close(files)
		for range cap(files) {
			files <- take(t, store.Snapshot(), k)
		}
	}()
	go func() {
		defer close(written)
		for n := range 2000 {
			tx := state.New(now)
			tx.Create(statetest.Replicated(fmt.Sprintf("web-%d", n), 1))
			if _, err := proposer.Propose(t.Context(), tx); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	var all [][]byte
	for file := range files {
		all = append(all, file)
	}
	<-written
	indexes := map[uint64]bool{}
	for _, file := range all {
		r := receive(t, file, "self")
		indexes[r.Header.GetIndex()] = true
		want, ok := at[r.Header.GetIndex()]
		if !ok {
			continue // this backup was taken before the first write
		}
		got := restored(t, r)
		if got.ServiceCount() != want.ServiceCount() {
			t.Fatalf("index %d: want %d services, got %d", r.Header.GetIndex(), want.ServiceCount(), got.ServiceCount())
		}
		for s := range want.Services() {
			if !proto.Equal(s, got.Service(s.GetMeta().GetId())) {
				t.Fatalf("want %v, got %v", s, got.Service(s.GetMeta().GetId()))
			}
		}
	}
	t.Logf("%d backups at %d moments", len(all), len(indexes))
}

func TestRestoredStateEqualsBackup(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		var objects []state.Object
		for i := range rapid.IntRange(0, 20).Draw(rt, "objects") {
			name := fmt.Sprintf("x%d", i)
			objects = append(objects, rapid.SampledFrom([]state.Object{
				statetest.Node(name, inState(warrenv1.NodeState_NODE_STATE_DOWN)), statetest.Replicated(name, 1), statetest.Task(name, "s", 1, ""),
				&warrenv1.User{Meta: &warrenv1.Meta{Id: name}}, member(name),
			}).Draw(rt, "object"))
		}
		store, k := cluster(t, objects...)
		before := store.Snapshot()
		after := restored(t, receive(t, take(t, before, k), "self"))
		count := 0
		for o := range before.Objects() {
			switch o.(type) {
			case *statev1.Member, *statev1.Authority:
				continue
			}
			count++
			if got := after.Lookup(state.KeyOf(o)); !proto.Equal(got, o) {
				rt.Fatalf("want %v, got %v", o, got)
			}
		}
		for range after.Objects() {
			count--
		}
		if count != -1 { // the first loop skips the authority, so the second loop counts one object more
			rt.Fatalf("%d objects are missing", count+1)
		}
	})
}

func TestInvalidBackupCannotBeRestored(t *testing.T) {
	store, k := cluster(t, statetest.Node("n1"))
	good := take(t, store.Snapshot(), k)
	write := func(edit func(*statev1.BackupHeader), s backupfile.State) []byte {
		h := &statev1.BackupHeader{ClusterId: statetest.ClusterID, ClusterKey: k.Secret()}
		edit(h)
		var b bytes.Buffer
		if err := backupfile.Write(&b, h, s); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	none := func(*statev1.BackupHeader) {}
	for name, c := range map[string]struct {
		file []byte
		want string
	}{
		"cut short":          {good[:len(good)-1], "cut short"},
		"altered":            {append(bytes.Clone(good[:100]), append([]byte{good[100] ^ 1}, good[101:]...)...), "altered"},
		"nothing":            {nil, "cut short"},
		"another key":        {write(func(h *statev1.BackupHeader) { h.ClusterKey = authority.NewKey().Secret() }, store.Snapshot()), "does not match"},
		"no key":             {write(func(h *statev1.BackupHeader) { h.ClusterKey = nil }, store.Snapshot()), "0 bytes"},
		"another cluster":    {write(func(h *statev1.BackupHeader) { h.ClusterId = "other" }, store.Snapshot()), "different clusters"},
		"without a cluster":  {write(none, state.NewStore().Snapshot()), "different clusters"},
		"without trust":      {write(none, statetest.New(t, statetest.Cluster()).Snapshot()), "no certificate authority"},
		"not a cluster's id": {write(func(h *statev1.BackupHeader) { h.ClusterId = "" }, state.NewStore().Snapshot()), "different clusters"},
	} {
		dir := t.TempDir()
		r, err := backup.Receive(dir, bytes.NewReader(c.file), "self", now)
		if r != nil || err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v", name, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
			t.Errorf("%s: got files %v, %v, want none", name, left, err)
		}
	}
	if err := backup.Take(io.Discard, state.NewStore().Snapshot(), k, now); err == nil {
		t.Error("a backup of an empty state was made")
	}
}

func TestReceiveBackupLeavesNoFiles(t *testing.T) {
	store, k := cluster(t)
	dir := filepath.Join(t.TempDir(), "data")
	r, err := backup.Receive(dir, bytes.NewReader(take(t, store.Snapshot(), k)), "self", now)
	if err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("got files %v, %v, want none", left, err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	if _, err := backup.Receive(filepath.Join(dir, "\x00"), bytes.NewReader(nil), "self", now); err == nil {
		t.Error("a folder with an invalid name was accepted")
	}
	if _, err := backup.Receive(dir, failing{}, "self", now); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v, want the error of the reader", err)
	}
}

type failing struct{}

func (failing) Read([]byte) (int, error) { return 0, io.ErrClosedPipe }
