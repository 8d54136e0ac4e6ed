package consensus_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

func TestSilentLeaderReplacedWithinThreeSeconds(t *testing.T) {
	for _, size := range []int{3, 5} {
		story(t, []string{"m1", "m2", "m3", "m4", "m5"}[:size], func(t *testing.T, c *cluster) {
			random := rand.New(rand.NewPCG(1, uint64(size)))
			c.network.Delay(func(string, string) time.Duration { return rand.N(2 * time.Millisecond) })
			var took []time.Duration
			for range 60 {
				leader := c.leader()
				term := leader.Stats().Term
				time.Sleep(time.Second + time.Duration(random.Int64N(int64(time.Second))))
				// One manager misses the last write, so that it cannot win if it notices the loss last.
				c.network.Cut(leader.id, c.follower().id)
				if err := leader.create("last" + time.Now().String()); err != nil {
					t.Fatal(err)
				}
				began := time.Now()
				c.network.Isolate(leader.id)
				next := c.leader(leader.id)
				if err := next.create("n" + time.Now().String()); err != nil {
					t.Fatal(err)
				}
				took = append(took, time.Since(began))
				expectSilent(t, next, leader, term)
				leader.stop()
				c.network.MendAll()
				back := c.start(leader.id)
				if err := back.AwaitApplied(t.Context(), c.leader().store.Snapshot().Index()); err != nil {
					t.Fatal(err)
				}
			}
			slices.Sort(took)
			if took[len(took)-2] > 3*time.Second || took[len(took)-1] > 4*time.Second { // a vote can be split
				t.Error("the failover took too long")
			}
			t.Logf("%d managers: median %v, worst %v of %d", size, took[len(took)/2], took[len(took)-1], len(took))
		})
	}
}

func TestReplaceLeaderWithoutTimeout(t *testing.T) {
	for _, size := range []int{3, 5} {
		story(t, []string{"m1", "m2", "m3", "m4", "m5"}[:size], func(t *testing.T, c *cluster) {
			c.network.Delay(func(string, string) time.Duration { return rand.N(2 * time.Millisecond) })
			for range 20 {
				leader := c.leader()
				term := leader.Stats().Term
				leader.stop()
				began := time.Now()
				for _, m := range c.members {
					if m != leader {
						go m.ReplaceLeader(leader.id)
					}
				}
				if err := c.leader(leader.id).create("n" + time.Now().String()); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began); took > 300*time.Millisecond {
					t.Errorf("%d managers: the new leader accepted a write after %v", size, took)
				}
				if _, cause, _ := c.leader(leader.id).Election(term); cause != statev1.ElectionCause_ELECTION_CAUSE_LEADER_ENDED {
					t.Errorf("%d managers: got cause %v", size, cause)
				}
				back := c.start(leader.id)
				if err := back.AwaitApplied(t.Context(), c.leader().store.Snapshot().Index()); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestReplaceLeaderIgnoresOtherManagers(t *testing.T) {
	story(t, []string{"m1", "m2", "m3"}, func(t *testing.T, c *cluster) {
		leader := c.leader()
		term := leader.Stats().Term
		for _, m := range c.members {
			for _, other := range c.members {
				if other != leader {
					m.ReplaceLeader(other.id)
				}
			}
		}
		time.Sleep(time.Second)
		if now := c.leader(); now != leader || now.Stats().Term != term {
			t.Error("an election took place although the leader works")
		}
	})
}

// Pauses of a process look like delays of all its messages.
func TestNoElectionWithPausesAndSlowDisks(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		random := rand.New(rand.NewPCG(1, 2))
		leader := c.leader()
		term := leader.Stats().Term
		for range 40 {
			paused, until := three[random.IntN(3)], time.Now().Add(1500*time.Millisecond)
			c.network.Delay(func(from, to string) time.Duration {
				if from == paused || to == paused {
					return max(0, time.Until(until))
				}
				return 0
			})
			time.Sleep(2 * time.Second)
			time.AfterFunc(7*time.Second, c.members[three[random.IntN(3)]].disk.Hang())
			if err := leader.create("n" + time.Now().String()); err != nil {
				t.Error(err)
			}
			time.Sleep(8 * time.Second)
		}
		if now := leader.Stats(); !now.Leading || now.Term != term {
			t.Errorf("term %d: leading is %v; the term was %d before", now.Term, now.Leading, term)
		}
	})
}

func TestIsolatedFollowerCausesNoElection(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		leader, away := c.leader(), c.follower()
		term := leader.Stats().Term
		c.network.Cut(leader.id, away.id) // it still reaches the third manager
		time.Sleep(time.Minute)
		c.network.MendAll()
		time.Sleep(5 * time.Second)
		if now := away.Stats(); !leader.Leading() || now.Term != term {
			t.Errorf("got term %d, want %d", now.Term, term)
		}
	})
}

func TestRestartedManagersElectWithoutTimeout(t *testing.T) {
	story(t, three, func(t *testing.T, c *cluster) {
		c.network.Delay(func(string, string) time.Duration { return rand.N(2 * time.Millisecond) })
		c.close()
		began := time.Now()
		for _, id := range three {
			c.start(id)
		}
		if c.leader(); time.Since(began) > 1900*time.Millisecond {
			t.Errorf("there was no leader for %v", time.Since(began))
		}
	})
}

func TestMultiplierExtendsElectionTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.multiplier = 5
		defer c.close()
		c.begin(three...)
		leader := c.leader()
		began := time.Now()
		leader.stop()
		if c.leader(leader.id); time.Since(began) < 3400*time.Millisecond || time.Since(began) > 12*time.Second {
			t.Errorf("the leader was replaced after %v", time.Since(began))
		}
	})
}

func TestElectionSucceedsOnSlowDisks(t *testing.T) {
	for _, write := range []time.Duration{20 * time.Millisecond, 100 * time.Millisecond, 400 * time.Millisecond} {
		story(t, three, func(t *testing.T, c *cluster) {
			c.network.Delay(func(string, string) time.Duration { return rand.N(2 * time.Millisecond) })
			var took []time.Duration
			deposed := 0
			for range 9 {
				leader := c.leader()
				leader.stop()
				began := time.Now()
				for _, m := range c.members {
					if m != leader {
						m.disk.DelayVotes(write/2 + rand.N(write))
						go m.ReplaceLeader(leader.id)
					}
				}
				next := c.leader(leader.id)
				took = append(took, time.Since(began))
				term := next.Stats().Term
				c.start(leader.id)
				if time.Sleep(10 * time.Second); c.leader().Stats().Term != term {
					deposed++
				}
			}
			slices.Sort(took)
			t.Logf("with writes of %v: median %v, worst %v, %d new leaders deposed", write, took[len(took)/2], took[len(took)-1], deposed)
			if took[len(took)/2] > time.Second+14*write || deposed > 2 {
				t.Error("the elections disturb each other")
			}
		})
	}
}
