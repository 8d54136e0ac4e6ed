// Package throttle keeps thousands of goroutines that become ready at the same time from delaying all
// other goroutines.
//
// Go's scheduler has no priorities. If a leader wakes the sessions of 5,000 agents, or 5,000 agents
// connect, raft's goroutines wait for seconds behind this work. The leader then loses its leadership,
// and all agents connect again.
package throttle

import (
	"container/list"
	"runtime"
	"sync"
	"time"
)

// Work that has begun needs the processors many more times, for each message and each write. So it is
// not enough to begin only a little at a time. If more than `crowd` goroutines wait for their turn,
// nothing begins while the scheduler needs more than shortDelay to run all goroutines that are ready. A
// turn is delayed by at most longDelay, because other work may keep the processors busy for long.
const (
	crowd      = 200
	shortDelay = 15 * time.Millisecond
	longDelay  = 250 * time.Millisecond
)

// Queue admits only a few goroutines each time the scheduler has run all goroutines that are ready.
// Unlike with a semaphore, a goroutine holds nothing while it works. So one that waits for a slow agent
// delays no other.
type Queue struct {
	newestFirst bool

	mu      sync.Mutex
	free    int
	waiting list.List // of chan struct{}, which is closed when it is the caller's turn
}

// New returns a queue that admits this number of goroutines at a time, the oldest first.
func New(atOnce int) *Queue { return &Queue{free: atOnce} }

// NewestFirst is like New, but the goroutine that has arrived last has the next turn. This suits work
// for clients that wait only for a limited time. If the oldest came first in an overloaded queue, each
// client would have its turn just when it stops waiting. Source: Ben Maurer, "Fail at Scale", ACM
// Queue 13 (8), 2015.
func NewestFirst(atOnce int) *Queue { return &Queue{free: atOnce, newestFirst: true} }

// Wait returns true when it is the caller's turn. If the processors are idle, this takes a microsecond.
// It returns false if the channel `cancel`, which may be nil, is closed first.
func (q *Queue) Wait(cancel <-chan struct{}) bool {
	if !q.enter(cancel) {
		return false
	}
	for began := time.Now(); ; {
		yielded := time.Now()
		runtime.Gosched()
		if q.leave(time.Since(yielded) > shortDelay && time.Since(began) < longDelay) {
			return true
		}
	}
}

func (q *Queue) enter(cancel <-chan struct{}) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.free > 0 {
		q.free--
		return true
	}
	turn := make(chan struct{})
	place := q.waiting.PushBack(turn)
	q.mu.Unlock()
	select {
	case <-turn:
	case <-cancel:
	}
	q.mu.Lock()
	select {
	case <-turn:
		return true
	default:
		q.waiting.Remove(place)
		return false
	}
}

// leave passes the turn on. It does nothing and returns false if the processors are busy and a crowd waits.
func (q *Queue) leave(busy bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if busy && q.waiting.Len() > crowd {
		return false
	}
	next := q.waiting.Front()
	if q.newestFirst {
		next = q.waiting.Back()
	}
	if next == nil {
		q.free++
	} else {
		close(q.waiting.Remove(next).(chan struct{})) //nolint:forcetypeassert // from enter
	}
	return true
}
