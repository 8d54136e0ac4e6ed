package prober

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
)

// Limits for each processor. Probes above a limit wait in order.
//
// connectionsPerCPU limits the probes that have a connection open. The limit is high, because an
// open connection costs almost nothing, and programs that do not answer must not delay the probes
// of other programs. But a thousand probes must not start at the same time.
//
// launchesPerCPU limits the commands that are being started. Starting a command costs the container
// runtime tens of milliseconds of processor time, but a running command costs nothing.
const (
	connectionsPerCPU = 32
	launchesPerCPU    = 2
)

// Options configures a Prober.
type Options struct {
	// Executor runs the commands of exec probes.
	Executor Executor
	// Observe, if set, is called after each probe with its kind (http, tcp, grpc or exec), its
	// outcome (succeeded, failed, or unknown if the node could not make the probe) and its
	// duration. It must return quickly.
	Observe func(kind, outcome string, took time.Duration)
	// Paused, if set, returns for how long backups have frozen containers of the node in total.
	Paused func() time.Duration
	// Probe, if set, is called instead of making real probes.
	Probe func(ctx context.Context, at Target) Result
}

// Prober probes programs. It is active only while there are watches.
type Prober struct {
	options     Options
	home        int // the node's network namespace
	connections *semaphore.Weighted
	launches    *semaphore.Weighted
}

// New returns a prober. Close it after all watches have ended.
func New(o Options) (*Prober, error) {
	// Do not use /proc/self. It refers to the first thread, which may be in another namespace now.
	home, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open the node's network namespace: %w", err)
	}
	if o.Paused == nil {
		o.Paused = func() time.Duration { return 0 }
	}
	cpus := int64(runtime.GOMAXPROCS(0))
	return &Prober{
		options:     o,
		home:        home,
		connections: semaphore.NewWeighted(connectionsPerCPU * cpus),
		launches:    semaphore.NewWeighted(launchesPerCPU * cpus),
	}, nil
}

// Close releases the prober's resources.
func (p *Prober) Close() error { return unix.Close(p.home) }

// Subject is a program to watch.
type Subject struct {
	Check *Check
	// Target returns how the program can be reached now. It is called before each probe.
	Target func() Target
	// Started is the time at which the program started.
	Started time.Time
	// Before is the health that an earlier agent process has recorded for the program. It is zero
	// if there is no record.
	Before Health
	// Tell is called with the program's health whenever the health changes. The first call happens
	// when the health differs from Before. Calls do not overlap.
	Tell func(Health)
	// Unknown is called with the reason if the node could not make a probe.
	Unknown func(why string)
	// Ended is called after the watch has ended and its last probe has returned.
	Ended func()
}

// Watch probes a program in the background until ctx ends.
func (p *Prober) Watch(ctx context.Context, s Subject) {
	now := time.Now()
	w := &watch{prober: p, subject: s, ctx: ctx, reported: s.Before, reportedAt: now}
	var first time.Time
	w.progress, first = s.Check.start(s.Before, s.Started, now, rand.Float64())
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(first.Sub(now), w.turn)
	context.AfterFunc(ctx, w.end)
}

// watch probes one program again and again. At any time, either the timer for the next probe is
// set, or the method `turn` is making a probe.
type watch struct {
	prober  *Prober
	subject Subject
	ctx     context.Context

	mu    sync.Mutex // guards timer and over
	timer *time.Timer
	over  bool

	// Only the method `turn` uses these fields.
	progress   progress
	reported   Health
	reportedAt time.Time
}

// end ends the watch. If a probe is running, the watch ends after this probe.
func (w *watch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.over = true
	if w.timer.Stop() {
		w.subject.Ended()
	}
}

// turn makes one probe and sets the timer for the next one. It runs in the timer's goroutine.
func (w *watch) turn() {
	rest := w.probe()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.over || w.ctx.Err() != nil {
		// The watch has ended. Call Ended here, because the method `end` calls Ended only if it
		// stops the timer before the probe.
		w.subject.Ended()
		return
	}
	w.timer.Reset(rest)
}

// probe makes one probe and returns the time to wait until the next one.
func (w *watch) probe() time.Duration {
	slots := w.prober.connections
	if _, launches := w.subject.Check.probe.(execProbe); launches {
		slots = w.prober.launches
	}
	if slots.Acquire(w.ctx, 1) != nil {
		return 0 // the watch ends
	}
	release := sync.OnceFunc(func() { slots.Release(1) })
	defer release()

	began, paused := time.Now(), w.prober.options.Paused()
	result := w.ask(release)
	ended := time.Now()
	// The pause of another container counts, too: the program may have waited for its database. A
	// pause that is short compared with the probe explains no failure.
	if result.outcome == failed && w.prober.options.Paused()-paused > ended.Sub(began)/10 {
		result = Unknown("a backup has paused tasks")
	}
	if w.ctx.Err() != nil {
		return 0
	}
	if observe := w.prober.options.Observe; observe != nil {
		observe(w.subject.Check.probe.kind(), result.outcome.String(), ended.Sub(began))
	}
	if result.outcome == unknown && w.subject.Unknown != nil {
		w.subject.Unknown(result.output)
	}
	var next time.Time
	w.progress, next = w.subject.Check.apply(w.progress, result, began, ended, rand.Float64())
	if worthReporting(w.reported, w.progress.Health, ended.Sub(w.reportedAt)) {
		w.reported, w.reportedAt = w.progress.Health, ended
		w.subject.Tell(w.reported)
	}
	return next.Sub(ended)
}

func (w *watch) ask(launched func()) Result {
	check, at := w.subject.Check, w.subject.Target()
	ctx, cancel := w.ctx, context.CancelFunc(func() {})
	if _, launches := check.probe.(execProbe); !launches {
		// Do not set this timeout for commands. The timeout of a command starts when the command
		// runs. Only the Executor knows this moment, so the Executor applies the timeout.
		ctx, cancel = context.WithTimeout(w.ctx, check.Timeout)
	}
	defer cancel()
	if w.prober.options.Probe != nil {
		return w.prober.options.Probe(ctx, at)
	}
	return check.probe.run(ctx, w.prober, at, check.Timeout, launched)
}
