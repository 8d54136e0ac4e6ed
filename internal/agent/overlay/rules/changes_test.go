package rules

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/agent/overlay/rules/conntrack"
	"github.com/cuemby/warren/internal/agent/overlay/rules/netfilter"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic/traffictest"
)

func TestEstablishedConnectionsSurviveRuleChanges(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		s := service("one", vip1, bAddr)
		s.Published = published(8080, 80, traffic.TCP)
		w.replace(s)
		var open []net.Conn
		for _, from := range []struct {
			*host
			to string
		}{{w.a, vip1 + ":80"}, {w.d, vip1 + ":80"}, {w.node, vip1 + ":80"}, {w.outside, nodeAddr + ":8080"}, {w.node, "127.0.0.1:8080"}} {
			for _, v := range from.versions("tcp4", from.to, "") {
				if strings.HasPrefix(v.to, "[::1]") {
					continue
				}
				c, err := from.dial(v.network, v.to)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				open = append(open, c)
			}
		}
		still := func(after string) {
			t.Helper()
			for _, c := range open {
				if who, _, err := exchange(c); err != nil || who != "b" {
					t.Errorf("after %s: %s to %s: answers %q, %v", after, c.LocalAddr(), c.RemoteAddr(), who, err)
				}
			}
		}
		still("no change")
		s.Endpoints = addrs(aAddr, dAddr)
		w.apply(traffic.Change{Services: []traffic.Service{s}})
		still("the endpoint was withdrawn")
		w.apply(traffic.Change{Services: []traffic.Service{service("more", vip2, aAddr)}})
		still("another service was added")
		w.replace(s)
		still("everything was replaced")

		again := w.open(w.node, w.nodeConfig) // as the next agent process does
		still("another process opened the rules")
		w.node.must(again.Replace(t.Context(), traffic.Set{Services: []traffic.Service{s}, Tasks: everyTask(w.nodeConfig)}))
		still("another process replaced everything")
	})
}

func TestNewConnectionsSucceedDuringRuleChanges(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		s := service("one", vip1, aAddr, bAddr, cAddr)
		s.Published = published(8080, 80, traffic.TCP)
		w.replace(s)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lost := make(chan error, 2)
		for _, from := range []struct {
			*host
			to string
		}{{w.a, vip1 + ":80"}, {w.outside, nodeAddr + ":8080"}} {
			go func() {
				for ctx.Err() == nil {
					for _, v := range from.versions("tcp4", from.to, "") {
						if _, _, err := from.whoAnswers(v.network, v.to); err != nil {
							lost <- err
							return
						}
					}
				}
				lost <- nil
			}()
		}
		// Even a slow machine makes each kind of change at least twice.
		for i, end := 0, time.Now().Add(time.Second); i <= 10 || time.Now().Before(end); i++ {
			s.Endpoints = [][]netip.Addr{addrs(aAddr), addrs(bAddr, cAddr), addrs(cAddr), addrs(aAddr, bAddr, cAddr)}[i%4]
			w.node.must(w.rules.Apply(t.Context(), traffic.Change{Services: []traffic.Service{s}}))
			if i%10 == 0 {
				w.node.must(w.rules.Replace(t.Context(), traffic.Set{Services: []traffic.Service{s}, Tasks: everyTask(w.nodeConfig)}))
			}
		}
		cancel()
		for range 2 {
			if err := <-lost; err != nil {
				t.Error(err)
			}
		}
	})
}

func TestPacketRuleChangesMatchFullReplacement(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		drawn := rapid.Custom(func(t *rapid.T) traffic.Change { return traffictest.Change(t, w.nodeConfig) })
		w.node.must(w.rules.Replace(t.Context(), traffic.Set{}))
		table := regexp.MustCompile(`warren-[ab]`)
		first := table.FindString(w.dumpRules(w.node))
		history := traffictest.NewHistory()
		for seed := range 40 {
			change := drawn.Example(seed)
			history.Add(change)
			if err := w.rules.Apply(t.Context(), change); err != nil {
				t.Fatalf("%+v: %v", change, err)
			}
			if w.variant.backend != Nftables {
				continue
			}
			if now := table.FindString(w.node.run("nft", "list", "tables")); now != first {
				t.Fatalf("%+v: got a rebuilt table, want a change of the existing one", change)
			}
		}
		one := w.dumpRules(w.node)
		w.node.must(w.rules.Replace(t.Context(), history.Set()))
		if now := w.dumpRules(w.node); !sameLines(table.ReplaceAllString(now, ""), table.ReplaceAllString(one, "")) {
			t.Errorf("one by one:\n%s\nall at once:\n%s", one, now)
		}
	})
}

