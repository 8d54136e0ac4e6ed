package dispatch

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestSilentNodeNeedsConfirmation(t *testing.T) {
	const answers, silent = false, true
	type reports = map[string]map[string]bool
	rack, many := reports{}, reports{}
	for i := range 100 {
		name := func(i int) string { return string(rune('A' + i%100)) }
		rack[name(i)], many[name(i)] = map[string]bool{}, map[string]bool{}
		for next := 1; next <= 3; next++ {
			rack[name(i)][name(i+next)] = i+next >= 10 && i+next < 20
			many[name(i)][name(i+next)] = i+next == 10 || i+next == 50
		}
	}
	for _, c := range []struct {
		name    string
		reports reports
		want    []string
	}{
		{"two nodes watch it", reports{"a": {"b": answers, "c": silent}, "b": {"a": answers, "c": silent}}, []string{"c"}},
		{"only one node watches it", reports{"a": {"c": silent}, "b": {}}, nil},
		{"it answers one node", reports{"a": {"x": silent}, "b": {"x": silent}, "c": {"x": answers}}, nil},
		{"the node that it answered is silent too", reports{"a": {"x": silent, "c": silent}, "b": {"x": silent}, "c": {"x": answers}}, []string{"x"}},
		{"it is down already", reports{"a": {"down": silent}, "b": {"down": silent}}, nil},
		{"another node is down", reports{"a": {"down": silent, "c": silent}, "b": {"down": silent, "c": silent}}, []string{"c"}},
		{"two of three nodes", reports{"a": {"b": silent, "c": silent}, "b": {"a": answers, "c": silent}, "c": {"a": answers, "b": silent}}, nil},
		{"two of 100 nodes", many, []string{string(rune('A' + 10)), string(rune('A' + 50))}},
		{"ten of 100 nodes", rack, nil},
	} {
		got := confirmedSilent(c.reports, func(node string) bool { return node != "down" })
		slices.Sort(got)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// watch reports the nodes that the agent's node watches. Those after the dash are silent.
func (a *agent) watch(nodes ...string) {
	a.t.Helper()
	m, silent := &warrenv1.WatchedNodes{}, false
	for _, node := range nodes {
		if node == "-" {
			silent = true
			continue
		}
		m.Nodes = append(m.Nodes, &warrenv1.WatchedNode{NodeId: node, Silent: silent})
	}
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_WatchedNodes{WatchedNodes: m}})
}

// trio returns a cluster in which two nodes report that the third one is silent.
func trio(t *testing.T, objects ...state.Object) (r *fixture, a, b, c *agent) {
	r = newFixture(t, objects...)
	a, b, c = r.join("n1"), r.join("n2"), r.join("n3")
	a.watch("n2", "n3")
	b.watch("n1", "n3")
	c.watch("n1", "n2")
	time.Sleep(400 * time.Millisecond)
	a.watch("n2", "-", "n3")
	c.expectNothing()
	b.watch("n1", "-", "n3")
	return r, a, b, c
}

func (r *fixture) expectState(node string, want warrenv1.NodeState, unreachable bool) {
	r.t.Helper()
	synctest.Wait()
	if s := r.node(node).GetStatus(); s.GetState() != want || s.GetUnreachable() != unreachable {
		r.t.Errorf("node %s is %v, unreachable %v; want %v, %v", node, s.GetState(), s.GetUnreachable(), want, unreachable)
	}
}

func TestUnreachableNodeIsUnknownEarlier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, _, c := trio(t)
		last := time.Now().Add(-400 * time.Millisecond)
		if m := c.next(); !m.GetHeartbeat().GetAnswer() {
			t.Fatalf("the silent node received %v, want a request for a heartbeat", m)
		}
		time.Sleep(answerTimeout - 1)
		r.expectState("n3", ready, false)
		time.Sleep(time.Nanosecond)
		r.expectState("n3", unknown, true)
		if since := r.node("n3").GetStatus().GetSince().AsTime(); !since.Equal(last) {
			t.Errorf("unknown since %v, want the time of the last message, %v", since, last)
		}
		<-c.done
		r.join("n3")
		r.expectState("n3", ready, false)
	})
}

func TestSilentNodeWithLivingAgentStaysReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b, c := trio(t)
		c.next()
		time.Sleep(answerTimeout - 1)
		c.heartbeat()
		c.next()
		time.Sleep(time.Second)
		r.expectState("n3", ready, false)
		a.watch("n2", "n3") // the overlay works again, and then the machine fails
		b.watch("n1", "n3")
		a.watch("n2", "-", "n3")
		b.watch("n1", "-", "n3")
		time.Sleep(answerTimeout)
		r.expectState("n3", unknown, true)
	})
}

func TestNodeThatAnswersAgainStaysReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, _, _ := trio(t)
		a.watch("n2", "n3")
		time.Sleep(time.Second)
		r.expectState("n3", ready, false)
	})
}

func TestChosenNodeGraceAppliesToSilentNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, _, c := trio(t, statetest.Cluster(func(c *warrenv1.Cluster) { c.Spec.NodeGrace = durationpb.New(3500 * time.Millisecond) }))
		c.expectNothing()
		time.Sleep(time.Second)
		r.expectState("n3", ready, false)
	})
}

func TestSilentNodeAfterBrokenOrEndedSession(t *testing.T) {
	for _, goodbye := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t)
			a, b, c := r.join("n1"), r.join("n2"), r.join("n3")
			want := unknown
			if goodbye {
				c.goodbye()
				want = disconnected
			}
			c.hangUp()
			r.expectState("n3", want, false)
			a.watch("-", "n3")
			b.watch("-", "n3")
			time.Sleep(answerTimeout)
			r.expectState("n3", want, !goodbye)
		})
	}
}

func TestNodeThatFailsTogetherWithLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, statetest.Node("n1"), statetest.Node("n2"), statetest.Node("n3"))
		began := time.Now()
		a, b := r.join("n1"), r.join("n2")
		a.watch("n2", "-", "n3")
		b.watch("n1", "-", "n3")
		time.Sleep(answerTimeout)
		r.expectState("n3", unknown, true)
		if since := r.node("n3").GetStatus().GetSince().AsTime(); !since.Equal(began.Add(-silentTime)) {
			t.Errorf("unknown since %v, want %v before the leadership began at %v", since, silentTime, began)
		}
	})
}

func TestOlderAgentIsNotAskedForHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		a, b, c := r.join("n1"), r.join("n2"), r.join("n3")
		a.watch("-", "n3")
		b.watch("-", "n3")
		c.expectNothing()
		time.Sleep(time.Second)
		r.expectState("n3", ready, false)
	})
}

func TestNodeWithoutSessionThatAnswersOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		a, b := r.join("n1"), r.join("n2")
		expect := func(state warrenv1.NodeState, answering bool) {
			t.Helper()
			synctest.Wait()
			if s := r.node("n2").GetStatus(); s.GetState() != state || s.GetAnswering() != answering {
				t.Errorf("got %v, answering %v; want %v, %v", s.GetState(), s.GetAnswering(), state, answering)
			}
		}
		a.watch("n2")
		b.hangUp()
		expect(unknown, true)
		b = r.join("n2")
		expect(ready, false)
		b.hangUp()
		expect(unknown, true)
		a.watch("-", "n2") // only one node watches it, so it is not unreachable either
		expect(unknown, false)
		r.expectState("n2", unknown, false)
		b = r.join("n2")
		b.hangUp()
		expect(unknown, false)
		a.watch("n2")
		b = r.join("n2")
		b.goodbye()
		expect(disconnected, false)
	})
}

func TestNodesWhoseSessionsBreakTogetherStillAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		a, b := r.join("n1"), r.join("n2")
		a.watch("n2")
		b.watch("n1")
		for name, agent := range map[string]*agent{"n1": a, "n2": b} {
			synctest.Wait()
			agent.hangUp()
			synctest.Wait()
			if s := r.node(name).GetStatus(); s.GetState() != unknown || !s.GetAnswering() {
				t.Errorf("%s is %v, answering %v", name, s.GetState(), s.GetAnswering())
			}
		}
	})
}
