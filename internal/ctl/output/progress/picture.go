package progress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"

	"github.com/cuemby/warren/internal/ctl/output"
)

const (
	barWidth = 20
	// outputLines is how many lines are shown of the output of a failed task.
	outputLines = 3
)

// picture shows the progress of services.
type picture interface {
	// draw shows what has changed. It returns the time at which it must be called again even if
	// nothing has changed, or the zero time if this is not necessary.
	draw(trackers []*Tracker, now time.Time) time.Time
}

// newPicture returns the kind of picture that suits the stream.
func newPicture(s output.Stream) picture {
	if s.Terminal {
		return &bars{screen{stream: s}}
	}
	return &journal{stream: s, last: map[*Tracker]entry{}, printed: map[*Tracker]states{}}
}

// bars shows one progress bar for each service and redraws it in place.
type bars struct{ screen }

func (b *bars) draw(trackers []*Tracker, now time.Time) time.Time {
	name := 0
	for _, t := range trackers {
		name = max(name, len(t.target.Name))
	}
	all := make([][]string, len(trackers))
	ages := false
	for i, t := range trackers {
		drawn, aged := b.service(t, name, now)
		all[i], ages = drawn, ages || aged
	}

	b.show(fit(all, trackers, b.stream.Height()-1))
	if ages {
		return now.Add(time.Second)
	}
	return time.Time{}
}

// fit returns the lines about all services. If they need more room than the terminal has, it first
// leaves out services that have arrived. If this is not enough, it shows only the first line of
// each service, and then leaves out further services. When the command no longer waits for any
// service, it shows the last picture completely, even if the terminal must scroll.
func fit(all [][]string, trackers []*Tracker, room int) []string {
	lines := slices.Concat(all...)
	working := slices.ContainsFunc(trackers, func(t *Tracker) bool { return t.verdict == Working })
	if room < 1 || len(lines) <= room || !working {
		return lines
	}
	arrived := 0
	var rest [][]string
	for i, t := range trackers {
		if t.verdict == Arrived {
			arrived++
		} else {
			rest = append(rest, all[i])
		}
	}
	if lines = slices.Concat(rest...); len(lines) >= room {
		lines = nil
		for _, one := range rest {
			lines = append(lines, one[0])
		}
	}
	left := max(0, len(lines)-(room-1))
	lines = lines[:len(lines)-left]
	var more []string
	if left > 0 {
		more = append(more, fmt.Sprintf("%d more in progress", left))
	}
	if arrived > 0 {
		more = append(more, fmt.Sprintf("%d done", arrived))
	}
	if more != nil {
		lines = append(lines, "… "+strings.Join(more, ", "))
	}
	return lines
}

// service returns the lines about one service. The result `aged` reports whether a line contains an
// age, which changes without a new message.
func (b *bars) service(t *Tracker, width int, now time.Time) (lines []string, aged bool) {
	verdict, why := t.Verdict(now)
	p := t.latest.GetProgress()
	full := 0
	if p.GetDesired() > 0 {
		there := p.GetRunning()
		switch {
		case t.isJob():
			there = t.latest.GetService().GetJob().GetCompleted()
		case t.underWay():
			there = p.GetUpdated()
		}
		full = int(min(there, p.GetDesired())) * barWidth / int(p.GetDesired())
	}
	colour := output.Warning
	status := t.Counts()
	switch verdict {
	case Stuck:
		colour = output.Bad
		status += ", " + cmp.Or(t.gist, why)
	case Arrived:
		colour = output.Good
		if !t.underWay() {
			full = barWidth
		}
		status += t.ending()
	default:
		if stages := t.Stages(); stages != "" {
			status += ", " + stages
		}
	}
	lines = append(lines, fmt.Sprintf("%-*s  %s%s  %s", width, t.target.Name,
		b.stream.Paint(colour, strings.Repeat("━", full)),
		b.stream.Paint(output.Faint, strings.Repeat("─", barWidth-full)), status))
	if verdict == Arrived {
		return lines, false
	}

	indent := strings.Repeat(" ", width+2)
	if phase := t.Phase(now); phase != "" {
		lines = append(lines, indent+phase)
		aged = t.phaseAges()
	}
	if override := t.override(); override != "" && verdict == Working {
		lines = append(lines, indent+b.stream.Paint(output.Faint, override))
	}
	if doing := t.Doing(); doing != "" {
		lines = append(lines, indent+b.stream.Paint(output.Faint, doing))
	}
	if reason := t.Reason(); reason != "" {
		colour := output.Bad
		if t.dependency() != "" {
			colour = output.Faint // no problem: its spec requires this wait
		}
		line := indent + b.stream.Paint(colour, reason)
		if age := t.reasonAge(now); age != "" {
			// The age comes first because the end of a long line is cut.
			line = indent + b.stream.Paint(output.Faint, age+": ") + b.stream.Paint(colour, reason)
			aged = true
		}
		lines = append(lines, line)
		for _, out := range t.LastOutput(outputLines) {
			lines = append(lines, indent+b.stream.Paint(output.Faint, "│ "+out))
		}
	}
	return lines, aged
}

