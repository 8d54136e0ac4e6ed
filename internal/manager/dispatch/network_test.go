package dispatch

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	someKey  = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	otherKey = "BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA="
)

// overlayNode returns a node that is on the overlay.
func overlayNode(id, subnet, addr string) *warrenv1.Node {
	return statetest.Node(id, func(n *warrenv1.Node) {
		n.Network = &warrenv1.NodeNetwork{Subnet: subnet}
		n.Status.Addr, n.Facts.Addresses = addr, []string{addr}
		n.Status.Overlay = &warrenv1.OverlayStatus{PublicKey: someKey, ListenPort: 7421}
	})
}

// servingTask returns a task that receives connections.
func servingTask(id, service string, slot uint32, node string) *warrenv1.Task {
	return statetest.Task(id, service, slot, node, statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING), func(t *warrenv1.Task) {
		t.Status.Address, t.Status.Serving = "10.208.0."+id[1:], true
	})
}

// networkView is the network configuration that an agent has received.
type networkView struct {
	config  *warrenv1.NetworkConfig
	peers   map[string]string // endpoint by node
	vips    map[string]string // address by service
	tasks   map[string]bool   // by task: whether the task serves
	version uint64
}

// readNetwork reads all messages about the network that have arrived, and applies them to k.
func (a *agent) readNetwork(k *networkView) {
	a.t.Helper()
	synctest.Wait()
	for len(a.network) > 0 {
		m := <-a.network
		if m.GetNetwork() != nil {
			k.config = m.GetNetwork()
		}
		if p := m.GetPeers(); p != nil {
			if p.GetFull() {
				k.peers = map[string]string{}
			}
			for _, peer := range p.GetPeers() {
				k.peers[peer.GetNodeId()] = peer.GetEndpoint()
			}
			for _, id := range p.GetRemoved() {
				delete(k.peers, id)
			}
		}
		if e := m.GetEndpoints(); e != nil {
			if e.GetFull() {
				k.vips, k.tasks = map[string]string{}, map[string]bool{}
			}
			for _, f := range e.GetServices() {
				k.vips[f.GetServiceId()] = f.GetVip()
			}
			for _, id := range e.GetRemovedServices() {
				delete(k.vips, id)
			}
			for _, t := range e.GetTasks() {
				k.tasks[t.GetTaskId()] = t.GetServing()
			}
			for _, id := range e.GetRemovedTasks() {
				delete(k.tasks, id)
			}
			k.version = e.GetVersion()
		}
	}
}

func (a *agent) acknowledge(k *networkView) {
	a.t.Helper()
	a.readNetwork(k)
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_InForce{InForce: &warrenv1.EndpointsInForce{Version: k.version}}})
}

func TestAgentReceivesNetworkChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		web := statetest.Replicated("web", 1)
		r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2"), web, statetest.Revision(web), servingTask("t1", "web", 1, "n2"))
		a := r.dial("n1")
		var k networkView
		a.readNetwork(&k)
		if k.config.GetSubnet() != "10.208.0.0/24" || k.config.GetNodeRange() != "10.208.0.0/12" || k.config.GetWireguardPort() != 7421 {
			t.Errorf("got config %v", k.config)
		}
		if !maps.Equal(k.peers, map[string]string{"n2": "192.0.2.2:7421"}) || !maps.Equal(k.tasks, map[string]bool{"t1": true}) {
			t.Errorf("got peers %v, tasks %v", k.peers, k.tasks)
		}

		change := state.New(time.Now())
		s := r.store.Snapshot()
		state.Update(change, s.Node("n2"), func(n *warrenv1.Node) { n.Spec.WireguardEndpoint = "198.51.100.7:1234" })
		state.Update(change, s.Service("web"), func(s *warrenv1.Service) { s.Endpoint = &warrenv1.ServiceEndpoint{Vip: "10.224.0.1"} })
		state.Update(change, s.Task("t1"), func(t *warrenv1.Task) { t.Status.Serving = false })
		change.Create(servingTask("t2", "web", 2, "n1"))
		statetest.Commit(t, r.proposer, change)
		a.readNetwork(&k)
		if !maps.Equal(k.peers, map[string]string{"n2": "198.51.100.7:1234"}) || k.vips["web"] != "10.224.0.1" || !maps.Equal(k.tasks, map[string]bool{"t1": false, "t2": true}) {
			t.Errorf("after changes: got peers %v, services %v, tasks %v", k.peers, k.vips, k.tasks)
		}

		change = state.New(time.Now())
		s = r.store.Snapshot()
		change.Delete(s.Node("n2"))
		change.Delete(s.Service("web"))
		change.Delete(s.Task("t1"))
		statetest.Commit(t, r.proposer, change)
		a.readNetwork(&k)
		if len(k.peers) != 0 || len(k.vips) != 0 || !slices.Equal(slices.Collect(maps.Keys(k.tasks)), []string{"t2"}) {
			t.Errorf("after deletions: got peers %v, services %v, tasks %v", k.peers, k.vips, k.tasks)
		}
	})
}

