package pull

import (
	"context"
	"sync"
	"time"
)

// reuse is how long the error of a failed pull is also returned to new callers that need the same
// image. Tasks that wait for the same image retry almost at the same time, so they share one
// request. reuse is shorter than the first delay between two tries of a task.
const reuse = 100 * time.Millisecond

// Group lets callers that need the same image share one pull, with its progress and its result.
type Group[T any] struct {
	mu    sync.Mutex
	pulls map[string]*sharedPull[T] // by name
}

type sharedPull[T any] struct {
	done   chan struct{}
	result T
	err    error
	cancel context.CancelFunc

	// The following fields are guarded by the group's mutex.
	next    int // the id of the next caller
	callers map[int]func(string)
	text    string // the latest progress
}

// Running reports whether a pull of this name is running, or has just failed.
func (g *Group[T]) Running(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.pulls[name] != nil
}

// Wait waits until no pull is running, or until ctx ends.
func (g *Group[T]) Wait(ctx context.Context) {
	for done := g.anyRunning(); done != nil && ctx.Err() == nil; done = g.anyRunning() {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

// anyRunning returns a channel that is closed when one of the running pulls ends, or nil if none runs.
func (g *Group[T]) anyRunning() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.pulls {
		select {
		case <-p.done: // it has just failed
		default:
			return p.done
		}
	}
	return nil
}

// Callers returns how many callers wait for the pull of this name.
func (g *Group[T]) Callers(name string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.pulls[name]; p != nil {
		return len(p.callers)
	}
	return 0
}

// Do calls the function `pull`, and returns its result. But if a pull of the same name is running
// or has just failed, Do returns the result of that pull. It calls `report` with the progress. The
// context of `pull` ends when no caller waits for the result any more.
func (g *Group[T]) Do(ctx context.Context, name string, report func(string), pull func(context.Context, func(string)) (T, error)) (T, error) {
	g.mu.Lock()
	p := g.pulls[name]
	if p == nil {
		if g.pulls == nil {
			g.pulls = make(map[string]*sharedPull[T])
		}
		pullCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		p = &sharedPull[T]{done: make(chan struct{}), cancel: cancel, callers: make(map[int]func(string))}
		g.pulls[name] = p
		go func() {
			defer close(p.done)
			defer cancel()
			p.result, p.err = pull(pullCtx, func(text string) { g.report(p, text) })
			if p.err == nil {
				g.forget(name, p)
			} else {
				time.AfterFunc(reuse, func() { g.forget(name, p) })
			}
		}()
	}
	id, text := p.next, p.text
	p.next++
	p.callers[id] = report
	g.mu.Unlock()
	if text != "" {
		report(text)
	}
	select {
	case <-p.done:
		return p.result, p.err
	case <-ctx.Done():
	}
	g.mu.Lock()
	delete(p.callers, id)
	last := len(p.callers) == 0
	if last && g.pulls[name] == p {
		delete(g.pulls, name)
	}
	g.mu.Unlock()
	if last {
		p.cancel()
		<-p.done
	}
	var none T
	return none, ctx.Err()
}

func (g *Group[T]) forget(name string, p *sharedPull[T]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pulls[name] == p {
		delete(g.pulls, name)
	}
}

func (g *Group[T]) report(p *sharedPull[T], text string) {
	g.mu.Lock()
	p.text = text
	reports := make([]func(string), 0, len(p.callers))
	for _, report := range p.callers {
		reports = append(reports, report)
	}
	g.mu.Unlock()
	for _, report := range reports {
		report(text)
	}
}
