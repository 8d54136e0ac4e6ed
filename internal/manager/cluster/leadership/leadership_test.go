package leadership

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/state/consensus"
)

func TestWaitForLeadershipEndsIfOtherManagerElected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		l.setLeader("m1", "10.0.0.1:7420")
		began := time.Now()
		go func() {
			time.Sleep(100 * time.Millisecond)
			l.setLeader("m2", "10.0.0.2:7420")
		}()
		if err := l.Await(t.Context(), time.Minute, "m1"); !errors.Is(err, consensus.ErrNotLeader) || time.Since(began) != 100*time.Millisecond {
			t.Errorf("it waited %v and got %v", time.Since(began), err)
		}
		go func() {
			time.Sleep(100 * time.Millisecond)
			l.setRole(Leading)
		}()
		l.setLeader("m1", "10.0.0.1:7420")
		if err := l.Await(t.Context(), time.Minute, "m1"); err != nil {
			t.Errorf("between the election and the start of the leader's work: %v", err)
		}
	})
}

// A manager may need a long time to start. This time must not count as time without a leader.
// Otherwise calls directly after the start would be refused, and not wait for the election.
func TestTimeWithoutLeaderStartsAfterManagerStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		time.Sleep(time.Minute)
		_, changed := l.State()
		l.reset()
		if now, _ := l.State(); !now.Since.Equal(time.Now()) || now.LeaderID != "" {
			t.Errorf("there is no leader since %v ago", time.Since(now.Since))
		}
		select {
		case <-changed:
		default:
			t.Error("the change was not notified")
		}
	})
}
