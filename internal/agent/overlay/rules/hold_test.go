package rules

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/rules/queue"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/times"
)

// hold runs Rules.Hold on the first node. Connections to held tasks wait while the result is true.
func (w *world) hold() *atomic.Bool {
	waits, ended := new(atomic.Bool), make(chan error)
	starting, started := context.WithCancel(w.t.Context())
	go func() {
		err := w.rules.Hold(w.t.Context(), func() queue.Judge {
			started()
			return func(queue.Connection) bool { return waits.Load() }
		})
		started()
		ended <- err
	}()
	w.t.Cleanup(func() {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			w.t.Error(err)
		}
	})
	w.rules.wakeQueue()
	<-starting.Done()
	return waits
}

// awaitQueued waits until the node's queue has a reader, and at least n packets.
func (w *world) awaitQueued(n int) {
	w.t.Helper()
	for began := time.Now(); time.Since(began) < waitLimit; {
		if fields := strings.Fields(w.node.run("cat", "/proc/net/netfilter/nfnetlink_queue")); len(fields) > 2 {
			if queued, _ := strconv.Atoi(fields[2]); queued >= n {
				return
			}
		}
	}
	w.t.Fatalf("the queue has not received %d packets", n)
}

// ask opens connections in the background. Each sends the name of its server, or its error, to the result.
func ask(clients map[*host]string) (answers chan string, n int) {
	answers = make(chan string, 2*len(clients))
	for h, to := range clients {
		for _, c := range h.versions("tcp", to, "") {
			n++
			go func() {
				who, _, err := h.whoAnswers(c.network, c.to)
				if err != nil {
					who = h.name + ": " + err.Error()
				}
				answers <- who
			}()
		}
	}
	return answers, n
}

func heldService(endpoints ...string) traffic.Service {
	s := service("web", vip1, endpoints...)
	s.Published, s.Held, s.HeldIPv6 = published(8080, 80, traffic.TCP, traffic.UDP), true, true
	return s
}

func TestHeldConnectionsReachNextEndpoint(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		w.replace(heldService())
		w.a.refused("tcp", vip1+":80") // nobody reads the queue yet
		w.hold()
		for _, bridged := range []string{"0", "1"} {
			w.node.sysctl("bridge/bridge-nf-call-iptables", bridged)
			for name, endpoint := range map[string]string{"b": bAddr, "d": dAddr} {
				w.replace(heldService())
				w.a.onlyIPv4().refused("udp", vip1+":80")
				answers, n := ask(map[*host]string{w.a: vip1 + ":80", w.node: vip1 + ":80", w.outside: nodeAddr + ":8080"})
				w.awaitQueued(n)
				w.apply(traffic.Change{Services: []traffic.Service{heldService(endpoint)}})
				for range n {
					if got := <-answers; got != name {
						t.Errorf("bridged %s: got %q, want an answer from %s", bridged, got, name)
					}
				}
			}
		}
		if missing, err := w.rules.Repair(t.Context()); missing || err != nil {
			t.Errorf("the rules count as damaged: %v", err)
		}
	})
}

func TestHeldConnectionsRefusedWhenHoldEnds(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		w.replace(heldService())
		w.hold()
		answers, n := ask(map[*host]string{w.a: vip1 + ":80", w.outside: nodeAddr + ":8080"})
		w.awaitQueued(n)
		ended := heldService()
		ended.Held, ended.HeldIPv6 = false, false
		w.apply(traffic.Change{Services: []traffic.Service{ended}})
		for range n {
			if got := <-answers; !strings.Contains(got, "refused") {
				t.Errorf("got %q, want a refusal", got)
			}
		}
	})
}

// The rules remain while an agent restarts, so packets can arrive while it opens the queue.
func TestHoldStartsWhileConnectionsArrive(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		w.replace(heldService())
		var clients sync.WaitGroup
		defer clients.Wait()
		asking, stopAsking := context.WithCancel(t.Context())
		defer stopAsking()
		clients.Go(func() {
			for times.Wait(asking, time.Millisecond) {
				clients.Go(func() { _, _, _ = w.a.whoAnswers("tcp", vip1+":80") })
			}
		})
		for range 200 {
			ctx, stop := context.WithCancel(t.Context())
			w.rules.wakeQueue()
			err := w.rules.Hold(ctx, func() queue.Judge { stop(); return nil })
			stop()
			if !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
	})
}

func TestHeldTaskKeepsIsolation(t *testing.T) {
	onEveryBackend(t, func(t *testing.T, w *world) {
		w.replace(heldService(bAddr))
		waits := w.hold()
		waits.Store(true)
		held := taskOf(w.nodeConfig, bAddr, "default")
		held.Held = true
		w.node.must(w.rules.Apply(t.Context(), traffic.Change{Tasks: []traffic.Task{held, taskOf(w.nodeConfig, cAddr, "other")}}))
		w.c.refused("tcp", bAddr+":80")
		w.b.reaches("tcp", vip1+":80", "10.208.3.1", "b") // its own connections do not wait
		answers, n := ask(map[*host]string{w.a: vip1 + ":80", w.d: vip1 + ":80", w.outside: nodeAddr + ":8080"})
		w.awaitQueued(n)
		waits.Store(false)
		for range n {
			if got := <-answers; got != "b" {
				t.Errorf("got %q, want an answer from b", got)
			}
		}
	})
}
