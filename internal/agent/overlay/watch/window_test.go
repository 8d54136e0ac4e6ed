package watch

import (
	"math/rand/v2"
	"testing"
	"time"
)

// observed is a simulated node that is watched.
type observed struct {
	random *rand.Rand
	window window
	answer bool // an answer will be read in the next step
}

// step simulates one step of a Watcher. The answer to a request arrives before the next step, unless
// the request or the answer is lost, or the node is dead.
func (o *observed) step(elapsed time.Duration, loss float64, dead bool) time.Duration {
	if o.answer {
		o.window.answer()
	}
	o.answer = false
	if o.window.advance(elapsed) {
		o.window.sent()
		o.answer = !dead && o.random.Float64() >= loss && o.random.Float64() >= loss
	}
	return o.window.next()
}

// The watching node is often paused for up to three seconds, and each packet is lost with a
// probability of 20 %. The managers need the reports of two nodes.
func TestNoFalseAlarmWithPacketLossAndPauses(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 1))
		var silent [2][]bool // by watcher, for each tenth of a second
		reports := 0
		for watcher := range silent {
			silent[watcher] = make([]bool, time.Hour/interval+1)
			o, was := observed{random: random}, false
			for at, next := time.Duration(0), interval; at < time.Hour; {
				elapsed := next + time.Duration(random.Int64N(int64(20*time.Millisecond)))
				if random.IntN(100) == 0 {
					elapsed += time.Duration(random.Int64N(int64(3 * time.Second)))
				}
				for i := at / interval; i < min(at+elapsed, time.Hour)/interval; i++ {
					silent[watcher][i] = o.window.silent
				}
				at += elapsed
				next = o.step(elapsed, 0.2, false)
				if o.window.silent && !was {
					reports++
				}
				was = o.window.silent
			}
		}
		for i := range silent[0] {
			if silent[0][i] && silent[1][i] {
				t.Fatalf("seed %d: two nodes report a living node as silent after %v", seed, time.Duration(i)*interval)
			}
		}
		if reports > 3 {
			t.Errorf("seed %d: %d wrong reports in an hour, want at most 3", seed, reports)
		}
	}
}

func TestDeadNodeIsSilentWithinASecond(t *testing.T) {
	for _, loss := range []float64{0, 0.2} {
		for seed := range uint64(100) {
			o := observed{random: rand.New(rand.NewPCG(seed, 2))}
			for range 100 {
				o.step(interval, loss, false)
			}
			took := time.Duration(0)
			for next := o.window.next(); !o.window.silent; next = o.step(next, loss, true) {
				took += next
			}
			if took < silentAfter-hurryAfter || took > time.Second {
				t.Errorf("loss %v, seed %d: silent after %v", loss, seed, took)
			}
		}
	}
}

func TestNodeWithoutAnyAnswerIsNotSilent(t *testing.T) {
	o := observed{random: rand.New(rand.NewPCG(3, 3))}
	for range 100 {
		if next := o.step(interval, 1, false); o.window.silent || next != slowInterval {
			t.Fatalf("silent: %v, next request after %v", o.window.silent, next)
		}
	}
}

func TestPauseOfWatcherDoesNotCount(t *testing.T) {
	o := observed{random: rand.New(rand.NewPCG(4, 4))}
	for range 10 {
		o.step(interval, 0, false)
	}
	for range 6 { // the answers during each pause are lost
		if o.step(time.Minute, 1, false); o.window.silent {
			t.Fatal("silent although this node was paused")
		}
	}
}

func TestTimeUntilNodeIsUnanswered(t *testing.T) {
	for answers, want := range map[int]time.Duration{0: firstUnansweredAfter, 10: unansweredAfter} {
		o := observed{random: rand.New(rand.NewPCG(5, 5))}
		for range answers {
			o.step(interval, 0, false)
		}
		took := time.Duration(0)
		for next := o.window.next(); !o.window.unanswered(); next = o.step(next, 0, true) {
			took += next
		}
		if took < want || took > want+2*time.Second {
			t.Errorf("after %d answers: unanswered after %v, want %v", answers, took, want)
		}
	}
	paused := observed{random: rand.New(rand.NewPCG(6, 6))}
	paused.step(interval, 0, false)
	for range 20 {
		if paused.step(time.Minute, 1, false); paused.window.unanswered() {
			t.Fatal("unanswered although this node was paused")
		}
	}
}