func TestKnownPeersNotSentAgain(t *testing.T) {
	n1, n2, n3 := overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.2"), overlayNode("n3", "10.208.2.0/24", "192.0.2.3")
	p2, p3 := netconfig.Peer(n1, n2), netconfig.Peer(n1, n3)
	for name, c := range map[string]struct {
		known   []*warrenv1.Peer
		address string // of n1, which connects from 192.0.2.1
		sent    bool
	}{
		"current":      {[]*warrenv1.Peer{p3, p2}, "192.0.2.1", false},
		"missing peer": {[]*warrenv1.Peer{p2}, "192.0.2.1", true},
		"removed peer": {[]*warrenv1.Peer{p2, p3, {NodeId: "n4"}}, "192.0.2.1", true},
		"changed peer": {[]*warrenv1.Peer{p2, netconfig.Peer(n1, overlayNode("n3", "10.208.2.0/24", "192.0.2.4"))}, "192.0.2.1", true},
		"behind NAT":   {[]*warrenv1.Peer{p2, p3}, "10.0.0.1", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, digest := newFixture(t, n1, n2, n3), specs.DigestOfPeers(c.known...)
			a := r.dial("n1", func(h *warrenv1.Hello) { h.PeersDigest, h.Facts.Addresses = digest[:], []string{c.address} })
			var k networkView
			if a.readNetwork(&k); (len(k.peers) == 2) != c.sent {
				t.Errorf("%s: got peers %v", name, k.peers)
			}
			k.peers = map[string]string{}
			change := state.New(time.Now())
			state.Update(change, r.node("n2"), func(n *warrenv1.Node) { n.Spec.WireguardEndpoint = "198.51.100.7:1234" })
			statetest.Commit(t, r.proposer, change)
			if a.readNetwork(&k); k.peers["n2"] != "198.51.100.7:1234" {
				t.Errorf("%s: after a change: got peers %v", name, k.peers)
			}
		})
	}
}

func TestIPv6RangeSentToConnectedAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"))
		a := r.dial("n1")
		var k networkView
		if a.readNetwork(&k); k.config.GetIpv6Range() != "" {
			t.Errorf("got config %v of a cluster without IPv6", k.config)
		}
		change := state.New(time.Now())
		state.Update(change, r.store.Snapshot().Cluster(), func(c *warrenv1.Cluster) {
			c.Spec.Network = &warrenv1.ClusterNetwork{Ipv6Range: "fd12:3456:789a::/96"}
		})
		statetest.Commit(t, r.proposer, change)
		if a.readNetwork(&k); k.config.GetIpv6Range() != "fd12:3456:789a::/96" {
			t.Errorf("got config %v", k.config)
		}
	})
}

func TestOverlayStatusOfNodeSentToPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n2 := overlayNode("n2", "10.208.1.0/24", "192.0.2.1")
		n2.Status.Overlay = nil
		r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.9"), n2)
		a, b := r.dial("n1"), r.dial("n2", func(h *warrenv1.Hello) { h.Facts.Addresses = []string{"192.0.2.1"} })
		var k networkView
		if a.readNetwork(&k); len(k.peers) != 0 {
			t.Fatalf("got peers %v before n2 has a key, want none", k.peers)
		}
		b.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Overlay{Overlay: &warrenv1.OverlayStatus{PublicKey: otherKey, ListenPort: 99}}})
		if a.readNetwork(&k); !maps.Equal(k.peers, map[string]string{"n2": "192.0.2.1:99"}) {
			t.Errorf("got peers %v, want the reported port of n2", k.peers)
		}
	})
}

