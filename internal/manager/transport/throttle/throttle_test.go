package throttle

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// Without the queue, all workers would run before a goroutine that becomes ready after them.
func TestOtherGoroutineRunsBeforeMostWaitingOnes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const workers = 5000
	var ready, ended sync.WaitGroup
	var done atomic.Int64
	q, start := New(8), make(chan struct{})
	for range workers {
		ready.Add(1)
		ended.Go(func() {
			ready.Done()
			<-start
			q.Wait(nil)
			done.Add(1)
		})
	}
	ready.Wait()
	close(start)
	runtime.Gosched()
	if n := done.Load(); n > workers/2 {
		t.Errorf("%d of %d workers ran first", n, workers)
	}
	ended.Wait()
}

// blocked returns a queue whose only turn is taken, with this number of waiting goroutines. The channel
// receives the number of each goroutine that has had its turn.
func blocked(q *Queue, waiting int, cancel <-chan struct{}) <-chan int {
	q.enter(nil)
	served := make(chan int, waiting)
	for i := range waiting {
		go func() {
			if q.enter(cancel) {
				served <- i
			}
		}()
		synctest.Wait()
	}
	return served
}

func TestOrderOfTurns(t *testing.T) {
	for q, want := range map[*Queue][]int{New(1): {0, 1, 2}, NewestFirst(1): {2, 1, 0}} {
		synctest.Test(t, func(t *testing.T) {
			served := blocked(q, len(want), nil)
			var got []int
			for range want {
				q.leave(false)
				got = append(got, <-served)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestBusyProcessorsDelayOnlyCrowd(t *testing.T) {
	for waiting, want := range map[int]bool{crowd: true, crowd + 1: false} {
		synctest.Test(t, func(t *testing.T) {
			q, cancel := New(1), make(chan struct{})
			defer close(cancel)
			blocked(q, waiting, cancel)
			if got := q.leave(true); got != want {
				t.Errorf("with %d waiting, the turn was passed on: %v, want %v", waiting, got, want)
			}
		})
	}
}

func TestCanceledWaitTakesNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, cancel := New(1), make(chan struct{})
		served := blocked(q, 3, cancel)
		close(cancel)
		synctest.Wait()
		q.leave(false)
		if len(served) > 0 || !q.Wait(cancel) {
			t.Errorf("%d canceled goroutines had a turn, want 0 and a free turn for the next caller", len(served))
		}
	})
}
