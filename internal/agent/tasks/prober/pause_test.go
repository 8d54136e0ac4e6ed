package prober

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestProbeThatFailsBecauseOfPauseDoesNotCount(t *testing.T) {
	for pause, want := range map[time.Duration]bool{0: true, 50 * time.Millisecond: true, time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			var paused atomic.Int64
			var failed atomic.Bool
			p, err := New(Options{
				Paused: func() time.Duration { return time.Duration(paused.Load()) },
				Probe: func(context.Context, Target) Result {
					time.Sleep(time.Second)
					paused.Add(int64(pause))
					return Failed("timeout")
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			check, _ := Compile(tcpOn(80))
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			ended := make(chan struct{})
			p.Watch(ctx, Subject{
				Check: check, Target: func() Target { return Target{} }, Before: Health{State: healthy},
				Tell: func(h Health) { failed.Store(h.Failures > 0) }, Ended: func() { close(ended) },
			})
			if <-ended; failed.Load() != want {
				t.Errorf("with pauses of %s, failures count: %t", pause, !want)
			}
		})
	}
}