func TestUDPFlowFollowsChangedEndpoint(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		s := service("one", vip1, bAddr)
		s.Published = published(8080, 80, traffic.UDP)
		w.replace(s)
		for _, from := range []struct {
			*host
			to string
		}{{w.a, vip1 + ":80"}, {w.outside, nodeAddr + ":8080"}} {
			for _, v := range from.versions("udp4", from.to, "") {
				c, err := from.dial(v.network, v.to)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				for _, want := range []string{"b", "a", "d", "b"} {
					s.Endpoints = addrs(map[string]string{"a": aAddr, "b": bAddr, "d": dAddr}[want])
					w.apply(traffic.Change{Services: []traffic.Service{s}})
					if who, _, err := exchange(c); err != nil || who != want {
						t.Errorf("%s: answers %q, %v, want %s", v.to, who, err, want)
					}
				}
			}
		}
	})
}

func TestUDPFlowRedirectedToNewPublishedPort(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		for _, v := range w.outside.versions("udp4", nodeAddr+":8080", "") {
			w.replace()
			c, err := w.outside.dial(v.network, v.to)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, _, err := exchange(c); err == nil {
				t.Fatal("got an answer on a port that is not published")
			}
			w.apply(traffic.Change{Services: []traffic.Service{{ID: "one", Endpoints: addrs(bAddr), Published: published(8080, 80, traffic.UDP)}}})
			if who, _, err := exchange(c); err != nil || who != "b" {
				t.Errorf("%s: answers %q, %v", v.to, who, err)
			}
		}
	})
}

func TestUDPFlowRedirectedAfterRepair(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		w.replace(traffic.Service{ID: "one", Endpoints: addrs(bAddr), Published: published(8080, 80, traffic.UDP)})
		if w.variant.backend == Nftables {
			w.node.run("nft", "flush ruleset")
		} else {
			w.node.run(w.variant.program, "-t", "nat", "-F")
		}
		c, err := w.outside.dial("udp4", nodeAddr+":8080")
		w.outside.must(err)
		defer c.Close()
		if who, _, err := exchange(c); err == nil {
			t.Fatalf("%q answers without rules", who)
		}
		if missing, err := w.rules.Repair(t.Context()); err != nil || !missing {
			t.Fatalf("Repair: got %t, %v, want true", missing, err)
		}
		w.settle()
		if who, _, err := exchange(c); err != nil || who != "b" {
			t.Errorf("answers %q, %v", who, err)
		}
	})
}

func TestConnectionsOfRemovedTaskAreReset(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		w.replace(service("one", vip1, bAddr))
		var open []net.Conn
		for _, from := range []struct {
			*host
			to string
		}{{w.a, bAddr + ":80"}, {w.a, vip1 + ":80"}, {w.d, bAddr + ":80"}, {w.d, vip1 + ":80"}, {w.node, bAddr + ":80"}} {
			for _, v := range from.versions("tcp4", from.to, "") {
				c, err := from.dial(v.network, v.to)
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				if _, _, err := exchange(c); err != nil {
					t.Fatal(err)
				}
				open = append(open, c)
			}
		}
		w.node.must(w.node.link.LinkDel(w.node.get("veth-b")))
		dies := traffic.Change{Services: []traffic.Service{service("one", vip1, aAddr)}, RemovedTasks: addrs(bAddr)}
		w.apply(dies)
		for _, c := range open {
			_, _, err := exchange(c)
			if slow := net.Error(nil); err == nil || errors.As(err, &slow) && slow.Timeout() {
				t.Errorf("%s to %s: %v, want it reset", c.LocalAddr(), c.RemoteAddr(), err)
			}
		}
		w.a.refused("tcp4", bAddr+":80")
		w.d.refused("tcp4", bAddr+":80")
		w.node.refused("tcp4", bAddr+":80")
	})
}