// newStoppingFixture is like newServingFixture, but task t1 should stop.
func newStoppingFixture(t *testing.T) (r *fixture, a, b *agent, ka, kb *networkView) {
	r, a, b, ka, kb = newServingFixture(t)
	r.edit("t1", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
	return r, a, b, ka, kb
}

// newServingFixture returns a fixture where task t1 runs on node n1 and receives connections from
// n1 and n2. Both agents have acknowledged their endpoints.
func newServingFixture(t *testing.T) (r *fixture, a, b *agent, ka, kb *networkView) {
	web := statetest.Replicated("web", 1)
	r = newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), overlayNode("n2", "10.208.1.0/24", "192.0.2.1"), web, statetest.Revision(web), servingTask("t1", "web", 1, "n1"))
	a, b, ka, kb = r.dial("n1"), r.dial("n2"), &networkView{}, &networkView{}
	a.welcome()
	a.assignments()
	b.welcome()
	b.assignments()
	a.acknowledge(ka)
	b.acknowledge(kb)
	return r, a, b, ka, kb
}

func (a *agent) expectStop(task string) {
	a.t.Helper()
	synctest.Wait()
	if tasks := a.assignments().GetTasks(); len(tasks) != 1 || tasks[0].GetTask().GetMeta().GetId() != task || tasks[0].GetTask().GetDesired() != warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN {
		a.t.Errorf("got assignments %v, want %s with desired state shutdown", tasks, task)
	}
}

func TestTaskStopsAfterAllNodesStopNewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, ka, kb := newStoppingFixture(t)
		a.expectNothing()
		a.acknowledge(ka)
		a.expectNothing()
		b.acknowledge(kb)
		a.expectStop("t1")
		if ka.tasks["t1"] || kb.tasks["t1"] {
			t.Errorf("got endpoints %v and %v, want t1 not serving", ka.tasks, kb.tasks)
		}
	})
}

// When an agent disconnects, the network rules of its node stay the same. The node may therefore
// send connections to the stopping task until the agent has reconnected.
func TestTaskRunsUntilReconnectedNodeStopsNewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b, ka, _ := newStoppingFixture(t)
		a.acknowledge(ka)
		b.hangUp()
		a.expectNothing()
		b = r.dial("n2")
		a.expectNothing()
		b.acknowledge(&networkView{})
		a.expectStop("t1")
	})
}

func TestTaskRunsUntilDisconnectedNodeStopsNewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b, ka, kb := newServingFixture(t)
		b.hangUp()
		r.edit("t1", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
		a.acknowledge(ka)
		a.expectNothing()
		b = r.dial("n2")
		b.acknowledge(kb)
		a.expectStop("t1")
	})
}

func TestTaskStopsAfterTimeoutOfDisconnectedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, ka, _ := newStoppingFixture(t)
		a.acknowledge(ka)
		b.hangUp()
		time.Sleep(withdrawalTimeout / 2)
		a.heartbeat()
		a.next()
		time.Sleep(withdrawalTimeout/2 - time.Millisecond)
		a.expectNothing()
		time.Sleep(time.Millisecond)
		a.expectStop("t1")
	})
}

func TestTaskStopsAfterTimeoutOfUnresponsiveNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, ka, _ := newStoppingFixture(t)
		a.acknowledge(ka)
		time.Sleep(withdrawalTimeout / 2)
		a.heartbeat()
		b.heartbeat()
		a.next()
		time.Sleep(withdrawalTimeout/2 - time.Millisecond)
		a.expectNothing()
		time.Sleep(time.Millisecond)
		a.expectStop("t1")
	})
}

func TestTaskWithoutConnectionsStopsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		web := statetest.Replicated("web", 1)
		r := newFixture(t, overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), web, statetest.Revision(web), statetest.Task("t1", "web", 1, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING)))
		a := r.join("n1")
		r.edit("t1", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
		a.expectStop("t1")
	})
}

