package raftnode

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/consensus/consensustest"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestWriteNeedsDisksOfReachableMajority(t *testing.T) {
	full := &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL}
	for _, c := range []struct {
		full       []string
		away, want string
	}{
		{full: []string{"a"}},
		{full: []string{"a", "learner"}},
		{full: []string{"a"}, away: "a"},
		{full: []string{"a"}, away: "b", want: "a"},
		{full: []string{"b", "c"}, want: "b"},
	} {
		servers := []consensus.Server{{ID: "a", Voter: true}, {ID: "b", Voter: true}, {ID: "c", Voter: true}, {ID: "learner"}}
		reachable, disks := map[string]bool{"a": true, "b": true, "c": true, "learner": true}, map[string]*warrenv1.ManagerDisk{}
		delete(reachable, c.away)
		for _, id := range c.full {
			disks[id] = full
		}
		if id, disk := worstNeeded(servers, reachable, disks); (disk != nil) != (c.want != "") || disk != nil && id != c.want {
			t.Errorf("%+v: got the disk of %q: %v", c, id, disk)
		}
	}
}

func TestEndOfReserveIsKeptForRemovals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var problem atomic.Pointer[warrenv1.ManagerDisk]
		disk := consensustest.NewDisk().Open()
		disk.Check = func(bool) (*warrenv1.ManagerDisk, error) { return problem.Load(), nil }
		h := New(Options{Store: state.NewStore(), ID: func() string { return "m1" }})
		var err error
		h.node, err = consensus.Open(consensus.Options{
			ID: "m1", Transport: consensustest.NewNetwork().Transport("m1"), Disk: disk, Logger: slog.New(slog.DiscardHandler),
		}, state.NewFSM(h.options.Store))
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		if err := h.node.Bootstrap(""); err != nil {
			t.Fatal(err)
		}
		<-h.node.Leadership()
		user := caller.With(t.Context(), caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root"})
		create := func(ctx context.Context, id string) error {
			tx := state.New(time.Now())
			tx.Create(&warrenv1.Node{Meta: &warrenv1.Meta{Id: id}})
			_, err := h.Propose(ctx, tx)
			return err
		}
		waits := func(id string) bool {
			go create(t.Context(), id)
			time.Sleep(time.Second)
			return h.options.Store.Snapshot().Node(id) == nil
		}
		report := func(s warrenv1.ManagerDiskState) {
			problem.Store(&warrenv1.ManagerDisk{State: s})
			time.Sleep(10 * time.Second)
		}

		report(warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL)
		if refused, is := errors.AsType[*refusal.Error](create(user, "new")); !is || refused.Kind != refusal.Full {
			t.Errorf("a user's new object: got %v", refused)
		}
		if waits("n1") {
			t.Error("a control loop waits although most of the reserve is left")
		}
		report(warrenv1.ManagerDiskState_MANAGER_DISK_STATE_RESERVE_LOW)
		if !waits("n2") {
			t.Error("a control loop uses the end of the reserve")
		}
		removal := state.New(time.Now())
		removal.Delete(h.options.Store.Snapshot().Node("n1"))
		if refused, err := h.Propose(user, removal); refused != nil || err != nil {
			t.Errorf("a user's removal: got %v, %v", refused, err)
		}
		if synctest.Wait(); h.options.Store.Snapshot().Node("n2") == nil {
			t.Error("a control loop cannot carry out the removal")
		}
		if time.Sleep(cleanUpTime); !waits("n3") {
			t.Error("a control loop still writes long after the removal")
		}
		problem.Store(nil)
		if err := create(user, "new"); err != nil {
			t.Errorf("directly after space was freed: got %v", err)
		}
		if synctest.Wait(); h.options.Store.Snapshot().Node("n3") == nil {
			t.Error("a control loop still waits after space was freed")
		}
	})
}
