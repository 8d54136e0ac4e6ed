package command

import (
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
)

const (
	// meterPause is the time between two updates of a meter.
	meterPause = 100 * time.Millisecond
	// speedAfter is how long a transfer must take before its speed is meaningful.
	speedAfter = time.Second
)

// meter shows on a terminal how many bytes have been transferred, how fast, and how long the rest
// will take.
type meter struct {
	on    output.Stream
	verb  string
	delay time.Duration // before the meter appears
	total int64         // 0 if it is not known
	count int64
	note  string // what happens now, if it is more than the transfer
	began time.Time
	shown time.Time
}

func newMeter(on output.Stream, verb string) *meter {
	return &meter{on: on, verb: verb, began: time.Now()}
}

// Write implements io.Writer.
func (m *meter) Write(b []byte) (int, error) {
	m.show(m.count+int64(len(b)), m.total)
	return len(b), nil
}

// show updates the meter.
func (m *meter) show(count, total int64) {
	m.count, m.total = count, total
	if m.on.Terminal && time.Since(m.shown) >= meterPause && time.Since(m.began) >= m.delay {
		m.shown = time.Now()
		fmt.Fprintf(m.on, "\r\x1b[K%s", m.line(m.shown.Sub(m.began)))
	}
}

// line returns the text that the meter shows. The parameter `took` is the duration of the transfer
// so far.
func (m *meter) line(took time.Duration) string {
	line := view.Memory(m.count)
	if m.total > 0 {
		line += " of " + view.Memory(max(m.total, m.count))
	}
	line += " " + m.verb
	if m.note != "" {
		return line + ", " + m.note
	}
	if took < speedAfter || m.count == 0 {
		return line
	}
	line += fmt.Sprintf(", %s/s", view.Memory(int64(float64(m.count)/took.Seconds())))
	if m.total > m.count {
		left := time.Duration(float64(took) * float64(m.total-m.count) / float64(m.count))
		line += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	return line
}

// This method removes the meter from the terminal.
func (m *meter) end() {
	if m.on.Terminal && !m.shown.IsZero() {
		fmt.Fprint(m.on, "\r\x1b[K")
		m.shown = time.Time{}
	}
}
