package session

import (
	"testing"
	"time"
)

func TestWaitBeforeReconnectHasLimit(t *testing.T) {
	now := time.Now()
	b := newBackoff(now)
	for round := range 100 {
		b.failed(0)
		wait := b.next(now)
		most := maxEarlyWait
		if now.Sub(b.since) > earlyPhase {
			most = maxLateWait
		}
		if wait <= 0 || wait > most || round == 0 && wait > firstWait {
			t.Fatalf("round %d, %s after the last session: got a wait of %s", round, now.Sub(b.since), wait)
		}
		now = now.Add(wait)
	}
	if now.Sub(b.since) < earlyPhase {
		t.Fatal("100 rounds took less than earlyPhase")
	}
}

func TestWaitBeforeReconnectAfterRefusals(t *testing.T) {
	for _, c := range []struct {
		refusals []time.Duration
		want     time.Duration
	}{
		{[]time.Duration{refusedWait}, refusedWait},
		{[]time.Duration{rejectedWait, refusedWait}, refusedWait},
		{[]time.Duration{rejectedWait, rejectedWait}, rejectedWait},
		{[]time.Duration{refusedWait, 0}, firstWait},
		{[]time.Duration{0, refusedWait}, firstWait},
	} {
		b := newBackoff(time.Now())
		for _, refusal := range c.refusals {
			b.failed(refusal)
		}
		if wait := b.next(time.Now()); wait < c.want/2 || wait > c.want {
			t.Errorf("refusals %v: got a wait of %s, want about %s", c.refusals, wait, c.want)
		}
	}
}
