package daemon

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

const (
	// idlePercent is how far the heap may grow until the next garbage collection, in percent of the
	// live heap. With this value, a manager with 100,000 tasks uses about 440 MB of memory.
	idlePercent = 75
	// busyPercent replaces idlePercent while the daemon is busy. The heap may then grow by at most
	// busyRoom bytes, unless idlePercent allows more.
	busyPercent = 400
	busyRoom    = 96 << 20
	// The daemon is busy if there are busyCollections garbage collections within busyTime.
	busyTime        = time.Second
	busyCollections = 4
	// steadyRoom replaces busyRoom if these collections happen within steadyTime, for example because
	// many programs poll the API. With idlePercent, collections took a fifth of the processor time of
	// such a manager.
	steadyRoom = 24 << 20
	steadyTime = 8 * time.Second
	// startPercent replaces idlePercent while the daemon starts, as long as the live heap has at
	// most startRoom bytes. With a higher percentage, the daemon would waste memory after the
	// start: its long-lived objects would be spread over a large heap, with unused memory between
	// them where temporary objects were. In a measurement, less than 7 of 16 MB were in use.
	startPercent = 30
	startRoom    = 16 << 20
)

// pacer decides after each garbage collection how far the heap may grow until the next one. A
// daemon is idle most of the time, and sometimes very busy. When it is idle, its heap should be
// small. When it is busy, a small heap would cause many collections a second, which take a fifth of
// the processor time (measured in a manager, with 16 callers that create services).
type pacer struct {
	started atomic.Bool
	live    []metrics.Sample
	last    [busyCollections]time.Time // of the latest collections, the oldest first
	current int                        // the current percentage
}

// PaceGC starts a pacer that runs as long as the process, unless GOGC is set in the environment. Call the
// returned function when the daemon has started: it releases the memory that only the start needed.
func PaceGC() (finishStart func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	debug.SetGCPercent(startPercent)
	p := &pacer{live: []metrics.Sample{{Name: "/gc/heap/live:bytes"}}, current: startPercent}
	p.awaitCollection(time.Now())
	return p.finishStart
}

// finishStart ends the use of startPercent and returns unused memory to the operating system. This
// takes about ten milliseconds.
func (p *pacer) finishStart() {
	p.started.Store(true)
	debug.FreeOSMemory()
}

// awaitCollection makes Go call p.collected after the next garbage collection. To do so, it creates
// an object that nothing references, with p.collected as its cleanup function.
func (p *pacer) awaitCollection(now time.Time) {
	copy(p.last[:], p.last[1:])
	p.last[len(p.last)-1] = now
	runtime.AddCleanup(&sentinel{}, (*pacer).collected, p)
}

// sentinel is the type of the object in awaitCollection that nothing references. Its size keeps Go
// from allocating it together with other small objects.
type sentinel struct{ _ [16]*byte }

func (p *pacer) collected() {
	now := time.Now()
	metrics.Read(p.live)
	live := p.live[0].Value.Uint64()
	next := startPercent
	if p.started.Load() || live > startRoom {
		next = gcPercent(live, now.Sub(p.last[0]), p.current)
	}
	if next != p.current {
		debug.SetGCPercent(next)
		p.current = next
	}
	p.awaitCollection(now)
}

// gcPercent returns how far the heap may grow until the next garbage collection, in percent of the
// live heap. The parameter `live` is the size of the live heap in bytes. The last busyCollections
// collections happened within the time `since`, and used the percentage `current`.
//
// The daemon is busy if these collections happened within busyTime, and has steady work if they
// happened within steadyTime. These limits apply to idlePercent. With a higher percentage, collections
// are rarer, so the limits are longer in the same proportion. Otherwise, a busy daemon would seem idle
// after each change to a higher percentage: under full load, two of five collections used idlePercent.
func gcPercent(live uint64, since time.Duration, current int) int {
	room := uint64(0)
	switch since = since * idlePercent / time.Duration(current); {
	case live == 0:
		return idlePercent
	case since <= busyTime:
		room = busyRoom
	case since <= steadyTime:
		room = steadyRoom
	}
	return int(min(max(room*100/live, idlePercent), busyPercent))
}
