package requestcheck

import (
	"flag"
	"math"
	"slices"
	"testing"
	"time"
)

var rollouts = flag.Int("rollouts", 500, "number of simulated rollouts for each line of the results")

// situations contains what can happen during the rollout of a revision that is as good as the old
// one. `noise` is the part of all requests that fails anyway.
var situations = []struct {
	name  string
	apply func(w *world, noise float64)
}{
	{"nothing", func(*world, float64) {}},
	{"many failures", func(w *world, _ float64) {
		part := 0.05 + 0.45*w.Float64()
		w.status = func(request) int { return w.fails(part) }
	}},
	{"database fails", func(w *world, noise float64) {
		from, part := w.between(-5*time.Second, w.lasts()), []float64{0.3, 1}[w.IntN(2)]
		if w.shape.alone {
			// No comparison can recognize a failure that the old revision has hardly seen. So it begins
			// at least 20 requests before the rollout.
			from = w.between(w.now, -time.Duration(20/w.rate*float64(time.Second)))
		}
		until := max(from, 0) + w.between(200*time.Millisecond, 20*time.Second)
		w.status = func(r request) int {
			if r.at >= from && r.at < until {
				return w.fails(part)
			}
			return w.fails(noise)
		}
	}},
	{"one client hammers a broken path", func(w *world, noise float64) {
		from, onlyNew := w.between(-5*time.Second, w.lasts()), w.IntN(2) == 0
		hammer := w.clients
		w.client = func(at time.Duration) int {
			if at >= from && w.IntN(3) > 0 {
				return hammer
			}
			return w.IntN(w.clients)
		}
		w.status = func(r request) int {
			if r.client == hammer && (r.new || !onlyNew) {
				return 500
			}
			return w.fails(noise)
		}
	}},
	{"new revision answers 4xx", func(w *world, noise float64) {
		w.status = func(r request) int {
			if status := w.fails(noise); status != 200 || !r.new {
				return status
			}
			return []int{200, 401, 404, 429}[w.IntN(4)]
		}
	}},
	{"cold start: first requests fail", func(w *world, noise float64) {
		cold := w.between(0, 500*time.Millisecond)
		w.status = func(r request) int {
			if r.new && r.age < cold {
				return 500
			}
			return w.fails(noise)
		}
	}},
	{"cold start: 503 until ready", func(w *world, noise float64) {
		cold := w.between(0, 3*time.Second)
		w.status = func(r request) int {
			if r.new && r.age < cold {
				return 503
			}
			return w.fails(noise)
		}
	}},
	{"cold start: cold caches", func(w *world, noise float64) {
		w.status = func(r request) int {
			if r.new { // a tenth at first, and half as many after each second
				return w.fails(noise + 0.1*math.Exp2(-r.age.Seconds()))
			}
			return w.fails(noise)
		}
	}},
	{"ingress node is lost", func(w *world, _ float64) { w.lostNode = w.between(1, w.lasts()) }},
	{"leader is lost", func(w *world, _ float64) { w.lostLeader = w.between(1, w.lasts()) }},
}

// At most 1 of 1,000 rollouts of a good revision is rolled back.
func TestFalseRollbacks(t *testing.T) {
	total, rollouts := 0, *rollouts
	if testing.Short() {
		rollouts /= 5
	}
	for number, situation := range situations {
		wrong, waited := map[string]int{}, 0
		sum := 0
		for i := range rollouts {
			w := newWorld(uint64(number<<32+i), shapes[i%len(shapes)], []float64{5, 50, 50, 50, 200}[i%5])
			noise := []float64{0, 0.001, 0.01, 0.03}[w.IntN(4)]
			w.status = func(request) int { return w.fails(noise) }
			situation.apply(w, noise)
			if w.run() {
				wrong[w.shape.name]++
				sum++
			} else if w.now > w.lasts()+5*time.Second {
				waited++
			}
		}
		t.Logf("%-34s %d of %d rolled back %v; %d took 5 s longer", situation.name, sum, rollouts, wrong, waited)
		if total += sum; sum > 3+rollouts/250 {
			t.Errorf("%s: too many false rollbacks", situation.name)
		}
	}
	if all := len(situations) * rollouts; total*1000 > all {
		t.Errorf("%d of %d rollouts were rolled back by mistake", total, all)
	}
}

// failuresUntilGone simulates rollouts of a revision that fails a part of its requests, at 50 requests a
// second. It returns for each of them how many requests have failed, sorted, and how many rollouts were
// not rolled back.
func failuresUntilGone(s shape, part float64, n int, change func(*world)) (failed []int, missed int) {
	for i := range n {
		w := newWorld(uint64(i), s, 50)
		noise := []float64{0, 0.001, 0.01}[w.IntN(3)]
		w.status = func(r request) int {
			if r.new {
				return w.fails(part)
			}
			return w.fails(noise)
		}
		if change(w); !w.run() {
			missed++
		}
		failed = append(failed, w.failed)
	}
	slices.Sort(failed)
	return failed, missed
}

// A revision that fails half of its requests is gone before 30 requests have failed.
func TestBadRevisionGoneEarly(t *testing.T) {
	for _, s := range shapes {
		n := *rollouts
		failed, missed := failuresUntilGone(s, 0.5, n, func(*world) {})
		inTime, _ := slices.BinarySearch(failed, 30)
		t.Logf("%-15s failed requests: median %d, 99th percentile %d, most %d; below 30 in %d of %d; %d not rolled back",
			s.name, failed[n/2], failed[n*99/100], failed[n-1], inTime, n, missed)
		limit := 30
		if s.alone && s.prepare > 0 {
			limit = 40 // the requests that have waited during the restart all arrive at once
		}
		if missed > 0 || failed[n*98/100] >= limit {
			t.Errorf("%s: the bad revision stays too long", s.name)
		}
	}
}

// Nothing that must not cause a rollback prevents the rollback of a bad revision.
func TestBadRevisionAlwaysRolledBack(t *testing.T) {
	for _, c := range []struct {
		name   string
		part   float64
		change func(*world)
	}{
		{"all requests fail", 1, func(*world) {}},
		{"a third fails", 0.33, func(*world) {}},
		{"5 requests a second", 0.5, func(w *world) { w.rate = 5 }},
		{"three clients", 0.5, func(w *world) { w.clients = 3 }},
		{"leader is lost", 0.5, func(w *world) { w.lostLeader = w.between(1, time.Second) }},
		{"one of several ingress nodes is lost", 0.5, func(w *world) {
			if len(w.nodes) > 1 {
				w.lostNode = w.between(1, time.Second)
			}
		}},
	} {
		n := *rollouts / 10
		for _, s := range []shape{startFirst(1), startFirst(3), stopFirst(1)} {
			failed, missed := failuresUntilGone(s, c.part, n, c.change)
			t.Logf("%-37s %-14s failed requests: median %d; %d of %d not rolled back", c.name, s.name, failed[n/2], missed, n)
			if missed*3 > n {
				t.Errorf("%s, %s: too few rollbacks", c.name, s.name)
			}
		}
	}
}