// The task's program ends while the task is being withdrawn. If the manager did not order the task
// to stop now, the agent would restart the program, and nothing would stop the program later.
func TestStoppingTaskNotRestartedAfterProgramEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, _, _, _ := newStoppingFixture(t)
		a.expectNothing()
		r.edit("t1", func(t *warrenv1.Task) {
			t.Status.State, t.Status.Attempt, t.Status.Serving = warrenv1.TaskState_TASK_STATE_PREPARING, 2, false
		})
		a.expectStop("t1")
	})
}

func TestTaskThatNoLongerServesMayStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, append(web(), statetest.Node("n1"), statetest.Node("n2"), statetest.Task("t1", "web", 1, "n1",
			func(t *warrenv1.Task) { t.Status.Address = "10.208.0.2" }))...)
		r.dial("n1")
		r.dial("n2")
		leadership, _ := r.d.current()
		r.edit("t1", func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
		before := r.store.Snapshot()
		r.edit("t1", func(t *warrenv1.Task) { t.Status.Serving = false })
		synctest.Wait()
		if !leadership.withdrawals.mayStop(before, before.Task("t1")) {
			t.Error("the task may not stop")
		}
		leadership.mu.Lock()
		defer leadership.mu.Unlock()
		if len(leadership.withdrawals.tasks) > 0 {
			t.Errorf("%d withdrawals are never removed", len(leadership.withdrawals.tasks))
		}
	})
}

func TestNewLeaderWaitsUntilNodesStopNewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b, _, _ := newStoppingFixture(t)
		_ = r.stop()
		<-a.done
		<-b.done
		r.startLeading()
		a = r.dial("n1")
		a.welcome()
		if tasks := a.assignments().GetTasks(); len(tasks) != 1 || tasks[0].GetTask().GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING {
			t.Fatalf("got assignments %v of the new leader, want desired state running", tasks)
		}
		a.acknowledge(&networkView{})
		a.expectNothing()
		b = r.dial("n2")
		a.expectNothing()
		b.acknowledge(&networkView{})
		a.expectStop("t1")
	})
}

func TestEndpointMessagesSplitBySize(t *testing.T) {
	web := statetest.Replicated("web", 1)
	objects := []state.Object{statetest.Cluster(), web}
	for i := range 30 {
		id := "t" + strings.Repeat("x", 1500) + string(rune('a'+i))
		objects = append(objects, statetest.Task(id, "web", uint32(i), "n1", statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING), func(t *warrenv1.Task) {
			t.Status.Address = "10.208.0.9"
		}))
	}
	s := statetest.New(t, objects...).Snapshot()
	tasks, pieces := 0, 0
	for piece := range endpointMessages(s, "n1", netconfig.Groups(s, "n1"), []*warrenv1.Service{web}, allNetworkChanges()) {
		pieces++
		tasks += len(piece.GetTasks())
		if piece.GetFull() != (pieces == 1) || piece.GetMore() != (tasks < 30) || piece.GetVersion() != s.Index() {
			t.Errorf("message %d: got full %v, more %v, version %d", pieces, piece.GetFull(), piece.GetMore(), piece.GetVersion())
		}
	}
	if tasks != 30 || pieces < 3 {
		t.Errorf("got %d tasks in %d messages, want 30 in at least 3", tasks, pieces)
	}
}

func TestDuplicateWireGuardKeyRefused(t *testing.T) {
	s := statetest.New(t, statetest.Cluster(), overlayNode("n1", "10.208.0.0/24", "192.0.2.1"), statetest.Node("n2")).Snapshot()
	said := &warrenv1.OverlayStatus{State: warrenv1.OverlayState_OVERLAY_STATE_UP, PublicKey: someKey}
	if got := refuseDuplicateKey(s, "n1", said); got != said {
		t.Errorf("own key: got %v, want it unchanged", got)
	}
	if got := refuseDuplicateKey(s, "n2", said); got.GetPublicKey() != "" || got.GetState() != warrenv1.OverlayState_OVERLAY_STATE_FAILED {
		t.Errorf("key of another node: got %v, want state failed and no key", got)
	}
}

func TestConfirmationOfUnknownEndpointVersionIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, ka, _ := newStoppingFixture(t)
		a.acknowledge(ka)
		b.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_InForce{InForce: &warrenv1.EndpointsInForce{Version: 1 << 40}}})
		a.expectNothing()
	})
}