// failingBackend is a backend whose calls return an error while the field `fails` is true. It
// records the VIPs of the last successful call.
type failingBackend struct {
	backend
	fails   bool
	applied []netip.Addr
}

var errBackend = errors.New("backend error of the test")

func (b *failingBackend) record(f *traffic.Facts) error {
	if b.fails {
		return errBackend
	}
	b.applied = slices.SortedFunc(maps.Keys(f.VIPs), netip.Addr.Compare)
	return nil
}

func (b *failingBackend) Replace(_ context.Context, f *traffic.Facts) error { return b.record(f) }
func (b *failingBackend) Apply(_ context.Context, f *traffic.Facts, _ traffic.Delta) error {
	return b.record(f)
}
func (b *failingBackend) Close()                               {}
func (b *failingBackend) Intact(context.Context) (bool, error) { return true, nil }

func TestFailedRuleChangeAppliedByNextCall(t *testing.T) {
	b := &failingBackend{}
	node := traffictest.Node(3)
	ns, err := netfilter.CurrentNamespace()
	if err != nil {
		t.Fatal(err)
	}
	v := &version{node: node, backend: b, facts: traffic.NewFacts(node)}
	r := &Rules{node: node, ns: ns, log: slog.New(slog.DiscardHandler), kind: IPTables, ipv4: v}
	v.cutter = conntrack.Start(node, ns, r.log, new(sync.Mutex), r.queryFacts(v))
	defer r.Close()
	b.fails = true
	if err := r.Apply(t.Context(), traffic.Change{Services: []traffic.Service{service("one", vip1, aAddr)}}); !errors.Is(err, errBackend) {
		t.Fatal(err)
	}
	b.fails = false
	if err := r.Apply(t.Context(), traffic.Change{RemovedServices: []string{"nobody"}}); err != nil || !slices.Equal(b.applied, addrs(vip1)) {
		t.Errorf("Apply: got error %v, applied %v, want nil, %v", err, b.applied, vip1)
	}
	b.fails = true
	if err := r.Replace(t.Context(), traffic.Set{Services: []traffic.Service{service("two", vip2, aAddr)}}); !errors.Is(err, errBackend) {
		t.Fatal(err)
	}
	b.fails, b.applied = false, nil
	if missing, err := r.Repair(t.Context()); err != nil || !missing || !slices.Equal(b.applied, addrs(vip1)) {
		t.Errorf("Repair: got %t, %v, applied %v, want true, nil, %v", missing, err, b.applied, vip1)
	}
}

// If an agent is killed while it activates a new nftables table, the NAT chains of the old table
// remain in the kernel. The next agent must replace the rules nevertheless.
func TestReplaceRulesAfterInterruptedActivation(t *testing.T) {
	needsRoot(t)
	t.Parallel()
	w := newWorld(t, variants[0])
	w.node.run("nft", "add", "table", "ip", "warren-b") // the older of the two tables
	w.replace(service("one", vip1, bAddr))
	w.node.run("nft", "add chain ip warren-b prerouting { type nat hook prerouting priority -101; }")
	w.a.reaches("tcp4", vip1+":80", aAddr, "b")

	next := w.open(w.node, w.nodeConfig)
	set := traffic.Set{Services: []traffic.Service{service("one", vip1, bAddr)}, Tasks: everyTask(w.nodeConfig)}
	killed, kill := context.WithCancel(t.Context())
	kill()
	if err := next.Replace(killed, set); err == nil {
		t.Error("got no error from a cancelled Replace")
	}
	w.a.reaches("tcp4", vip1+":80", aAddr, "b")
	w.node.must(next.Replace(t.Context(), set))
	w.a.reaches("tcp4", vip1+":80", aAddr, "b")
	if tables := strings.Count(w.node.run("nft", "list", "tables", "ip"), "warren-"); tables != 1 {
		t.Errorf("got %d tables, want 1:\n%s", tables, w.dumpRules(w.node))
	}
}
