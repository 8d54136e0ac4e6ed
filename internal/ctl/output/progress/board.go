package progress

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
)

// Board shows what a command does on several machines at the same time. On a terminal, each machine
// has a line, which is redrawn in place. Otherwise, each step is a line. Several goroutines can call
// its methods.
type Board struct {
	now    func() time.Time
	closed chan struct{}
	ended  sync.WaitGroup

	mu    sync.Mutex
	bars  screen
	lines []boardLine
}

// boardLine is the present step of a machine. The step began at the time `since`, which is zero if the
// machine has nothing to do.
type boardLine struct {
	name, step string
	colour     output.Colour
	since      time.Time
}

// NewBoard returns a board without lines. Close must be called before other output.
func NewBoard(s *output.Streams) *Board {
	b := &Board{now: s.Now, closed: make(chan struct{}), bars: screen{stream: s.Err}}
	if s.Err.Terminal {
		b.ended.Go(b.age)
	}
	return b
}

// Step shows the step that a machine begins.
func (b *Board) Step(name, step string) { b.set(boardLine{name, step, output.Warning, b.now()}) }

// Done shows that a machine has nothing more to do.
func (b *Board) Done(name, result string) {
	b.set(boardLine{name: name, step: result, colour: output.Good})
}

// Fail shows that the present step of a machine has failed. The error itself is printed at the end.
func (b *Board) Fail(name string) {
	b.mu.Lock()
	i := slices.IndexFunc(b.lines, func(l boardLine) bool { return l.name == name })
	step := "failed"
	if i >= 0 {
		step += ": " + strings.TrimPrefix(b.lines[i].step, "failed: ")
	}
	b.mu.Unlock()
	b.set(boardLine{name: name, step: step, colour: output.Bad})
}

func (b *Board) set(l boardLine) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.IndexFunc(b.lines, func(old boardLine) bool { return old.name == l.name }); i >= 0 {
		b.lines[i] = l
	} else {
		b.lines = append(b.lines, l)
	}
	if b.bars.stream.Terminal {
		b.draw()
	} else {
		b.bars.stream.Printf("%s: %s", l.name, l.step)
	}
}

// age redraws the lines each second, because they show how long a step takes.
func (b *Board) age() {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			b.mu.Lock()
			b.draw()
			b.mu.Unlock()
		case <-b.closed:
			return
		}
	}
}

// draw redraws the lines. If the terminal has too few lines, it leaves out machines that have nothing
// to do.
func (b *Board) draw() {
	width := 0
	for _, l := range b.lines {
		width = max(width, len(l.name))
	}
	var lines []string
	shown := b.lines
	if room := b.bars.stream.Height() - 1; room > 0 && len(shown) > room {
		shown = slices.DeleteFunc(slices.Clone(shown), func(l boardLine) bool { return l.since.IsZero() })
		shown = shown[:min(len(shown), room-1)]
	}
	for _, l := range shown {
		line := fmt.Sprintf("%-*s  %s", width, l.name, b.bars.stream.Paint(l.colour, output.OneLine(l.step)))
		if took := b.now().Sub(l.since).Truncate(time.Second); !l.since.IsZero() && took > 0 {
			line += b.bars.stream.Paint(output.Faint, " "+took.String())
		}
		lines = append(lines, line)
	}
	if more := len(b.lines) - len(shown); more > 0 {
		lines = append(lines, fmt.Sprintf("… and %d more", more))
	}
	b.bars.show(lines)
}

// Close ends the board. Its lines stay on the terminal.
func (b *Board) Close() {
	close(b.closed)
	b.ended.Wait()
}
