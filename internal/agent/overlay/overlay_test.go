package overlay

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/agent/overlay/link"
	"github.com/cuemby/warren/internal/agent/overlay/port"
	"github.com/cuemby/warren/internal/agent/overlay/rules"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/agent/store"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// memory is a Record in memory.
type memory struct {
	mu     sync.Mutex
	values map[string][]byte
	tasks  map[string]store.Task
	full   bool // simulates a full disk
}

func (m *memory) Leases() (map[string]netip.Addr, error) { return nil, nil }
func (m *memory) SaveLease(string, netip.Addr)           {}
func (m *memory) DropLease(string)                       {}

func (m *memory) Network(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.values[name], nil
}

func (m *memory) fill(full bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.full = full
}

func (m *memory) Tasks() (map[string]store.Task, error) { return m.tasks, nil }

func (m *memory) NetworkUnder(prefix string) (map[string][]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	under := map[string][]byte{}
	for name, value := range m.values {
		if rest, is := strings.CutPrefix(name, prefix); is {
			under[rest] = value
		}
	}
	return under, nil
}

func (m *memory) RecordNetwork(name string, value []byte) error {
	return m.RecordNetworkAll(map[string][]byte{name: value})
}

func (m *memory) RecordNetworkAll(values map[string][]byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		return unix.ENOSPC
	}
	for name, value := range values {
		if value == nil {
			delete(m.values, name)
		} else {
			m.values[name] = value
		}
	}
	return nil
}

// testOverlay returns an Overlay that cannot change the machine, for tests of its decisions.
func testOverlay(record *memory) *Overlay {
	return newOverlay(Options{Record: record, Logger: slog.New(slog.DiscardHandler), NodeID: func() string { return "self" }, Manager: func() string { return "" }}, nil)
}

func config(generation uint64) *warrenv1.NetworkConfig {
	return &warrenv1.NetworkConfig{Subnet: "10.208.1.0/24", KeyGeneration: generation, KeyLife: durationpb.New(time.Hour)}
}

func TestWireGuardKeyRotation(t *testing.T) {
	record := &memory{values: map[string][]byte{}}
	first, err := testOverlay(record).currentKey(config(0))
	if err != nil {
		t.Fatal(err)
	}
	v := testOverlay(record)
	if again, err := v.currentKey(config(0)); err != nil || again.private != first.private {
		t.Errorf("after a restart: got another key, %v, want the same", err)
	}
	if again, _ := v.currentKey(config(1)); again.private != first.private {
		t.Error("without a manager: got a new key, want the same")
	}
	v.connected.Store(true)
	second, err := v.currentKey(config(1))
	if err != nil || second.private == first.private || second.generation != 1 {
		t.Errorf("new generation requested: got key of generation %v, %v, want 1", second.generation, err)
	}
	if again, _ := v.currentKey(config(1)); again.private != second.private {
		t.Error("second call: got a new key, want the same")
	}
	v.key.expires = time.Now().Add(-time.Second)
	if third, _ := v.currentKey(config(1)); third.private == second.private {
		t.Error("after the key's expiry: got the same key, want a new one")
	}
	var file keyFile
	if err := json.Unmarshal(record.values[keyRecord], &file); err != nil || file.Private != v.key.private {
		t.Errorf("the recorded key is not the current one: %v", err)
	}
}

func TestWireGuardKeyExpiryRange(t *testing.T) {
	created := time.Now()
	for range 1000 {
		if end := expiry(created, time.Hour).Sub(created); end < 54*time.Minute || end > time.Hour {
			t.Fatalf("got a life of %v, want 54 to 60 minutes", end)
		}
	}
}

func TestPeerListReceivedInSeveralMessages(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{}})
	known := func() []string { return slices.Sorted(maps.Keys(v.peers)) }
	v.ApplyPeers(&warrenv1.Peers{Full: true, Peers: []*warrenv1.Peer{{NodeId: "old"}}}, false)
	v.ApplyPeers(&warrenv1.Peers{Full: true, More: true, Peers: []*warrenv1.Peer{{NodeId: "a"}}}, false)
	if got := known(); !slices.Equal(got, []string{"a", "old"}) {
		t.Errorf("after half of a full set: got %v, want a and old", got)
	}
	v.ApplyPeers(&warrenv1.Peers{Peers: []*warrenv1.Peer{{NodeId: "b"}}}, false)
	if got := known(); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("after the full set: got %v, want a and b", got)
	}
	v.ApplyPeers(&warrenv1.Peers{Peers: []*warrenv1.Peer{{NodeId: "c"}}, Removed: []string{"a"}}, false)
	if got := known(); !slices.Equal(got, []string{"b", "c"}) {
		t.Errorf("after a change: got %v, want b and c", got)
	}
}

