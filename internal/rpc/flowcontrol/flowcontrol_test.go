package flowcontrol

import (
	"math/rand/v2"
	"testing"
)

// Whatever the sizes of the messages are, the sender continues as soon as everything is used, and
// the receiver never has to store more than its window and one message.
func TestAllowanceBoundsUnusedBytesAndNeverStalls(t *testing.T) {
	const window, largest = 1000, 3000
	random := rand.New(rand.NewPCG(1, 2))
	r := NewReceiver(window)
	var s Sender
	s.Raise(r.Limit())
	stored := 0
	for range 100_000 {
		size := 1 + random.IntN([]int{3, window, largest}[random.IntN(3)])
		for {
			wait := s.Take(size)
			if wait == nil {
				break
			}
			if stored == 0 {
				t.Fatalf("the sender waits although everything is used; it has sent %d, the limit is %d", s.sent, s.limit)
			}
			n := 1 + random.IntN(stored)
			stored -= n
			s.Raise(r.Use(n))
		}
		if stored += size; stored >= window+largest {
			t.Fatalf("the receiver has to store %d bytes", stored)
		}
	}
}

func TestAllowanceWakesSender(t *testing.T) {
	var s Sender
	if s.Take(1<<40) != nil {
		t.Error("a sender without a limit waits")
	}
	s.Raise(1 << 40)
	wait := s.Take(1)
	if wait == nil {
		t.Fatal("the sender does not wait at its limit")
	}
	s.Raise(1<<40 + 1)
	<-wait
	if s.Take(1) != nil {
		t.Error("the sender waits although the limit was raised")
	}
}
