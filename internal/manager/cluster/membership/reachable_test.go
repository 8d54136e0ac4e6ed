package membership

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fakeRaft is a leader of four managers, of which m3 has no vote.
type fakeRaft struct {
	state.Proposer
	mu      sync.Mutex
	away    string
	changed chan struct{}
}

func (f *fakeRaft) lose(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.away = id
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fakeRaft) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func (f *fakeRaft) Reachable() map[string]bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return map[string]bool{"m1": true, "m2": f.away != "m2", "m3": f.away != "m3", "m4": f.away != "m4"}
}

func (f *fakeRaft) Servers() []consensus.Server {
	return []consensus.Server{{ID: "m1", Voter: true}, {ID: "m2", Voter: true}, {ID: "m3"}, {ID: "m4", Voter: true}}
}

func TestUnreachableManagersAreRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := func(id string) *statev1.Member { return &statev1.Member{Meta: &warrenv1.Meta{Id: id}} }
		store := statetest.New(t, member("m1"), member("m2"), member("m3"))
		away := func(id string) bool { return store.Snapshot().Member(id).GetUnreachableSince() != nil }
		raft := &fakeRaft{Proposer: statetest.NewProposer(store), changed: make(chan struct{})}
		lead := func() (resign func()) {
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() { ended <- trackReachable(ctx, raft, "m1", store) }()
			return func() {
				cancel()
				if err := <-ended; !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			}
		}
		resign := lead()
		raft.lose("m3")
		synctest.Wait()
		if away("m3") {
			t.Error("a manager without a vote counts")
		}
		raft.lose("m2")
		synctest.Wait()
		if !away("m2") || away("m1") {
			t.Errorf("got %v", store.Snapshot().Member("m2"))
		}
		since := store.Snapshot().Member("m2").GetUnreachableSince()
		resign()

		// The next leader has not noticed yet that the manager is away.
		raft.lose("")
		resign = lead()
		time.Sleep(time.Second)
		raft.lose("m2")
		time.Sleep(firstHeartbeats)
		if got := store.Snapshot().Member("m2").GetUnreachableSince(); got != since {
			t.Errorf("the time changed with the leader: got %v, want %v", got, since)
		}
		raft.lose("")
		synctest.Wait()
		if away("m2") {
			t.Error("the manager is back, and still recorded as away")
		}
		resign()

		// A new leader need not wait if it has missed the manager itself, or if the quorum needs the manager.
		for _, next := range []string{"", "m4"} {
			raft.lose("m2")
			resign = lead()
			synctest.Wait()
			if next != "" {
				resign()
				raft.lose(next)
				resign = lead()
			}
			raft.lose(next)
			synctest.Wait()
			if away("m2") {
				t.Errorf("while %q is away: the manager is back, and still recorded as away", next)
			}
			resign()
		}
	})
}