// A session can break between the messages of a complete list. The next session must send the list again.
func TestNoPeersDigestDuringPartialList(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{}})
	a, b := &warrenv1.Peer{NodeId: "a"}, &warrenv1.Peer{NodeId: "b"}
	v.ApplyPeers(&warrenv1.Peers{Full: true, Peers: []*warrenv1.Peer{a, b}}, false)
	if got, want := v.PeersDigest(), specs.DigestOfPeers(b, a); !slices.Equal(got, want[:]) {
		t.Errorf("got digest %x, want %x", got, want)
	}
	v.ApplyPeers(&warrenv1.Peers{Full: true, More: true, Peers: []*warrenv1.Peer{a}}, false)
	if got := v.PeersDigest(); got != nil {
		t.Errorf("after half of a list: got digest %x, want none", got)
	}
}

// During an upgrade, a manager of the old version can become the leader while clients are connected.
func TestClientPeersKeptUnderOlderManager(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{}})
	up := &network{}
	up.keepsClients.Store(true)
	peer := func(keeps bool, addresses ...string) *warrenv1.Peers {
		return &warrenv1.Peers{Full: true, Peers: []*warrenv1.Peer{
			{NodeId: "a", Subnet: "10.208.2.0/24", KeepsClients: keeps, Addresses: addresses}, {NodeId: "b", Subnet: "10.208.3.0/24"},
		}}
	}
	v.ApplyPeers(peer(true, "192.0.2.1"), false)
	before := v.clientPeers(up)
	v.ApplyPeers(peer(false), true)
	if after := v.clientPeers(up); len(before) != 1 || !reflect.DeepEqual(after, before) {
		t.Errorf("under an older manager: got %v, want %v", after, before)
	}
	v.ApplyPeers(peer(false), false)
	if after := v.clientPeers(up); len(after) != 0 {
		t.Errorf("under a new manager: got %v, want none", after)
	}
}

func TestPeerEndpointPrefersLocalNetwork(t *testing.T) {
	inside := []netip.Prefix{netip.MustParsePrefix("192.168.1.0/24")}
	for _, c := range []struct {
		peer *warrenv1.Peer
		want string
	}{
		{&warrenv1.Peer{Endpoint: "192.0.2.1:7421"}, "192.0.2.1:7421"},
		{&warrenv1.Peer{Endpoint: "192.0.2.1:7421", LocalEndpoints: []string{"10.0.0.1:7421", "192.168.1.9:7421"}}, "192.168.1.9:7421"},
		{&warrenv1.Peer{Endpoint: "192.0.2.1:7421", LocalEndpoints: []string{"10.0.0.1:7421", "nonsense"}}, "192.0.2.1:7421"},
		{&warrenv1.Peer{}, "invalid AddrPort"},
	} {
		if got := endpoint(c.peer, inside).String(); got != c.want {
			t.Errorf("%v: got endpoint %s, want %s", c.peer, got, c.want)
		}
	}
}

// someEndpoints returns a full set of endpoints: a service with a task on another node.
func someEndpoints(version uint64) *warrenv1.Endpoints {
	return &warrenv1.Endpoints{
		Full: true, Version: version,
		Services: []*warrenv1.ServiceFront{{ServiceId: "web", ServiceName: "web", Vip: "10.224.0.1", Networks: []*warrenv1.NetworkAttachment{{Network: "default"}}}},
		Tasks:    []*warrenv1.TaskEndpoint{{TaskId: "t", ServiceId: "web", Address: "10.208.0.9", Serving: true}},
	}
}

