package consensus_test

import (
	"math/rand/v2"
	"testing"
	"time"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// expectSilent checks that the leader names the silent manager as the cause of its election.
func expectSilent(t *testing.T, leader, silent *member, recorded uint64) {
	t.Helper()
	term, cause, previous := leader.Election(recorded)
	if cause != statev1.ElectionCause_ELECTION_CAUSE_LEADER_SILENT || previous != silent.id {
		t.Errorf("%s in term %d: got cause %v after leader %q, but %s was silent",
			leader.id, term, cause, previous, silent.id)
	}
}

func TestElectionCauseSkipsWinnerWithoutRecord(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		first := c.leader()
		recorded := first.Stats().Term
		first.stop()
		second := c.leader(first.id)
		expectSilent(t, second, first, recorded)

		// The winner has looked up the cause, but needs another election before it has written it.
		term := second.Stats().Term
		second.Reelect()
		c.await("a later term", func() bool { return c.leader(first.id).Stats().Term > term })
		third := c.leader(first.id)
		expectSilent(t, third, first, recorded)

		_, cause, previous := third.Election(term)
		if cause != statev1.ElectionCause_ELECTION_CAUSE_UNSPECIFIED || previous != second.id {
			t.Errorf("if %s has recorded its election: got cause %v after leader %q", second.id, cause, previous)
		}
	})
}

func TestElectionCauseKnownToFollowerOfBriefLeader(t *testing.T) {
	story(t, []string{"m1", "m2", "m3", "m4", "m5"}, func(t *testing.T, c *cluster) {
		first := c.leader()
		recorded := first.Stats().Term
		first.stop()
		second := c.leader(first.id)
		second.stop()
		expectSilent(t, c.leader(first.id, second.id), first, recorded)
	})
}

// With slow disks, elections overlap, and a term can begin while a member starts its own election.
func TestElectionCauseOnSlowDisks(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		c.network.Delay(func(string, string) time.Duration { return rand.N(20 * time.Millisecond) })
		for range 30 {
			leader := c.leader()
			recorded := leader.Stats().Term
			for _, m := range c.members {
				m.disk.DelayVotes(rand.N(400 * time.Millisecond))
			}
			leader.stop()
			expectSilent(t, c.leader(leader.id), leader, recorded)
			for _, m := range c.members {
				m.disk.DelayVotes(0)
			}
			c.start(leader.id)
			c.await("all to follow one leader", func() bool {
				time.Sleep(3 * time.Second)
				id, _ := c.members[leader.id].Leader()
				return id == c.leader().id
			})
		}
	})
}