// screen redraws lines in place.
type screen struct {
	stream output.Stream
	height int
}

func (s *screen) show(lines []string) {
	var frame strings.Builder
	if s.height > 0 {
		fmt.Fprintf(&frame, "\x1b[%dA", s.height)
	}
	for _, line := range lines {
		// A line longer than the terminal would wrap, and the next frame would begin at the wrong
		// place.
		if width := s.stream.Width(); width > 1 && text.StringWidthWithoutEscSequences(line) >= width {
			line = text.Snip(line, width-1, "…")
		}
		frame.WriteString(line + "\x1b[K\n")
	}
	frame.WriteString("\x1b[J")
	fmt.Fprint(s.stream, frame.String())
	s.height = len(lines)
}

// journal prints a line for each change of state, and for other progress from time to time.
type journal struct {
	stream  output.Stream
	last    map[*Tracker]entry
	printed map[*Tracker]states
}

// entry is the last line that was printed about a service.
type entry struct {
	counts, stages string
	phase, reason  string
	override       string
	verdict        Verdict
	at             time.Time
	gap            time.Duration
}

func (j *journal) draw(trackers []*Tracker, now time.Time) time.Time {
	var next time.Time
	working := func(t *Tracker) bool {
		verdict, _ := t.Verdict(now)
		return verdict == Working
	}
	for _, t := range trackers {
		verdict, _ := t.Verdict(now)
		last, printed := j.last[t]
		e := entry{counts: t.Counts(), stages: t.Stages(), reason: t.Reason(), verdict: verdict, at: now, gap: countGap}
		if verdict == Working {
			e.phase, e.override = t.Phase(time.Time{}), t.override()
		}
		if j.printed[t] == nil {
			j.printed[t] = states{}
		}
		changed := e.counts != last.counts || e.stages != last.stages || e.reason != last.reason && e.reason != ""
		news := j.printed[t].add(e.reason, e.counts) || !printed || e.verdict != last.verdict || e.phase != last.phase && e.phase != ""
		switch {
		case !printed && verdict == Arrived && t.target.Unchanged:
			j.last[t] = e
			continue
		case last.verdict != Working || !news && !changed:
			continue
		case t.latest == nil && t.lost == "" && verdict == Working:
			continue // no progress is known yet
		case !news:
			if due := last.at.Add(last.gap); now.Before(due) {
				if next.IsZero() || due.Before(next) {
					next = due
				}
				continue
			}
			e.gap = min(2*last.gap, countGapMax)
			if e.reason == "" {
				// Remember the last printed reason, so that it is not printed again if it
				// disappears for a moment.
				e.reason = last.reason
			}
		}
		j.print(t, e, last)
		if verdict == Stuck && t.rests && slices.ContainsFunc(trackers, working) { // the final error can come much later
			j.stream.Printf("%s: %s; waiting for the other services", t.target.Name, t.gist)
		}
		j.last[t] = e
	}
	return next
}

func (j *journal) print(t *Tracker, e, last entry) {
	line := t.target.Name + ": " + e.counts
	switch {
	case e.verdict == Arrived:
		j.stream.Printf("%s", line+t.ending())
		return
	case e.verdict == Stuck:
		return // the command's final error contains the reason
	case e.reason != "" && e.reason != last.reason:
		line += " — " + e.reason
	case e.stages != "" || e.phase != "" && e.phase != last.phase:
		said := []string{e.stages, e.phase}
		line += " (" + strings.Join(slices.DeleteFunc(said, func(s string) bool { return s == "" }), "; ") + ")"
	}
	j.stream.Printf("%s", line)
	if e.override != "" && e.override != last.override {
		j.stream.Printf("  %s", e.override)
	}
	if e.reason != last.reason {
		for _, out := range t.LastOutput(outputLines) {
			j.stream.Printf("  | %s", out)
		}
	}
}