func TestOverlayRestoresSavedNetworkAfterAgentRestart(t *testing.T) {
	record := &memory{values: map[string][]byte{}}
	v := testOverlay(record)
	v.config = config(3)
	v.ApplyPeers(&warrenv1.Peers{Full: true, Peers: []*warrenv1.Peer{{NodeId: "other", Endpoint: "192.0.2.1:7421"}}}, false)
	v.ApplyEndpoints(someEndpoints(9))
	v.recordConfig()
	if err := v.records.saveEndpoints(); err != nil {
		t.Fatal(err)
	}

	again := testOverlay(record)
	if err := again.restore(); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(again.config, v.config) || !proto.Equal(again.peers["other"], v.peers["other"]) {
		t.Errorf("got config %v and peers %v", again.config, again.peers)
	}
	was, wasVersion := v.catalog.All()
	is, version := again.catalog.All()
	if diff := cmp.Diff(was, is, cmpopts.EquateComparable(netip.Addr{})); diff != "" || version != wasVersion || len(is.Tasks) != 1 {
		t.Errorf("got version %d, want %d (-want +got):\n%s", version, wasVersion, diff)
	}
	if change, some := again.catalog.Unrecorded(); some {
		t.Errorf("got unrecorded changes %v, want none", change)
	}

	v.ApplyEndpoints(&warrenv1.Endpoints{Version: 10, RemovedServices: []string{"web"}, RemovedTasks: []string{"t"}})
	if err := v.records.saveEndpoints(); err != nil {
		t.Fatal(err)
	}
	if err := v.records.delete(); err != nil || len(record.values) > 0 {
		t.Errorf("after deleting all records: got %v, %v", slices.Collect(maps.Keys(record.values)), err)
	}
}

// A node acknowledges that it no longer sends new connections to a task. After that, it must never
// send a new connection to this task, even if the node's agent is killed and started again.
func TestAcknowledgedEndpointsKeptAfterAgentCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		record := &memory{values: map[string][]byte{}}
		v := testOverlay(record)
		v.config = config(0)
		v.recordConfig()
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { v.acks.run(ctx) })

		acknowledged := func(e *warrenv1.Endpoints) {
			v.ApplyEndpoints(e)
			v.acks.use(v.catalog.Version())
			<-v.Applied()
			if v.AppliedVersion() != e.GetVersion() {
				t.Errorf("got acknowledged version %d, want %d", v.AppliedVersion(), e.GetVersion())
			}
		}
		recorded := func() (endpoints []netip.Addr) {
			next := testOverlay(record)
			if err := next.restore(); err != nil {
				t.Fatal(err)
			}
			all, _ := next.catalog.All()
			for _, s := range all.Services {
				endpoints = append(endpoints, s.Endpoints...)
			}
			return endpoints
		}
		acknowledged(someEndpoints(1))
		if got := recorded(); len(got) != 1 {
			t.Errorf("next agent: got endpoints %v, want one", got)
		}
		acknowledged(&warrenv1.Endpoints{Version: 2, Tasks: []*warrenv1.TaskEndpoint{{TaskId: "t", ServiceId: "web", Address: "10.208.0.9"}}})
		if got := recorded(); len(got) != 0 {
			t.Errorf("next agent after a withdrawal: got endpoints %v, want none", got)
		}

		// A full disk does not delay the acknowledgement. The endpoints are written later.
		record.fill(true)
		acknowledged(someEndpoints(3))
		record.fill(false)
		<-time.After(recordRetry)
		synctest.Wait()
		if got := recorded(); len(got) != 1 {
			t.Errorf("next agent after a full disk: got endpoints %v, want one", got)
		}
		cancel()
		running.Wait()
	})
}

func TestAttachedTasksAddedToCatalogAfterAgentRestart(t *testing.T) {
	record := &memory{values: map[string][]byte{}, tasks: map[string]store.Task{"t": {
		Assignment: &warrenv1.Assignment{
			Task: &warrenv1.Task{Meta: &warrenv1.Meta{Id: "t"}, ServiceId: "web", Slot: 1},
			Spec: &warrenv1.TaskSpec{HostPorts: []*warrenv1.PortSpec{{Published: 99, Target: 9}}},
		},
		Progress: store.Progress{Status: &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_RUNNING, Serving: true}},
	}}}
	v := testOverlay(record)
	v.catalog.SetSubnet(netip.MustParsePrefix("10.208.1.0/24"))
	at := netip.MustParseAddr("10.208.1.2")
	if err := v.adoptTasks(map[string]netip.Addr{"t": at, "purged": at.Next(), "without": {}}); err != nil {
		t.Fatal(err)
	}
	all, _ := v.catalog.All()
	if len(all.Tasks) != 1 || all.Tasks[0].Addr != at || !all.Tasks[0].Local || len(all.Tasks[0].HostPorts) != 1 {
		t.Errorf("got tasks %+v, want one with address %s", all.Tasks, at)
	}
}

func TestUnreadableSavedNetworkIgnored(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{configRecord: []byte("nonsense"), peersRecord: {0xff}}})
	if err := v.restore(); err != nil || v.config != nil {
		t.Errorf("got config %v, %v, want none", v.config, err)
	}
}

func TestWireGuardPeerWithDuplicateKeyIgnored(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{}})
	own, other := newPublicKey(t), newPublicKey(t)
	v.ApplyPeers(&warrenv1.Peers{Full: true, Peers: []*warrenv1.Peer{
		{NodeId: "a", PublicKey: other.String(), Subnet: "10.208.2.0/24"},
		{NodeId: "b", PublicKey: other.String(), Subnet: "10.208.3.0/24"},
		{NodeId: "c", PublicKey: own.String(), Subnet: "10.208.4.0/24"},
		{NodeId: "d", PublicKey: "nonsense", Subnet: "10.208.5.0/24"},
	}}, false)
	if got := v.devicePeers(link.Node{}, own); len(got) != 1 || got[0].AllowedIPs[0].String() != "10.208.2.0/24" {
		t.Errorf("got peers %v, want only a", got)
	}
}

func newPublicKey(t *testing.T) wgtypes.Key {
	t.Helper()
	private, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		t.Fatal(err)
	}
	return private.PublicKey()
}

func TestOverlayReconcileRetriedAfterFailure(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{}})
	v.config = &warrenv1.NetworkConfig{Subnet: "nonsense"}
	v.due = due{config: true, peers: true, links: true}
	v.ports = port.New(v.Logger)
	defer v.ports.Close()
	if err := v.reconcile(t.Context()); err == nil || v.due != (due{config: true, peers: true, links: true}) {
		t.Errorf("got error %v and due work %+v, want an error and all work", err, v.due)
	}
}

// Otherwise, the managers would wait for this node each time a task stops.
func TestNodeWithoutNetworkAcknowledgesEndpoints(t *testing.T) {
	for name, c := range map[string]*warrenv1.NetworkConfig{
		"no configuration": nil, "network cannot start": {Subnet: "nonsense"},
	} {
		v := testOverlay(&memory{values: map[string][]byte{}})
		v.config = c
		v.ports = port.New(v.Logger)
		defer v.ports.Close()
		v.ApplyEndpoints(someEndpoints(7))
		if err := v.reconcile(t.Context()); (err == nil) != (c == nil) {
			t.Errorf("%s: got error %v", name, err)
		}
		if got := v.acks.used.Load(); got != 7 {
			t.Errorf("%s: got version %d to acknowledge, want 7", name, got)
		}
	}
}

// A machine that is a copy of a node's machine must not start the network, because it would divert
// packets of the other nodes.
func TestSavedNetworkNotStartedWithoutManager(t *testing.T) {
	record := &memory{values: map[string][]byte{}}
	v := testOverlay(record)
	v.config = &warrenv1.NetworkConfig{Subnet: "nonsense"} // makes every attempt to bring up the network fail
	v.recordConfig()
	for name, open := range map[string]func(*Overlay){
		"session":       func(v *Overlay) { v.SetConnected(true) },
		"configuration": func(v *Overlay) { v.Configure(v.config) },
	} {
		again := testOverlay(record)
		if err := again.restore(); err != nil {
			t.Fatal(err)
		}
		again.ports = port.New(v.Logger)
		defer again.ports.Close()
		if err := again.reconcile(t.Context()); err != nil || !again.due.config {
			t.Errorf("without a manager: got error %v and due work %+v", err, again.due)
		}
		open(again)
		if err := again.reconcile(t.Context()); err == nil {
			t.Errorf("after a %s the network stays down", name)
		}
	}
}

// A status without a key would make every other node remove this node from its peers.
func TestNoOverlayStatusBeforeNetworkIsUp(t *testing.T) {
	v := testOverlay(&memory{values: map[string][]byte{}})
	v.ports = port.New(v.Logger)
	defer v.ports.Close()
	if err := v.reservePorts(true); err != nil {
		t.Fatal(err)
	}
	if status := v.Status(); status != nil {
		t.Errorf("before the network is up: got status %v, want none", status)
	}
	own, err := v.currentKey(config(0))
	if err != nil {
		t.Fatal(err)
	}
	v.config = config(0)
	v.config.WireguardPort = 7421
	v.reportFailure(t.Context(), unix.ENODEV)
	if s := v.Status(); s.GetState() != warrenv1.OverlayState_OVERLAY_STATE_FAILED || s.GetPublicKey() != own.private.PublicKey().String() || s.GetListenPort() != 7421 {
		t.Errorf("after a failure: got status %v, want failed with key and port", s)
	}
	v.taken = []*warrenv1.TakenPort{{Port: 80}}
	if err := v.reservePorts(true); err != nil || len(v.Status().GetTakenPorts()) != 0 {
		t.Errorf("after all ports were released: got status %v, %v, want no taken ports", v.Status(), err)
	}
}

func TestPingWaitsForNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := testOverlay(&memory{values: map[string][]byte{}})
		start := time.Now()
		if _, err := v.Ping(t.Context(), nil, 1); !errors.Is(err, ErrDown) || time.Since(start) != upTimeout {
			t.Errorf("network stays down: got %v after %v", err, time.Since(start))
		}
		time.AfterFunc(upTimeout/2, func() {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.net = &network{}
			v.notifyWaiting()
		})
		start = time.Now()
		if _, err := v.Ping(t.Context(), nil, 1); err != nil || time.Since(start) != upTimeout/2 {
			t.Errorf("network comes up: got %v after %v", err, time.Since(start))
		}
		v = testOverlay(&memory{values: map[string][]byte{}})
		v.config = config(0)
		v.reportFailure(t.Context(), unix.ENODEV)
		start = time.Now()
		if _, err := v.Ping(t.Context(), nil, 1); !errors.Is(err, ErrDown) || time.Since(start) != 0 {
			t.Errorf("network has failed: got %v after %v", err, time.Since(start))
		}
	})
}

// onOwnMachine returns an Overlay in a network namespace of its own. The test must not change its thread.
func onOwnMachine(t *testing.T) *Overlay {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("network namespaces need root")
	}
	runtime.LockOSThread() // never unlocked: the thread ends with this test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	links, err := link.Open(link.Options{Bridge: Bridge, Device: Device, Clients: Clients, NamespaceDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { links.Close() })
	v := testOverlay(&memory{values: map[string][]byte{}})
	v.links = links
	return v
}

func output(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v: %s", command, err, out)
	}
	return string(out)
}

func TestPublicIPv6RangeNotUsedIfMachineUsesIt(t *testing.T) {
	v := onOwnMachine(t)
	output(t, "ip", "address", "add", "2001:db8::2/64", "dev", "lo")
	for r, used := range map[string]bool{"2001:db8::/64": true, "2001:db8::/120": false} {
		n, c := link.Node{Subnet: netip.MustParsePrefix("10.208.1.0/24")}, &warrenv1.NetworkConfig{Ipv6Range: "fd12::/96", PublicIpv6Range: r}
		if err := v.planIPv6(&n, c); err != nil || n.PublicIPv6.IsValid() != used {
			t.Errorf("%s: got %s, %v, want that it is used: %t", r, n.PublicIPv6, err, used)
		}
	}
}

func TestRulesExistWhileLinksHaveIPv6(t *testing.T) {
	v := onOwnMachine(t)
	for _, r := range []string{"fd12::/96", ""} { // first, the cluster gets IPv6; then this node cannot use it anymore
		n := traffic.Node{
			Bridge: Bridge, Device: Device, Addr: netip.MustParseAddr("10.208.1.1"), Subnet: netip.MustParsePrefix("10.208.1.0/24"),
			NodeRange: netip.MustParsePrefix("10.208.0.0/12"), VIPRange: netip.MustParsePrefix("10.224.0.0/16"),
		}
		n.IPv6, _ = netip.ParsePrefix(r)
		packetRules, err := rules.Open(t.Context(), n, rules.Options{Backend: rules.Nftables})
		if err != nil {
			t.Fatal(err)
		}
		up := &network{rules: packetRules, layout: link.Node{IPv6: n.IPv6}}
		hasRules := func() bool { return strings.Contains(output(t, "nft", "list", "ruleset", "ip6"), "hook forward") }
		err = v.applyRulesAndLinks(t.Context(), up, true, func() error {
			if !hasRules() {
				t.Errorf("range %q: the links change while there are no rules for IPv6", r)
			}
			if reported := v.status.GetIpv6(); reported != warrenv1.OverlayIpv6_OVERLAY_IPV6_UNSPECIFIED {
				t.Errorf("range %q: the node reports %s before the links have changed", r, reported)
			}
			return nil
		})
		if err != nil || hasRules() != n.IPv6.IsValid() {
			t.Errorf("range %q: rules for IPv6: %t, %v", r, hasRules(), err)
		}
		if err := packetRules.Close(); err != nil {
			t.Error(err)
		}
	}
}
